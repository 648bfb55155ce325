//! The simulated platform that all kinds of node share: files, TCP and UDP, host names, and limits. A replay
//! exports its state, and runs of programs share its prefix cache.

pub(crate) mod debugger;
pub(crate) mod exports;
pub mod fs;
pub(crate) mod kernel;
pub(crate) mod limits;
pub(crate) mod prefix_cache;
pub(crate) mod role_site;
pub(crate) mod site;
pub(crate) mod tcp;
pub(crate) mod topology;
