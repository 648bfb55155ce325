//! The workspace, and the compiler flags of its builds.

use std::{env, path::PathBuf, sync::LazyLock};

/// The workspace. The tests of this program set `VERIFY_ROOT` to a copy, which takes the logs of their failures.
pub static ROOT: LazyLock<PathBuf> = LazyLock::new(|| {
    let own = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    let root = PathBuf::from(env::var_os("VERIFY_ROOT").unwrap_or_else(|| own.into()));
    root.canonicalize().unwrap_or(root)
});

/// The setting that selects the simulated runtime.
pub const MADSIM: &str = "target.'cfg(all())'.rustflags=['--cfg','madsim']";

/// Variables that would override the flags of the steps.
pub const OVERRIDES: [&str; 4] =
    ["RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS", "RUSTDOCFLAGS", "CARGO_ENCODED_RUSTDOCFLAGS"];

/// The prefix under which steps and tests install cargo's subcommands.
pub const TOOLS: &str = "target/tools";
