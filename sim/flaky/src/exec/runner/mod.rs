//! The test runners that are known by their commands.
//!
//! A runner is one implementation of `Runner`, in one module of this list, and one row of the `registry`. `docs/design/recipes.md` has the steps.
//!
//! | Runner | Runs |
//! | --- | --- |
//! | `cargo`, `go`, `nextest` | Once on the host, where it builds the test programs and hands each to our `hook` |
//! | Any other, and each in an image | In each run, with its tests |

mod cargo;
mod cargo_doc;
mod cargo_image;
mod cargo_target;
mod ctest;
mod driver;
mod failure_text;
mod flags;
mod go;
mod go_crash;
mod go_image;
mod go_output;
mod go_testing;
mod hook;
pub(crate) mod interface;
mod junit_console;
pub mod junit_xml;
mod libtest;
mod nextest;
mod nextest_options;
mod node;
pub(crate) mod plain;
mod pytest;
mod python;
mod python_bytecode;
mod python_wrappers;
pub(crate) mod registry;
pub(crate) mod report;
mod rust_panic;
mod rustup;
mod shim;
mod tool;
mod unittest;

pub(crate) use self::{
    interface::{Build, NO_TEST, Remarks, Runner},
    rustup::rust_variables,
    shim::resolve_shim,
};
