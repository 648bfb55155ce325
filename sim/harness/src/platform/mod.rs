//! The simulated platform that all kinds of node share: files, TCP and UDP, host names, and limits.

pub mod fs;
pub(crate) mod kernel;
pub(crate) mod limits;
pub(crate) mod site;
pub(crate) mod tcp;
pub(crate) mod topology;
