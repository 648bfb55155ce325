//! The planted bugs apply to the working tree. `cargo sim bugs --check` also combines and compiles them.

#[path = "../../../sim/store/planted/src/diff.rs"]
mod diff;

use std::fs;

use source_checks::documents::root;

#[test]
fn every_planted_patch_applies() {
    let mut applied = 0;
    let mut stale = Vec::new();
    let directories = ["sim/store/bugs", "sim/store/bugs/unseen"];
    for entry in
        directories.iter().flat_map(|directory| fs::read_dir(root().join(directory)).unwrap())
    {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|extension| !extension.eq_ignore_ascii_case("patch")) {
            continue;
        }

        let patch = fs::read_to_string(&path).unwrap();
        match diff::patched(&root(), patch.trim_start_matches('\u{feff}')) {
            Ok(_) => applied += 1,
            Err(error) => stale.push(format!("{}: {error:#}", path.display())),
        }
    }

    assert!(stale.is_empty(), "{}", stale.join("\n"));
    assert!(applied > 0, "sim/store/bugs has no patch");
}
