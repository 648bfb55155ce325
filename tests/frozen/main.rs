//! The frozen program of each release, against the working tree.
//!
//! A `service.rs` needs the harness's feature `async`, and so is an example of `sim/async-example`.

mod common;
