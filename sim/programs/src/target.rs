//! The supervisor of the target for which the crate is built.

#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
pub(crate) use crate::linux::{Supervisor, UNSUPPORTED};
#[cfg(not(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu")))]
pub(crate) use crate::unsupported::{Supervisor, UNSUPPORTED};
