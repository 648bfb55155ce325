//! Simulated files, which a crash can tear.
//!
//! The module has the names and the error kinds of `std::fs`, so that code switches to the simulation by one import:
//!
//! ```
//! #[cfg(test)]
//! use harness::fs;
//! # #[cfg(any())]
//! #[cfg(not(test))]
//! use std::fs;
//! ```
//!
//! `cfg(test)` holds only in unit tests. For a test in `tests/`, switch by a cargo feature of your own instead.
//!
//! The files work in any step of a `Node`, and in the tasks and blocking jobs of a service, but not
//! under `Model`. Each node has a directory of its own, which is its working directory and has the path `/data`. Calls
//! take no simulated time.
//!
//! # Crashes
//!
//! The files are on a simulated [disk](crate::low_level::disk). A crash can strike before each operation that changes
//! one, even within a step. A power failure keeps only what [`File::sync_all`] has made durable, and a random part of
//! the rest. The name of a file is durable once its directory has been opened and fsynced.
//!
//! # Examples
//!
//! This counter replaces its file atomically at each increment.
//!
//! ```
//! use harness::{
//!     Input, Io, NoMessage, Node, Sim,
//!     fs::{self, File},
//!     specs::{Counter, CounterRequest},
//! };
//!
//! fn save(count: u64) -> std::io::Result<()> {
//!     // The contents must be durable before they get the name, and the name before the reply.
//!     fs::write("count.new", count.to_string())?;
//!     File::open("count.new")?.sync_all()?;
//!     fs::rename("count.new", "count")?;
//!     File::open(".")?.sync_all()
//! }
//!
//! fn load() -> std::io::Result<u64> {
//!     // A process that was killed may have left a rename that is visible, but not yet durable.
//!     File::open(".")?.sync_all()?;
//!     if !fs::exists("count")? {
//!         return Ok(0);
//!     }
//!     Ok(fs::read_to_string("count")?.parse().expect("the file is intact"))
//! }
//!
//! struct Server {
//!     count: u64,
//! }
//!
//! impl Node for Server {
//! #   type Message = NoMessage;
//! #   type Record = ();
//! #   type Spec = Counter;
//! #
//!     fn start(_: &mut Io<Self>, _: Vec<()>) -> Self {
//!         Self { count: load().unwrap() }
//!     }
//!
//!     fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
//!         let Input::Request(id, request) = input else { return };
//!         if request == CounterRequest::Increment {
//!             self.count += 1;
//!             save(self.count).unwrap();
//!         }
//!         io.reply(id, self.count);
//!     }
//! }
//!
//! Sim::<Server>::new().seeds(10).check();
//! ```
//!
//! # Limits
//!
//! An operation beyond one of these fails, with an error that names it.
//!
//! | Quantity | Limit |
//! | --- | --- |
//! | Length of a file | 256 MiB |
//! | Data in all files, in pages of 4 KiB. What was never written does not count | 512 MiB |
//! | Files and directories | 4,096 |
//! | Depth of a path | 32 |
//! | Length of a name, which must be UTF-8 | 255 bytes |

mod directory;
mod file;
mod metadata;
pub mod path;

pub use self::{
    directory::{
        DirEntry, ReadDir, canonicalize, create_dir, create_dir_all, exists, hard_link, metadata,
        read_dir, remove_dir, remove_dir_all, remove_file, rename,
    },
    file::{File, OpenOptions, copy, read, read_to_string, write},
    metadata::{FileType, Metadata},
};
