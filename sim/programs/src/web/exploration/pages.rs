//! The search for the pages of an endpoint, and for its OpenAPI document.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use harness::low_level::text::excerpt;
use sim_history::operations::Call;

use super::explorer::{Explorer, RETRY_DELAY};
use crate::{
    protocol::http_reply::Reply,
    web::{
        api::{NOT_FOUND, Page, TOO_MANY_REQUESTS, describe},
        endpoint::{Endpoint, MAX_PAGES, Template},
        links,
        openapi::{Document, Suggestions, USUAL_PATHS},
    },
};

/// The number of paths that a crawl requests, and that of the links among them that it keeps. The rest is for a document's pages.
const MAX_VISITS: usize = 32;
const MAX_LINKED_PAGES: usize = 8;

/// The number of further times that each page must be served.
const CONFIRMATIONS: u32 = 2;

/// The pages that show a document in a browser. Their only use is the link to it.
const VIEWERS: [&str; 2] = ["/docs", "/api-docs/"];

/// A document, with its path.
type Found = Option<(String, Document)>;

fn document_in(path: &str, reply: &Reply) -> Found {
    Some((path.to_owned(), Document::parse(&reply.body).filter(|_| reply.status == 200)?))
}

impl Explorer<'_> {
    fn keep(&mut self, path: &str, status: u16, is_link: bool) {
        match self.api.pages.iter().position(|page| page.path == path) {
            Some(index) => self.api.pages[index] = Page { path: path.into(), status, is_link },
            None if self.api.pages.len() < MAX_PAGES => {
                self.api.pages.push(Page { path: path.into(), status, is_link });
            }
            None => {}
        }
    }

    /// Requests a path, and returns its reply unless that is a failure of the server or a limit on the rate, which it records.
    async fn visit(&mut self, path: &str) -> Option<Reply> {
        self.begin_trial();
        let cause = match self.get(path).await {
            Ok(reply) if reply.status < 500 && reply.status != TOO_MANY_REQUESTS => {
                return Some(reply);
            }
            Ok(reply) => format!("it has {}", describe(&reply)),
            Err(cause) => cause.to_string(),
        };
        self.leave_out(format!("GET {path}, as without any fault {cause}"));
        None
    }

    /// Requests the pages and the document that a test lists.
    pub(super) async fn visit_listed_pages(
        &mut self,
        endpoint: &Endpoint,
    ) -> Result<Found, String> {
        let failure = |path: &str, cause: String| {
            format!("GET {} fails without any fault: {cause}", excerpt(path.as_bytes()))
        };
        for path in &endpoint.pages {
            match self.get(path).await.map_err(|cause| failure(path, cause.to_string()))? {
                reply if reply.status >= 500 || reply.status == NOT_FOUND && path != "/" => {
                    return Err(failure(path, describe(&reply)));
                }
                reply => self.keep(path, reply.status, false),
            }
        }

        let Some(path) = &endpoint.openapi else { return Ok(None) };
        let reply = self.get(path).await.map_err(|cause| failure(path, cause.to_string()))?;
        let cause = || format!("it is no OpenAPI document, but {}", describe(&reply));
        document_in(path, &reply).map(Some).ok_or_else(|| failure(path, cause()))
    }

    /// Follows the links from the root and from the paths of health checks, and looks for a document.
    pub(super) async fn crawl(&mut self, health_paths: &[String]) -> Found {
        let port = self.api.address.port;
        let starts = ["/"].into_iter().chain(health_paths.iter().map(String::as_str));
        let mut queue = VecDeque::from_iter(starts.map(|path| (path.to_owned(), false)));
        let mut visited = BTreeSet::new();
        let mut found = None;

        while let Some((path, is_link)) = queue.pop_front() {
            let linked = self.api.pages.iter().filter(|page| page.is_link).count();
            if visited.len() == MAX_VISITS || linked == MAX_LINKED_PAGES {
                break;
            }
            if !visited.insert(path.clone()) {
                continue;
            }

            let Some(reply) = self.visit(&path).await else { continue };
            if let Some(document) = document_in(&path, &reply) {
                found.get_or_insert(document);
                continue;
            }

            // Any reply at the root shows that the server works, be it that of a login wall.
            if reply.status < 400 || path == "/" {
                self.keep(&path, reply.status, is_link);
            }
            self.forms.add(&reply.body, &path, port);
            let target = reply.location.iter().filter_map(|url| links::resolve(url, &path, port));
            let links = target.chain(links::in_page(&reply.body, &path, port));
            queue.extend(links.map(|link| (link, true)));
        }

        match found {
            None => self.seek_document().await,
            found => found,
        }
    }

    async fn seek_document(&mut self) -> Found {
        let mut paths =
            VecDeque::from_iter(USUAL_PATHS.into_iter().chain(VIEWERS).map(String::from));
        while let Some(path) = paths.pop_front() {
            let Ok(reply) = self.send_once(&Template::page(&path), &Call::new("get")).await else {
                continue;
            };
            if let Some(found) = document_in(&path, &reply) {
                return Some(found);
            }
            if reply.status == 200 && Document::is_intended(&reply.body) {
                self.dropped.push(format!("the OpenAPI document {path}, which cannot be read"));
            }

            if VIEWERS.contains(&path.as_str()) && reply.status == 200 {
                let links = links::in_page(&reply.body, &path, self.api.address.port).into_iter();
                let is_data = |link: &String| {
                    [".json", ".yaml", ".yml"].iter().any(|end| link.ends_with(end))
                };
                paths.extend(links.filter(is_data).take(1));
            }
        }
        None
    }

    /// Derives the requests of a document. Behind a proxy, its paths may be served below its own directory.
    pub(super) async fn suggestions(&self, path: &str, document: &Document) -> Suggestions {
        let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
        let declared = document.base_path();

        for base in [declared.as_str(), "", directory] {
            let suggestions = Suggestions::new(document, base);
            let creates = suggestions.candidates.iter().map(|candidate| &candidate.creates[0].path);
            let mut paths = creates.chain(&suggestions.pages).filter(|path| links::is_safe(path));

            let Some(sample) = paths.find(|path| path.len() > base.len() + 1) else { continue };
            let reply = self.send_once(&Template::page(sample), &Call::new("get")).await;
            if reply.is_ok_and(|reply| reply.status != NOT_FOUND) {
                return suggestions;
            }
        }
        Suggestions::new(document, &declared)
    }

    /// Gives every request the headers that a document requires, unless the test has its own.
    pub(super) fn add_headers(&mut self, headers: &BTreeMap<String, String>) {
        for (name, value) in headers {
            if !self.api.headers.keys().any(|own| own.eq_ignore_ascii_case(name)) {
                self.api.headers.insert(name.clone(), value.clone());
            }
        }
    }

    pub(super) async fn visit_suggested_pages(&mut self, suggestions: &Suggestions) {
        let mut untried = suggestions.untried_pages.clone();
        for (index, path) in suggestions.pages.iter().enumerate() {
            if self.api.page(path).is_none()
                && (index >= MAX_VISITS || self.api.pages.len() == MAX_PAGES)
            {
                untried.push(path.clone());
                continue;
            }

            match self.visit(path).await {
                Some(reply) if reply.status < 400 => self.keep(path, reply.status, false),
                Some(reply) if self.api.page(path).is_none() => {
                    self.dropped.push(format!("GET {path}, as it has {}", describe(&reply)));
                }
                _ => {}
            }
        }

        if !untried.is_empty() {
            let names = excerpt(untried.join(", ").as_bytes());
            self.dropped.push(format!("the pages that are not tried: {names}"));
        }
    }

    /// Requests all pages again, and drops those that are not steady. One that is `listed` in the test must be.
    pub(super) async fn confirm_pages(&mut self, listed: &[String]) -> Result<(), String> {
        for _ in 0..CONFIRMATIONS {
            for page in std::mem::take(&mut self.api.pages) {
                self.begin_trial();
                let cause = match self.get(&page.path).await {
                    Ok(reply) if page.is_served_by(reply.status) => {
                        self.api.pages.push(page);
                        continue;
                    }
                    Ok(reply) => format!("it has {} after {}", describe(&reply), page.status),
                    Err(cause) => cause.to_string(),
                };

                let what = format!("GET {}, which is not steady: {cause}", page.path);
                if listed.contains(&page.path) {
                    return Err(what);
                }
                self.leave_out(what);
            }
            self.client.sleep(RETRY_DELAY).await;
        }

        // A root that is missing is worth its share of the load only if nothing else is served.
        if listed.is_empty() && self.api.pages.len() > 1 {
            self.api.pages.retain(|page| page.status != NOT_FOUND);
        }
        Ok(())
    }
}
