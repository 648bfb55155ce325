//! The supervisor of the target for which the crate is built.

#[cfg(not(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu")))]
pub use super::unsupported::{Recording, Supervisor, UNSUPPORTED, check_debugger, debug};
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
pub use crate::{
    debugger::{check_debugger, debug},
    platform::recording::Recording,
    supervisor::Supervisor,
};

/// Why this platform cannot run programs, if it cannot.
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
pub const UNSUPPORTED: Option<&str> = None;
