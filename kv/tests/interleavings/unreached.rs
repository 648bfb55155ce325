//! Checks that the other tests have reached every place in `kv/src` that takes a lock.

use std::{collections::BTreeSet, fs, io::Write as _, path::Path};

use crate::support::search::{is_complete_run, summary};
use kv::node::sync::lock_sites;

/// The places that need no test: the start of their path, a part of their line, and the reason.
const EXEMPT: [(&str, &str, &str); 17] = [
    ("cli/", "std", "the locks of the standard streams"),
    ("client/mod.rs", "self.0.", "caches, and any node accepts any key"),
    ("log/rate_limit.rs", "", "statistics"),
    ("node/exec/conditional.rs", "slow", "advice on whom to ask first; any value is safe"),
    ("node/exec/ring_changes.rs", "topology.lock()", "a preview; the topology decides in its step"),
    ("node/exec/step.rs", "= machine.lock()", "each caller of `step` counts instead"),
    ("node/sync/lock_sites.rs", "", "the record of this check"),
    ("node/sync/queue.rs", "dropped += 1", "statistics"),
    ("server/admin/cluster.rs", "slot_map", "a cache that each use compares with its inputs"),
    ("server/host/ports.rs", "pauses", "statistics"),
    ("server/", "fsyncs", "statistics"),
    ("server/state/mod.rs", "self.node.", "a pointer that only the task of the membership sets"),
    ("server/state/mod.rs", "self.writer.", "only the task of the membership uses it"),
    ("server/state/security/denial_log.rs", "", "statistics"),
    ("server/stats/", "", "statistics"),
    ("server/storage/data_dir/lock.rs", "self.file.", "only the journal writer uses it"),
    ("simnet/", "", "the simulation has one thread"),
];

/// A file below `kv/src`, a line number, and the line.
type Site = (String, u32, String);

fn find_sites(root: &Path, path: &Path, sites: &mut Vec<Site>) {
    if path.file_stem().is_some_and(|name| name == "tests") {
        return;
    }
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            find_sites(root, &entry.unwrap().path(), sites);
        }
        return;
    }
    if path.extension().is_none_or(|extension| extension != "rs") {
        return;
    }
    let file = path.strip_prefix(root).unwrap().to_str().unwrap();
    let text = fs::read_to_string(path).unwrap();
    for (number, line) in (1..).zip(text.lines().take_while(|line| *line != "mod tests {")) {
        let takes_lock =
            line.contains(".lock()") || file.starts_with("node/") && line.contains(".step(");
        if takes_lock && !line.trim_start().starts_with("//") {
            sites.push((file.into(), number, line.trim().into()));
        }
    }
}

#[test]
fn loom_tests_reach_every_lock_site() {
    if !is_complete_run() {
        let reason = "the reach of the tests is checked only by `cargo loom` without a filter";
        return writeln!(std::io::stderr(), "SKIPPED: {reason}").expect("an output");
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut sites = Vec::new();
    find_sites(&root, &root, &mut sites);
    sites.sort();
    let reached = lock_sites::reached();
    let total = sites.len();
    sites.retain(|(file, line, _)| !reached.iter().any(|it| it.0 == *line && it.1.ends_with(file)));
    let mut used = BTreeSet::new();
    let mut missed = String::new();
    for (file, number, line) in &sites {
        match EXEMPT.iter().find(|(path, text, _)| file.starts_with(path) && line.contains(text)) {
            Some(exemption) => _ = used.insert(exemption),
            None => missed += &format!("\n  kv/src/{file}:{number}: {line}"),
        }
    }
    assert!(
        missed.is_empty(),
        "no loom test takes these locks; add a test, or a reason to EXEMPT:{missed}"
    );
    let unused: Vec<_> = EXEMPT.iter().filter(|exemption| !used.contains(exemption)).collect();
    assert!(unused.is_empty(), "remove these from EXEMPT, because they match nothing: {unused:?}");
    println!("\n{}", summary());
    println!("{} lock sites reached, {} exempt", total - sites.len(), sites.len());
}
