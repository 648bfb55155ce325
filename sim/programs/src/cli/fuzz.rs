//! The items of the public module [`fuzz`](crate::fuzz).

use std::{path::Path, sync::LazyLock};

use clap::ValueEnum as _;
use harness::{low_level::text::one_line, specs::KvRequest};
use sim_flaky::{
    exec::{runner::junit_xml::JunitFiles, schedule::Schedule},
    saved::Saved,
};
use sim_history::{
    Options,
    operations::{KeyValue, choice::WorkloadName},
};
use sim_image::text;

use crate::{
    config,
    protocol::{Decoded, Exchange, HttpBuilder, HttpRequest, JsonLines, Protocol, RespBuilder},
    web::{
        links,
        openapi::{Document, Suggestions},
    },
};

fn assert_is_text(message: &str) {
    for line in message.split('\n') {
        assert_eq!(one_line(line), line);
    }
}

/// Checks the bytes as a history of each workload. Returns whether any has a verdict.
pub fn history(bytes: &[u8]) -> bool {
    let Ok(text) = text::file::read_from(bytes, 1) else { return false };

    let mut has_verdict = false;
    for &name in WorkloadName::value_variants() {
        match sim_history::check(text.clone(), &Options::frugal(name)) {
            Ok(report) => {
                assert_is_text(&report.text("history"));
                assert_eq!(
                    report.html("history").is_none(),
                    report.conclusion() == harness::Conclusion::Passed
                );
                has_verdict = true;
            }
            Err(error) => assert_is_text(&error.describe("history")),
        }
    }
    has_verdict
}

/// Loads the bytes as the file of a test, and as one of stalls, and runs nothing. Returns whether it is a valid test.
pub fn test_file(bytes: &[u8]) -> bool {
    let Ok(text) = text::file::read_from(bytes, 1) else { return false };
    if let Err(error) = Saved::parse(&text) {
        assert_is_text(&error);
    }
    if let Err(error) = Schedule::parse(&text) {
        assert_is_text(&error);
    }
    config::parse_without_images(Path::new("/nonexistent/test.toml"), &text)
        .inspect_err(|error| assert_is_text(error))
        .is_ok()
}

/// Reads the bytes as the archive of an image, as one layer, and as the output of Compose, and stores nothing. Returns whether
/// they are any of these.
pub fn image(bytes: &[u8]) -> bool {
    let [archive, layer] = sim_image::import::read_in_memory(bytes);
    let results = [archive, layer, config::ComposeDocument::parse(bytes, &[]).map(drop)];

    for error in results.iter().filter_map(|result| result.as_ref().err()) {
        assert_is_text(error);
    }
    results.iter().any(Result::is_ok)
}

/// Reads the bytes as a report in JUnit's XML. Returns whether it is one.
pub fn junit_report(bytes: &[u8]) -> bool {
    JunitFiles::default()
        .read(bytes, &mut Vec::new())
        .inspect_err(|error| assert_is_text(error))
        .is_ok()
}

static PROTOCOLS: LazyLock<[Box<dyn Protocol<Workload = KeyValue>>; 3]> = LazyLock::new(|| {
    let resp = RespBuilder::new().command("get", ["GET"]).command("put", ["SET"]);
    let http = HttpBuilder::new()
        .request("get", HttpRequest::new("GET", "/").result("/value"))
        .request("put", HttpRequest::new("PUT", "/"));
    [
        Box::new(resp.build().expect("the commands are valid")),
        Box::new(http.build().expect("the requests are valid")),
        Box::new(JsonLines::new()),
    ]
});

/// Decodes the bytes as a reply in each protocol, and as a page or an OpenAPI document. Returns whether any protocol takes it
/// for a success.
pub fn reply(bytes: &[u8]) -> bool {
    for link in links::in_page(bytes, "/", 80) {
        assert_is_text(&link);
    }
    if let Some(document) = Document::parse(bytes) {
        Suggestions::new(&document, "");
    }

    let request = KvRequest::Get("a".into());

    let mut is_success = false;
    for protocol in PROTOCOLS.iter() {
        for has_ended in [false, true] {
            match protocol.decode(&Exchange { has_ended, ..Exchange::new(&request) }, bytes) {
                Decoded::Incomplete => {}
                Decoded::Ok(_) => is_success = true,
                Decoded::Redirected(redirection) => assert_is_text(&redirection.reason),
                Decoded::Failed(message)
                | Decoded::Unknown(message)
                | Decoded::Invalid(message)
                | Decoded::Violation { message, .. } => assert_is_text(&message),
            }
        }
    }
    is_success
}
