//! Files with the names and the error kinds of `std::fs`, so that code switches to the simulation by one import.
//!
//! ```
//! #[cfg(test)]
//! use harness::fs;
//! # #[cfg(any())]
//! #[cfg(not(test))]
//! use std::fs;
//! ```
//!
//! They work in any step of a [`Node`](crate::Node), and in the tasks and blocking jobs of a service, but not under `Model`.
//! Each node has a directory of its own, which is its working directory and has the path `/data`. The files are on a simulated
//! [disk](crate::disk): a crash can strike before each operation that changes one, and a power failure keeps only what
//! [`File::sync_all`] has made durable, and a random part of the rest. The name of a file is durable once its directory has been
//! opened and fsynced. These calls take no simulated time.
//!
//! # Limits
//!
//! An operation beyond one of these fails, with an error that names it.
//!
//! | Quantity | Limit |
//! | --- | --- |
//! | Length of a file | 256 MiB |
//! | Bytes in all files, without the zeros after the last write of each | 512 MiB |
//! | Files and directories | 4,096 |
//! | Depth of a path | 32 |
//! | Length of a name, which must be UTF-8 | 255 bytes |

mod directory;
mod file;
mod metadata;
pub(crate) mod path;

pub use self::{
    directory::{
        DirEntry, ReadDir, canonicalize, create_dir, create_dir_all, exists, hard_link, metadata,
        read_dir, remove_dir, remove_dir_all, remove_file, rename,
    },
    file::{File, OpenOptions, copy, read, read_to_string, write},
    metadata::{FileType, Metadata},
};
