//! All simulation tests, in one binary because each extra binary takes ten seconds to build.

use std::{fs, path::Path};

mod corner_cases;
mod costs;
mod determinism;
mod edge_cases;
mod focus;
mod from_bytes;
mod journal_clusters;
mod journal_faults;
mod linearizable;
mod properties;
mod readme;
mod regressions;
mod scenario;
#[cfg(madsim)]
mod server_faults;
#[cfg(madsim)]
mod servers;
mod shrink;
mod story;
mod sweep;
mod transcripts;

#[test]
fn every_test_file_is_declared_as_a_module() {
    let main_source = include_str!("main.rs");
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/all");
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        let is_rust_file = path.extension().is_some_and(|extension| extension == "rs");
        if is_rust_file && name != "main" {
            assert!(
                main_source.contains(&format!("\nmod {name};\n")),
                "main.rs does not declare mod {name}"
            );
        }
    }
}
