//! The structures of ELF core files.

use libc::c_int;
use zerocopy::{FromBytes, Immutable, IntoBytes};

use super::{machine::Id, signal::SignalSet, time::Timeval};

/// The kinds of note that `libc` lacks.
pub(crate) const NT_SIGINFO: c_int = c_int::from_be_bytes(*b"SIGI");
pub(crate) const NT_FILE: c_int = c_int::from_be_bytes(*b"FILE");

/// An `Elf64_Ehdr`.
#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct ElfHeader {
    pub(crate) identity: [u8; 16],
    pub(crate) kind: u16,
    pub(crate) machine: u16,
    pub(crate) version: u32,
    pub(crate) entry: u64,
    pub(crate) segments_offset: u64,
    pub(crate) sections_offset: u64,
    pub(crate) flags: u32,
    pub(crate) header_bytes: u16,
    pub(crate) segment_header_bytes: u16,
    pub(crate) segment_count: u16,
    pub(crate) _sections: [u16; 3],
}

/// An `Elf64_Phdr`.
#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct SegmentHeader {
    pub(crate) kind: u32,
    pub(crate) access: u32,
    pub(crate) offset: u64,
    pub(crate) address: u64,
    pub(crate) physical_address: u64,
    pub(crate) file_bytes: u64,
    pub(crate) memory_bytes: u64,
    pub(crate) alignment: u64,
}

/// An `Elf64_Nhdr`, with the name of its owner.
#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct NoteHeader {
    pub(crate) owner_bytes: u32,
    pub(crate) content_bytes: u32,
    pub(crate) kind: c_int,
    pub(crate) owner: [u8; 8],
}

/// The ids of a thread or a process.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct TaskIds {
    pub(crate) own: Id,
    pub(crate) parent: Id,
    pub(crate) group: Id,
    pub(crate) session: Id,
}

/// An `elf_prstatus`.
#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct ThreadNote {
    pub(crate) signal: c_int,
    pub(crate) signal_code: c_int,
    pub(crate) signal_error: c_int,
    pub(crate) current_signal: i16,
    pub(crate) _padding: u16,
    pub(crate) pending: SignalSet,
    pub(crate) blocked: SignalSet,
    pub(crate) ids: TaskIds,
    pub(crate) cpu_times: [Timeval; 4],
    pub(crate) registers: [u64; 27],
    pub(crate) has_float_registers: c_int,
    pub(crate) _reserved: u32,
}

/// An `elf_prpsinfo`.
#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct ProcessNote {
    pub(crate) _state: [u64; 2],
    pub(crate) user: u32,
    pub(crate) group: u32,
    pub(crate) ids: TaskIds,
    pub(crate) name: [u8; 16],
    pub(crate) command_line: [u8; 79],
    pub(crate) _terminator: u8,
}
