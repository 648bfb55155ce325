//! Core files of stopped processes, in the format of Linux.
//!
//! The real kernel writes one only as a process ends, where the host's settings say, and with the host's ids.
//!
//! A core file has all threads, but not the upper halves of the AVX registers.

mod elf;
mod mappings;
mod notes;
mod writer;

pub(crate) use self::notes::{CoreProcess, CoreThread, FatalSignal};
pub(super) use self::{mappings::is_host_file, writer::write_core};
