//! The run without faults that finds out what some endpoints serve.
//!
//! It sends one request at a time, and keeps only what works steadily, so that the runs with faults raise no false alarm. For each
//! endpoint it waits for the port, collects [`pages`], tries the [`pairs`] of a create and a read, and then confirms all of them.

mod explorer;
mod pages;
mod pairs;
mod report;

use std::{sync::Mutex, time::Duration};

use harness::low_level::sort;

use self::explorer::Explorer;
pub(crate) use self::report::Findings;
use super::{
    api::Api,
    client::{Client, NoReply},
    endpoint::{Address, Endpoint, MAX_RESOURCES},
    openapi::Document,
};

/// The time for which a client of a run waits for a reply. A tutorial's retry loop or a slow first page fits into it.
pub(crate) const CLIENT_TIMEOUT: Duration = Duration::from_secs(4);

/// The time within which some port must listen, which is that of a health check.
const MAX_START_TIME: Duration = Duration::from_secs(60);
/// The time for which the others are awaited after that. A published port for a debugger never listens.
const MAX_START_SPREAD: Duration = Duration::from_secs(15);
const PORT_POLL: Duration = Duration::from_millis(500);

/// The origin of the endpoints, which decides how far the exploration goes.
pub(crate) enum Origin {
    /// A test lists their requests, each of which must work.
    Test,
    /// A compose file publishes their ports.
    PublishedPorts {
        /// The paths that its health checks request.
        health_paths: Vec<String>,
        /// The ports beyond the limit on endpoints.
        surplus: Vec<Address>,
    },
}

pub(crate) struct Exploration {
    endpoints: Vec<Endpoint>,
    origin: Origin,
    /// The latest request, which may explain the end of a program.
    last_request: Mutex<Option<String>>,
    result: Mutex<Option<Result<Findings, String>>>,
}

impl Exploration {
    pub(crate) fn new(endpoints: Vec<Endpoint>, origin: Origin) -> Self {
        Self { endpoints, origin, last_request: Mutex::default(), result: Mutex::default() }
    }

    pub(crate) fn last_request(&self) -> Option<String> {
        self.last_request.lock().expect("lock is not poisoned").clone()
    }

    /// Returns the findings, or the request of a test that does not work. There is neither before a run has ended it.
    pub(crate) fn take_result(&self) -> Option<Result<Findings, String>> {
        self.result.lock().expect("lock is not poisoned").take()
    }

    pub(crate) async fn run(&self, client: &Client) {
        let result = self.explore(&client.with_timeout(CLIENT_TIMEOUT)).await;
        *self.last_request.lock().expect("lock is not poisoned") = None;
        *self.result.lock().expect("lock is not poisoned") = Some(result);
    }

    /// Returns for each endpoint whether it listens.
    async fn await_ports(&self, client: &Client) -> Vec<bool> {
        let mut are_open = vec![false; self.endpoints.len()];
        let mut end = client.uptime() + MAX_START_TIME;
        loop {
            for (endpoint, is_open) in self.endpoints.iter().zip(&mut are_open) {
                if !*is_open && client.connect(&endpoint.address()).await.is_ok() {
                    *is_open = true;
                    if !matches!(self.origin, Origin::Test) {
                        end = end.min(client.uptime() + MAX_START_SPREAD);
                    }
                }
            }
            if !are_open.contains(&false) || client.uptime() >= end {
                return are_open;
            }
            client.sleep(PORT_POLL).await;
        }
    }

    async fn explore(&self, client: &Client) -> Result<Findings, String> {
        let mut findings = Findings::default();
        let mut documents = Vec::new();
        if let Origin::PublishedPorts { surplus, .. } = &self.origin {
            findings.dropped.extend(report::describe_surplus(surplus, self.endpoints.len()));
        }

        for (endpoint, is_open) in self.endpoints.iter().zip(self.await_ports(client).await) {
            let address = endpoint.address();
            if !is_open && matches!(self.origin, Origin::Test) {
                return Err(format!("nothing listens on {address} within {MAX_START_TIME:?}"));
            }
            if !is_open {
                findings.dropped.push(format!("{address}, on which nothing listens"));
                continue;
            }

            let mut explorer = Explorer::new(endpoint, client, &self.last_request);
            let explored = self.explore_one(&mut explorer, endpoint, &mut documents).await;
            explored.map_err(|cause| format!("the endpoint {address}: {cause}"))?;

            let Explorer { api, dropped, omissions, .. } = explorer;
            let of_endpoint = |what| format!("{address}: {what}");
            findings.dropped.extend(dropped.into_iter().map(of_endpoint));
            findings.omitted.extend(omissions.into_iter().map(of_endpoint));
            findings.apis.push(api);
        }

        // The requests leave from the first one's machine, and so end with it.
        let importance = |api: &Api| (api.pairs.len(), api.pages.len());
        sort::by_key(&mut findings.apis, |api| std::cmp::Reverse(importance(api)));
        Ok(findings)
    }

    /// `documents` are those of earlier endpoints. A proxy serves the same items as its application, and they count once.
    async fn explore_one(
        &self,
        explorer: &mut Explorer<'_>,
        endpoint: &Endpoint,
        documents: &mut Vec<Document>,
    ) -> Result<(), String> {
        let found = match &self.origin {
            Origin::Test => explorer.visit_listed_pages(endpoint).await?,
            Origin::PublishedPorts { .. } if explorer.greet().await == Err(NoReply::NotHttp) => {
                return Ok(());
            }
            Origin::PublishedPorts { health_paths, .. } => explorer.crawl(health_paths).await,
        };

        let mut witnesses = Vec::new();
        for resource in &endpoint.resources {
            witnesses.push(explorer.try_listed_resource(resource).await?);
        }

        if let Some((path, document)) = found.filter(|(_, document)| !documents.contains(document))
        {
            let suggestions = explorer.suggestions(&path, &document).await;
            explorer.add_headers(&suggestions.headers);
            explorer.try_logins(&suggestions.logins).await;
            explorer.visit_suggested_pages(&suggestions).await;

            let room = MAX_RESOURCES - endpoint.resources.len();
            witnesses.extend(explorer.try_candidates(&suggestions, room).await);
            documents.push(document);
        }

        // A form beside a document may write to the same list, whose capacity would then count twice.
        let forms = std::mem::take(&mut explorer.forms);
        if let Some(document) = forms.document().filter(|document| !documents.contains(document)) {
            if witnesses.is_empty() {
                let suggestions = forms.suggestions(&document);
                witnesses = explorer.try_candidates(&suggestions, MAX_RESOURCES).await;
            }
            documents.push(document);
        }

        explorer.confirm_pages(&endpoint.pages).await?;
        explorer.confirm_pairs(witnesses).await
    }
}
