//! All tests of the simulation but those of its costs, in one program: each program of its own takes ten seconds to build.

use std::{fs, path::Path};

mod bytes;
mod checks;
mod corners;
mod determinism;
mod focus;
mod full;
mod full_faults;
mod journal;
mod journals;
mod linearizable;
mod regressions;
mod scenario;
mod shrink;
mod story;
mod sweep;

#[test]
fn every_file_of_tests_is_run() {
    let (here, folder) =
        (include_str!("all.rs"), Path::new(env!("CARGO_MANIFEST_DIR")).join("tests"));
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        let is_tests = path.extension().is_some_and(|extension| extension == "rs");
        if is_tests && !["all", "costs"].contains(&name) {
            assert!(here.contains(&format!("\nmod {name};\n")), "all.rs does not name {name}");
        }
    }
}
