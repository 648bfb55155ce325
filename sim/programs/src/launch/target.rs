//! The supervisor of the target for which the crate is built.

#[cfg(not(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu")))]
pub(crate) use super::unsupported::{Recording, Supervisor, UNSUPPORTED, check_debugger, debug};
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
pub(crate) use crate::linux::{Recording, Supervisor, UNSUPPORTED, check_debugger, debug};
