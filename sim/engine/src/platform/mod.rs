//! The simulated platform that all kinds of node share: files, TCP and UDP, host names, and limits. A replay
//! exports its state, and runs of programs share its prefix cache.

pub mod debugger;
pub mod exports;
pub mod fs;
pub mod kernel;
pub mod limits;
pub mod prefix_cache;
pub mod role_site;
pub mod site;
pub mod tcp;
pub mod topology;
