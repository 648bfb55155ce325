//! The supervisor of this platform.

#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
#[path = "linux/mod.rs"]
mod supervisor;
#[cfg(not(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu")))]
#[path = "unsupported.rs"]
mod supervisor;

pub(crate) use self::supervisor::{Supervisor, UNSUPPORTED};
