//! The test runners that `exec` knows by their commands.
//!
//! | Runner | Runs |
//! | --- | --- |
//! | [`cargo`], [`go`] | Once on the host, where it builds the test programs and hands each to our [`hook`] |
//! | Any other, and each in an image | In each seed, with its tests |

mod cargo;
mod go;
mod hook;
mod kind;
mod rustup;
mod shim;
mod tally;
mod tool;

pub(in crate::cli) use self::hook::run_as_hook;
pub(super) use self::{
    hook::Build,
    kind::{NO_TEST, Runner},
    rustup::rust_variables,
    shim::resolve_shim,
    tally::Tally,
};
