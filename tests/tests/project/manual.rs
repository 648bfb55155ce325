//! The manual against the code: its links and paths resolve, and its reference pages are complete. `walkthrough.rs`
//! runs its commands.

use std::{collections::BTreeSet, fs, path::Path};

use serde_json::Value;
use tests::{
    cluster::Cluster,
    documents::{code_spans, commands_of, pages, prose, root},
    process::orrery,
};

/// The directories from which the manual names source paths.
const SOURCE_ROOTS: [&str; 4] = ["", "kv/src", "sim/src", "sim/src/invariants"];

fn page(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap()
}

/// The targets of a page's links, except those to other sites.
fn links(text: &str) -> Vec<String> {
    let text = prose(text);
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://")).map(String::from).collect()
}

/// The anchors that GitHub gives to a page's headings.
fn anchors(text: &str) -> BTreeSet<String> {
    let anchor = |heading: &str| {
        let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
    };
    prose(text).lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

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
fn links_lead_to_existing_files_and_headings() {
    let mut broken = Vec::new();
    for (path, text) in pages() {
        for link in links(&text) {
            let (file, anchor) = link.split_once('#').unwrap_or((&link, ""));
            let target = root().join(match file {
                "" => path.clone(),
                file => path.with_file_name(file),
            });
            let has_anchor = || anchors(&fs::read_to_string(&target).unwrap()).contains(anchor);
            if !(target.is_file() && (anchor.is_empty() || has_anchor())) {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

#[test]
fn every_page_is_reachable_from_the_readme() {
    let absolute = |path: &Path| root().join(path).canonicalize().unwrap();
    let mut unreached: BTreeSet<_> = pages().keys().map(|path| absolute(path)).collect();
    // Some reports exist only after their command has run.
    unreached.retain(|path| !path.starts_with(absolute(Path::new("docs/reports"))));
    let mut queue = vec![absolute(Path::new("README.md"))];
    while let Some(path) = queue.pop() {
        if unreached.remove(&path) {
            let links = links(&fs::read_to_string(&path).unwrap());
            let files = links.iter().filter_map(|link| link.split('#').next());
            queue.extend(files.filter_map(|file| path.with_file_name(file).canonicalize().ok()));
        }
    }
    assert!(unreached.is_empty(), "no chain of links leads to {unreached:#?}");
}

#[test]
fn source_paths_in_the_manual_exist() {
    let is_source_path = |span: &String| {
        let in_crate = ["kv/", "sim/", "model/", "tests/"].iter().any(|dir| span.starts_with(dir));
        !span.contains(' ') && (in_crate || (span.contains('/') && span.ends_with(".rs")))
    };
    let exists =
        |span: &String| SOURCE_ROOTS.iter().any(|dir| root().join(dir).join(span).exists());
    let mut missing = Vec::new();
    for (path, text) in pages() {
        let spans = code_spans(&text).into_iter().filter(is_source_path);
        missing.extend(spans.filter(|span| !exists(span)).map(|span| (path.clone(), span)));
    }
    assert!(missing.is_empty(), "paths that do not exist: {missing:#?}");
}

#[test]
fn readme_and_architecture_stay_within_their_size_limits() {
    let readme = page("README.md");
    let architecture = page("ARCHITECTURE.md");
    assert!(readme.len() <= 6_000, "README.md has {} bytes", readme.len());
    assert!(architecture.len() <= 10_000, "ARCHITECTURE.md has {} bytes", architecture.len());
    let first_screen = readme.lines().take(25).collect::<Vec<_>>().join("\n");
    assert!(!commands_of(&first_screen).is_empty(), "no command in the first 25 lines");
}

#[test]
fn configuration_page_lists_exactly_the_flags_of_serve() {
    let path = "docs/reference/configuration.md";
    let (_, help, _) = orrery(&["serve", "--help"]);
    // A description is indented further than its flag, and may begin with the name of another flag.
    let definitions = help.lines().filter_map(|line| line.strip_prefix("      --"));
    let names = definitions.filter_map(|rest| rest.split(' ').next());
    let flags = names.map(|name| format!("--{name}")).collect();
    assert_same_names(&flags, &defined_names(section(&page(path), "Flags")), path);
}

#[test]
fn metrics_page_lists_exactly_the_metrics_of_a_node() {
    let path = "docs/reference/metrics.md";
    // The source also has the metrics that a node serves only with TLS or with peers.
    let source = page("kv/src/server/http/metrics.rs");
    let is_name = |text: &&str| text.starts_with("orrery_") || text.starts_with("process_");
    let metrics = source.split('"').filter(is_name).map(String::from).collect();
    assert_same_names(&metrics, &defined_names(&page(path)), path);
}

#[test]
fn info_page_lists_exactly_the_info_and_ring_fields() {
    let path = "docs/reference/info.md";
    let text = page(path);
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
