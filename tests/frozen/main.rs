//! The frozen program of each release, against the working tree.
//!
//! A `service.rs` needs the harness's feature `async`, and so is an example of `sim/async-example`.

mod common;
#[path = "56c93570/linux.rs"]
mod linux_56c93570;
#[path = "7922b694/linux.rs"]
mod linux_7922b694;
#[path = "e91573da/linux.rs"]
mod linux_e91573da;
