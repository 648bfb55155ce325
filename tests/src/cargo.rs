//! The command that runs cargo. `verify`, `planted` and the benchmarks include this file by its path, because they must
//! build without this crate.

use std::{env, process::Command};

/// Returns a cargo command without the variables that cargo sets for a program that it runs. Some build scripts watch them,
/// so their crates, and all that depends on those, would be rebuilt.
pub fn cargo() -> Command {
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&name);
        }
    }
    cargo
}
