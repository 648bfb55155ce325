//! Runs the simulation, the models and loom from a test. They need compiler flags of their own, and so another cargo command.

use std::{
    io::{self, Write as _},
    process::{Command, Stdio},
};

use crate::{cargo::cargo, documents::root};

/// The arguments that select the build of `cargo sim-quick`.
pub const QUICK_BUILD: [&str; 3] = [
    "--config=target.'cfg(all())'.rustflags=['--cfg','madsim']",
    "--target-dir=target/sim",
    "--no-default-features",
];

/// Runs cargo with its progress on the terminal, asserts that it succeeds, and returns its standard output.
pub fn run_cargo(args: &[&str]) -> String {
    // The test runner captures `eprintln!`, but neither this nor cargo's progress.
    let notice = format!("running `cargo {}`; a first build takes minutes\n", args.join(" "));
    io::stderr().write_all(notice.as_bytes()).expect("an output");

    let mut cargo = cargo();
    // These would override the flags of the engine.
    cargo.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
    output_of(cargo.args(args).stderr(Stdio::inherit()))
}

/// Runs a command in the workspace, asserts that it succeeds, and returns its standard output.
pub fn output_of(command: &mut Command) -> String {
    let output = command.current_dir(root()).stdin(Stdio::null()).output().expect("it starts");
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&output.stderr);
    let args: Vec<_> = command.get_args().collect();
    assert!(output.status.success(), "{args:?} failed:\n{stdout}{stderr}");
    stdout
}
