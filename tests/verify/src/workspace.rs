//! The workspace, and the compiler flags of its builds.

/// The workspace.
pub const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The setting that selects the simulated runtime.
pub const MADSIM: &str = "target.'cfg(all())'.rustflags=['--cfg','madsim']";

/// Variables that would override the flags of the steps.
pub const OVERRIDES: [&str; 4] =
    ["RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS", "RUSTDOCFLAGS", "CARGO_ENCODED_RUSTDOCFLAGS"];
