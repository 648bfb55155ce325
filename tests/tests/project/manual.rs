//! The reference pages are complete. `walkthrough.rs` runs the manual's commands.

use std::collections::BTreeSet;

use serde_json::Value;
use tests::{
    cluster::Cluster,
    documents::{code_spans, read},
    process::orrery,
};

/// The part of a page from a second-level heading to the next.
fn section<'a>(text: &'a str, title: &str) -> &'a str {
    let mut sections = text.split("\n## ");
    sections.find(|section| section.lines().next() == Some(title)).expect(title)
}

/// The code spans in the first column of every table: the names that the tables define.
fn defined_names(text: &str) -> BTreeSet<String> {
    let cells = text.lines().filter_map(|row| row.strip_prefix("| ")?.split(" |").next());
    cells.flat_map(code_spans).collect()
}

fn assert_same_names(actual: &BTreeSet<String>, documented: &BTreeSet<String>, path: &str) {
    let missing: Vec<_> = actual.difference(documented).collect();
    let stale: Vec<_> = documented.difference(actual).collect();
    assert!(missing.is_empty(), "{path} has no table row for {missing:?}");
    assert!(stale.is_empty(), "{path} has rows for {stale:?}, which do not exist");
}

#[test]
fn configuration_page_lists_exactly_the_flags_of_serve() {
    let path = "docs/store/configuration.md";
    let (_, help, _) = orrery(&["serve", "--help"]);
    // A description is indented further than its flag, and may begin with the name of another flag.
    let definitions = help.lines().filter_map(|line| line.strip_prefix("      --"));
    let names = definitions.filter_map(|rest| rest.split(' ').next());
    let flags = names.map(|name| format!("--{name}")).collect();
    assert_same_names(&flags, &defined_names(section(&read(path), "Flags")), path);
}

#[test]
fn metrics_page_lists_exactly_the_metrics_of_a_node() {
    let path = "docs/store/monitoring.md";
    // The source also has the metrics that a node serves only with TLS or with peers.
    let source = read("kv/src/server/http/metrics.rs");
    let is_name = |text: &&str| text.starts_with("orrery_") || text.starts_with("process_");
    let metrics = source.split('"').filter(is_name).map(String::from).collect();
    assert_same_names(&metrics, &defined_names(section(&read(path), "Metrics")), path);
}

#[test]
fn info_page_lists_exactly_the_info_and_ring_fields() {
    let path = "docs/store/monitoring.md";
    let text = read(path);
    // Some fields appear only with a data directory, a peer, a key or an error.
    let cluster = Cluster::start_with_data(2, &[]);
    let mut connection = cluster.connect(0);
    redis::cmd("SET").arg("key").arg("value").exec(&mut connection).unwrap();
    redis::cmd("GET").exec(&mut connection).unwrap_err();

    let info: String = redis::cmd("INFO").arg("all").query(&mut connection).unwrap();
    let names = info.lines().filter_map(|line| Some(line.split_once(':')?.0));
    let pattern = |name| match str::split_once(name, '_') {
        Some(("peer", "n2")) => "peer_<id>",
        Some(("cmdstat", _)) => "cmdstat_<command>",
        Some(("errorstat", _)) => "errorstat_<code>",
        _ => name,
    };
    let info_fields = names.map(pattern).map(String::from).collect();
    assert_same_names(&info_fields, &defined_names(section(&text, "INFO fields")), path);

    let ring: String = redis::cmd("RING").query(&mut connection).unwrap();
    let ring: Value = serde_json::from_str(&ring).unwrap();
    let documented = code_spans(section(&text, "RING fields"));
    let fields = [&ring, &ring["members"][0]]
        .into_iter()
        .flat_map(|object| object.as_object().unwrap().keys());
    let missing: Vec<_> =
        fields.filter(|name| !info_fields.contains(*name) && !documented.contains(name)).collect();
    assert!(missing.is_empty(), "{path} does not describe the RING fields {missing:?}");
}
