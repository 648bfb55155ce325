//! The links, paths and excerpts of the manual.

use std::{collections::BTreeSet, fs, path::Path};

use source_checks::documents::{code_spans, commands_of, pages, prose, read, root};

/// The directories from which the manual names source paths.
const SOURCE_ROOTS: [&str; 4] = ["", "kv/src", "sim/store/src", "sim/store/src/invariants"];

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
    let readme = read("README.md");
    let architecture = read("ARCHITECTURE.md");
    assert!(readme.len() <= 8_000, "README.md has {} bytes", readme.len());
    assert!(architecture.len() <= 10_000, "ARCHITECTURE.md has {} bytes", architecture.len());

    let first_screen = readme.lines().take(25).collect::<Vec<_>>().join("\n");
    for text in ["cargo sim-quick", "cargo test", "cargo demo", "FAILED"] {
        assert!(first_screen.contains(text), "the first screen lacks {text}");
    }
}

#[test]
fn orrery_sim_page_lists_exactly_the_keys_of_the_schema() {
    let schema = read("sim/programs/src/config/schema.rs");
    let fields = schema.lines().filter_map(|line| line.strip_prefix("    pub(super) "));
    let fields = fields.filter(|field| !field.starts_with("fn "));
    let keys = BTreeSet::from_iter(fields.filter_map(|field| Some(field.split_once(':')?.0)));

    let page =
        ["test-file", "compose"].map(|name| read(&format!("docs/orrery-sim/{name}.md"))).join("\n");
    let tables = page.split("\n\n").filter(|block| block.starts_with("| Key |"));
    let cells = tables.flat_map(str::lines).filter_map(|row| row.split('|').nth(1));
    let spans = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    let documented = spans.flat_map(|span| span.trim_matches(['[', ']']).split('.'));

    assert_eq!(BTreeSet::from_iter(documented), keys);
}

#[test]
fn async_page_shows_the_tested_code() {
    let page = read("docs/harness/async.md");
    let (_, rest) = page.split_once("```rust\n").unwrap();
    let (code, _) = rest.split_once("```").unwrap();
    assert!(read("sim/examples/async/tests/services/tutorial.rs").contains(code));
}

#[test]
fn readme_shows_the_tested_code() {
    // A doc test of the client, and a test of the simulation.
    let tested =
        read("kv/src/client/mod.rs").replace("//! ", "") + &read("sim/store/tests/all/readme.rs");

    let readme = read("README.md");
    let blocks = Vec::from_iter(readme.split("```rust\n").skip(1));
    assert_eq!(blocks.len(), 2);
    for block in blocks {
        let (code, _) = block.split_once("```").unwrap();
        assert!(tested.contains(code), "no test runs this code:\n{code}");
    }
}

#[test]
fn commands_are_found_in_blocks_and_between_backquotes() {
    let text = "Run `cargo\nsim` or `--example x`, not `orrery` or `GET a`.\n\n    orrery serve \\\n        --peer a   # b\n\
                    \n    no command\n```sh\n$ cargo loom\n```\n";
    let found = commands_of(text);
    let expected = [
        "orrery serve --peer a",
        "cargo loom",
        "cargo sim",
        "cargo run --release -p kv --example x",
    ];
    assert_eq!(found, expected);
}
