//! The supervisor of this platform.

#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
#[path = "linux/mod.rs"]
mod supervisor;
#[cfg(not(all(target_os = "linux", target_arch = "x86_64")))]
#[path = "unsupported.rs"]
mod supervisor;

pub(crate) use self::supervisor::{Supervisor, UNSUPPORTED};
