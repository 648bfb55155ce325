//! Container images: their import into the cache, and the root that a node gets from one.
//!
//! No layer is ever extracted by name. [`layer`] merges the entries into an [`index`], and stores each file's contents under a
//! number. So no entry can reach outside the cache, and an owner needs no privilege.
//!
//! | Module | Step |
//! | --- | --- |
//! | [`source`], [`tools`] | Find the archive for a path or a name |
//! | [`archive`], [`config`] | Read its manifest and its configuration |
//! | [`import`], [`layer`], [`store`] | Check and merge its layers, once for each digest |
//! | [`root`], [`container`] | Add a node's mounts and its user |

pub(crate) mod archive;
mod compression;
pub(crate) mod config;
pub(crate) mod container;
mod digest;
pub(crate) mod import;
mod index;
mod layer;
pub(crate) mod root;
pub(crate) mod source;
mod store;
#[cfg(test)]
mod tests;
mod tools;
pub(crate) mod user;
mod voidstar;

pub(crate) use self::store::Image;
