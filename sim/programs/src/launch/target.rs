//! The supervisor of the target for which the crate is built.

#[cfg(not(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu")))]
pub(crate) use super::unsupported::{Supervisor, UNSUPPORTED};
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
pub(crate) use crate::linux::{Supervisor, UNSUPPORTED};
