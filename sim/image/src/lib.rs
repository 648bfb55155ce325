//! The files with which a simulated node starts. This crate is internal to `programs`.
//!
//! They come from the [`host`], as copies of its executables and directories, or from a container *image*. An image is
//! imported into a *store* once, and each node gets its *root* from there.
//!
//! No layer is ever extracted by name. `layer` merges the entries into an `index`, and stores each file's contents under a
//! number. So no entry can reach outside the cache, and an owner needs no privilege.
//!
//! | Module | Step |
//! | --- | --- |
//! | `source`, `tools` | Find the archive for a path or a name |
//! | `archive`, `config` | Read its manifest and its configuration |
//! | `import`, `layer`, `store` | Check and merge its layers, once for each digest |
//! | `root`, `container` | Add a node's mounts and its user |

#![allow(missing_docs, reason = "only the crates of `programs` use these items")]

pub(crate) mod archive;
mod compression;
pub mod config;
pub mod container;
mod digest;
pub mod host;
pub mod import;
mod index;
mod layer;
pub mod root;
pub mod source;
mod store;
#[cfg(test)]
mod tests;
pub mod text;
mod tools;
pub mod user;
mod voidstar;

pub use self::store::Image;
