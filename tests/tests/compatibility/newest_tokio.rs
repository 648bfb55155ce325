//! The async harness on the newest release of tokio, beyond the bound in its manifest. A pass allows raising that bound.

use std::{fs, process::Command};

use tests::process::cargo;

use tests::documents;

use crate::release::run;

const BOUNDED: &str = r#"tokio = { version = "~"#;
const UNBOUNDED: &str = r#"tokio = { version = "^"#;

#[test]
#[ignore = "builds the async examples again; run by `cargo verify --long`"]
fn async_tests_pass_on_the_newest_tokio() {
    let root = documents::root().join("target/newest-tokio");
    let copy = root.join("tree");
    let listing =
        Command::new("git").args(["ls-files", "-z"]).current_dir(documents::root()).output();
    let Some(listing) = listing.ok().filter(|output| output.status.success()) else {
        return tests::skip("the newest tokio: this is not a git checkout");
    };

    let _ = fs::remove_dir_all(&copy);
    for file in String::from_utf8(listing.stdout).unwrap().split_terminator('\0') {
        let destination = copy.join(file);
        fs::create_dir_all(destination.parent().unwrap()).unwrap();
        fs::copy(documents::root().join(file), destination).unwrap();
    }

    let manifest = copy.join("sim/harness/Cargo.toml");
    let text = fs::read_to_string(&manifest).unwrap();
    assert!(text.contains(BOUNDED), "the harness has no upper bound on tokio");
    fs::write(manifest, text.replace(BOUNDED, UNBOUNDED)).unwrap();

    let cargo = |arguments: &[&str]| {
        let mut command = cargo();
        command.args(arguments).current_dir(copy.join("sim/examples/async"));
        command
            .env("RUSTFLAGS", "--cfg tokio_unstable")
            .env("CARGO_TARGET_DIR", root.join("target"));
        run(&mut command);
    };
    cargo(&["update", "tokio"]);
    cargo(&["test", "--tests", "--no-default-features"]);
}
