//! Forwarding from a released `--example NAME` to its subcommand of the `bench` example.
//!
//! An alias runs `bench` through cargo instead of including its source, so the benchmarks are compiled only once.

use std::{env, io, os::unix::process::CommandExt as _};

#[path = "../../../tests/src/cargo.rs"]
mod cargo;

/// Replaces this process with `bench SUBCOMMAND ARGS...`, keeping the profile, the target directory and the working
/// directory. Returns only if cargo cannot be started.
///
/// Tests set ORRERY_BENCH_MANIFEST to the workspace's manifest, so that cargo selects the features of their build.
pub fn to(subcommand: &str) -> io::Result<()> {
    // The path is TARGET/PROFILE/examples/NAME.
    let alias = env::current_exe()?;
    let profile = alias.ancestors().nth(2).and_then(|directory| directory.file_name());
    let (Some(profile), Some(target)) = (profile, alias.ancestors().nth(3)) else {
        return Err(io::Error::other("not in a target directory; use `cargo run --example bench`"));
    };

    let manifest = env::var_os("ORRERY_BENCH_MANIFEST")
        .unwrap_or_else(|| concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml").into());
    let mut cargo = cargo::cargo();
    cargo.args(["run", "--quiet", "--example", "bench", "--manifest-path"]).arg(manifest);
    cargo.arg("--target-dir").arg(target);
    if profile != "debug" {
        cargo.arg("--profile").arg(profile);
    }

    let error = cargo.args(["--", subcommand]).args(env::args_os().skip(1)).exec();
    Err(io::Error::other(format!("failed to run cargo: {error}")))
}
