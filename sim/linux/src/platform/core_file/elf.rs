//! The layout of a core file: its headers, its notes, and then a segment for each mapping.

use std::{fs::File, io, os::unix::fs::FileExt as _};

use libc::{EM_X86_64, ET_CORE, EV_CURRENT, PT_LOAD, PT_NOTE};
use zerocopy::{FromZeros as _, IntoBytes as _};

use super::{mappings::CoreMapping, notes::NOTE_ALIGNMENT};
use crate::{
    abi::{ElfHeader, PAGE_BYTES, SegmentHeader, padded},
    platform::ptrace::RealThread,
};

/// The maximum memory in a core, with its holes. It allows as much shared memory as private.
const MAX_BYTES: u64 = 8 << 30;
/// The header counts segments in 16 bits, and reserves the highest count. The notes take one.
const MAX_MAPPINGS: usize = u16::MAX as usize - 2;
/// The magic number, 64 bits, little-endian, version 1.
const IDENTITY: &[u8] = b"\x7fELF\x02\x01\x01";

pub(super) fn check_size(mappings: &[CoreMapping]) -> Result<(), String> {
    let bytes: u64 = mappings.iter().map(|mapping| mapping.saved_bytes).sum();
    if bytes <= MAX_BYTES && mappings.len() <= MAX_MAPPINGS {
        return Ok(());
    }

    Err(format!(
        "it has {} MiB in {} mappings, and a core holds at most {} MiB in {MAX_MAPPINGS}; configure less memory",
        bytes.div_ceil(1 << 20),
        mappings.len(),
        MAX_BYTES >> 20
    ))
}

pub(super) fn write_elf(
    core: &File,
    process: RealThread,
    notes: &[u8],
    mappings: &[CoreMapping],
) -> io::Result<()> {
    let segment_count = 1 + mappings.len();
    let header = ElfHeader {
        identity: padded(IDENTITY),
        kind: ET_CORE,
        machine: EM_X86_64,
        version: EV_CURRENT,
        segments_offset: size_of::<ElfHeader>() as u64,
        header_bytes: size_of::<ElfHeader>() as u16,
        segment_header_bytes: size_of::<SegmentHeader>() as u16,
        segment_count: segment_count as u16,
        ..ElfHeader::new_zeroed()
    };

    let notes_offset = size_of::<ElfHeader>() + segment_count * size_of::<SegmentHeader>();
    let mut segments = vec![SegmentHeader {
        kind: PT_NOTE,
        offset: notes_offset as u64,
        file_bytes: notes.len() as u64,
        alignment: NOTE_ALIGNMENT as u64,
        ..SegmentHeader::new_zeroed()
    }];

    let mut offset = ((notes_offset + notes.len()) as u64).next_multiple_of(PAGE_BYTES);
    for mapping in mappings {
        mapping.save(process, core, offset)?;
        segments.push(SegmentHeader {
            kind: PT_LOAD,
            access: mapping.access,
            offset,
            address: mapping.start,
            physical_address: 0,
            file_bytes: mapping.saved_bytes,
            memory_bytes: mapping.length,
            alignment: PAGE_BYTES,
        });
        offset += mapping.saved_bytes;
    }

    core.write_all_at(&[header.as_bytes(), segments.as_bytes(), notes].concat(), 0)?;
    core.set_len(offset)
}
