//! The command that runs cargo.

use std::{env, process::Command};

/// The workspace.
pub const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The setting that selects the simulated runtime.
pub const MADSIM: &str = "target.'cfg(all())'.rustflags=['--cfg','madsim']";

/// Variables that would override the flags of the steps.
pub const OVERRIDES: [&str; 4] =
    ["RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS", "RUSTDOCFLAGS", "CARGO_ENCODED_RUSTDOCFLAGS"];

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
