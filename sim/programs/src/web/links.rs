//! The paths on the same host that a page or a health check names.
//!
//! A link is an anchor, or any quoted absolute path, which covers a form, a script's `fetch` and an index in JSON alike. A wrong guess
//! costs one request, because only what is served counts.

use std::collections::BTreeSet;

use html5gum::Token;
use url::{Position, Url};

use super::html;

/// A longer path would fill the lines of a story.
const MAX_PATH_BYTES: usize = 200;
/// Far more than an exploration requests. It bounds the work on a page that consists of links.
const MAX_LINKS: usize = 256;

const QUOTES: [char; 3] = ['"', '\'', '`'];
const LOCAL_HOSTS: [&str; 4] = ["localhost", "127.0.0.1", "0.0.0.0", "[::1]"];

/// The endings of files that a server only passes on, which test none of its logic.
const ASSETS: [&str; 16] = [
    "css", "gif", "gz", "ico", "jpeg", "jpg", "js", "map", "mp4", "pdf", "png", "svg", "ttf",
    "webp", "woff2", "zip",
];

/// The words of paths whose GET, against the rules of HTTP, tends to destroy data or to end the server.
const DESTRUCTIVE_WORDS: [&str; 18] = [
    "clear", "crash", "delete", "destroy", "drop", "exit", "flush", "kill", "logout", "panic",
    "purge", "quit", "remove", "reset", "restart", "shutdown", "signout", "stop",
];

/// Returns whether a character shows that a text is a template, a pattern or prose, and not a link.
fn is_foreign(character: char) -> bool {
    character.is_whitespace() || character.is_control() || "{}<>\\^`|$\"*".contains(character)
}

/// Returns whether a path is one that can be requested, and is not known to do harm.
pub(super) fn is_safe(path: &str) -> bool {
    let lower_case = path.to_ascii_lowercase();
    let mut words = lower_case.split(|letter: char| !letter.is_ascii_alphabetic());

    path.starts_with('/')
        && !path.starts_with("//")
        && path.len() <= MAX_PATH_BYTES
        && path.is_ascii()
        && !path.contains(is_foreign)
        && !words.any(|word| DESTRUCTIVE_WORDS.iter().any(|start| word.starts_with(start)))
}

fn is_asset(path: &str) -> bool {
    let extension = path.split('?').next().and_then(|path| path.rsplit_once('.'));
    extension
        .is_some_and(|(_, extension)| ASSETS.contains(&extension.to_ascii_lowercase().as_str()))
}

/// Returns the path of a reference on the page `base`, unless it leads to another host.
pub(super) fn resolve(reference: &str, base: &str, port: u16) -> Option<String> {
    if reference.contains(is_foreign) {
        return None;
    }
    let url = Url::parse(&format!("http://localhost:{port}{base}")).ok()?.join(reference).ok()?;

    let is_local = url.scheme() == "http"
        && LOCAL_HOSTS.contains(&url.host_str()?)
        && url.port().is_none_or(|other| other == port);
    let path = &url[Position::BeforePath..Position::AfterQuery];
    (is_local && is_safe(path)).then(|| path.to_owned())
}

/// Returns the links of the page `base`, in their order.
pub(crate) fn in_page(body: &[u8], base: &str, port: u16) -> Vec<String> {
    let references = html::tokens(body).flat_map(|token| match token {
        Token::StartTag(tag) => {
            let mut attributes = html::attributes(&tag);
            // Any word could be a relative path, so only that of an anchor counts.
            let anchor =
                attributes.remove("href").filter(|href| !href.is_empty() && !href.starts_with('#'));
            let others = attributes.values().flat_map(|value| absolute_paths(value.split(QUOTES)));
            anchor.into_iter().chain(others).collect()
        }
        // JSON has no entities, so a text is read as it is written.
        Token::String(text) | Token::Comment(text) => {
            let source = body.get(text.span.start..text.span.end).unwrap_or_default();
            absolute_paths(String::from_utf8_lossy(source).split(QUOTES).skip(1))
        }
        _ => Vec::new(),
    });

    let mut seen = BTreeSet::new();
    references
        .filter_map(|reference| resolve(&reference, base, port))
        .filter(|path| !is_asset(path) && seen.insert(path.clone()))
        .take(MAX_LINKS)
        .collect()
}

fn absolute_paths<'a>(parts: impl Iterator<Item = &'a str>) -> Vec<String> {
    parts
        .filter(|part| part.starts_with('/') || part.starts_with("http://"))
        .map(String::from)
        .collect()
}

/// Splits a word of a shell's command into a host and a path. It is not yet a URL: its scheme may be missing, and its port may be a
/// variable.
fn split_url(word: &str) -> (&str, &str) {
    let rest = word.strip_prefix("http://").unwrap_or(word);
    rest.find('/').map_or((rest, "/"), |start| rest.split_at(start))
}

/// Returns the paths of the URLs in the command of a health check.
pub(crate) fn in_command(words: &[String]) -> Vec<String> {
    let is_separator = |letter: char| letter.is_whitespace() || "\"'`;|()".contains(letter);
    let is_url = |word: &&str| {
        let (authority, _) = split_url(word);
        word.starts_with("http://") || LOCAL_HOSTS.iter().any(|host| authority.starts_with(host))
    };

    let urls = words.iter().flat_map(|word| word.split(is_separator)).filter(is_url);
    urls.map(|url| split_url(url).1.to_owned()).filter(|path| is_safe(path)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_stay_on_the_host_and_leave_out_assets_and_destructive_paths() {
        let page = r#"<link href="/style.css"><a href="/a?x=1&amp;y=2#top">it's</a> <a href='b'>
            <a href="http://localhost:8000/c"> <a href="http://localhost:9000/other-port"> <a href="http://example.com/d">
            <a href="//example.com/e"> <a href="mailto:a@example.com"> <a href="/notes/1/delete"> <a href="/logout">
            <script>fetch(`/api/f`); fetch(`/api/${id}`); fetch("/a?x=1&y=2")</script>"#;
        assert_eq!(
            in_page(page.as_bytes(), "/dir/page", 8000),
            ["/a?x=1&y=2", "/dir/b", "/c", "/api/f"]
        );
    }

    #[test]
    fn links_are_resolved_as_a_browser_does() {
        let page = r#"<a href="../up"> <A HREF=bare> <a href="?page=2"> <a href="/caf&eacute;?a=1&#38;b=2"> <a href="../../../top">"#;
        assert_eq!(
            in_page(page.as_bytes(), "/a/b/page", 80),
            ["/a/up", "/a/b/bare", "/a/b/page?page=2", "/caf%C3%A9?a=1&b=2", "/top"]
        );
    }

    #[test]
    fn links_in_json_have_no_entities() {
        let index = br#"{"next": "/items?a=1&copy=2", "one": "/items/{id}"}"#;
        assert_eq!(in_page(index, "/", 80), ["/items?a=1&copy=2"]);
    }

    #[test]
    fn health_checks_name_paths_with_and_without_a_scheme() {
        let words = [
            "curl -f http://localhost:8000/health || exit 1",
            "wget -qO- localhost/ready",
            "urlopen('http://web:80/api/ping')",
            "/usr/bin/pg_isready",
        ];
        assert_eq!(in_command(&words.map(String::from)), ["/health", "/ready", "/api/ping"]);
    }
}
