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
mod shim;
mod tally;
mod tool;

pub(in crate::cli) use self::hook::run_as_hook;
pub(super) use self::{
    hook::Build,
    kind::{NO_TEST, Runner},
    shim::resolve_shim,
    tally::Tally,
};
