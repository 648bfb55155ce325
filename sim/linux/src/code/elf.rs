//! The segments of an ELF file.

use std::ops::Range;

use object::{
    LittleEndian,
    elf::{PF_W, PF_X, PT_GNU_RELRO, PT_LOAD, ProgramHeader64},
    read::elf::{ElfFile64, ProgramHeader as _},
};
use zerocopy::{FromBytes, Immutable, IntoBytes, little_endian::U64};

pub(super) type Elf<'a> = ElfFile64<'a, LittleEndian>;
pub(super) type ProgramHeader = ProgramHeader64<LittleEndian>;

/// An executable segment. Most files have one, and those that BOLT has optimized have two. Its ranges do not overflow.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct CodeSegment {
    address: U64,
    position: U64,
    length: U64,
}

impl CodeSegment {
    /// Lists those that lie within their file.
    pub(super) fn all(elf: &Elf<'_>) -> Vec<Self> {
        let executable = loaded(elf).filter(|segment| segment.p_flags(LittleEndian).contains(PF_X));
        let intact = executable.filter_map(|segment| {
            let address = segment.p_vaddr(LittleEndian);
            let (position, length) = segment.file_range(LittleEndian);
            address.checked_add(length)?;
            position.checked_add(length).filter(|end| *end <= elf.data().len() as u64)?;
            Some(Self { address: address.into(), position: position.into(), length: length.into() })
        });
        intact.collect()
    }

    pub(super) fn addresses(self) -> Range<u64> {
        self.address.get()..self.address.get() + self.length.get()
    }

    /// Returns its address, minus its position in the file.
    pub(crate) fn displacement(self) -> u64 {
        self.address.get().wrapping_sub(self.position.get())
    }

    /// Returns its place in the file.
    pub(crate) fn positions(self) -> Range<u64> {
        self.position.get()..self.position.get() + self.length.get()
    }
}

/// Returns the position in the file of some code, if one segment has all of it.
pub(super) fn positions(segments: &[CodeSegment], addresses: &Range<u64>) -> Option<Range<usize>> {
    let segment = segments.iter().find(|segment| {
        segment.addresses().contains(&addresses.start) && addresses.end <= segment.addresses().end
    })?;
    let position = |address: u64| address.wrapping_sub(segment.displacement()) as usize;
    Some(position(addresses.start)..position(addresses.end))
}

/// Like [`positions`], for one byte.
pub(super) fn position(segments: &[CodeSegment], address: u64) -> Option<u64> {
    Some(positions(segments, &(address..address))?.start as u64)
}

fn loaded<'a>(elf: &Elf<'a>) -> impl Iterator<Item = &'a ProgramHeader> {
    elf.elf_program_headers().iter().filter(|segment| segment.p_type(LittleEndian) == PT_LOAD)
}

/// Returns the least address of the data that may change while the program runs.
pub(super) fn first_variable(elf: &Elf<'_>) -> Option<u64> {
    // The part that the loader makes read-only comes first.
    let mut segments = elf.elf_program_headers().iter();
    if let Some(constant) = segments.find(|segment| segment.p_type(LittleEndian) == PT_GNU_RELRO) {
        return constant.p_vaddr(LittleEndian).checked_add(constant.p_memsz(LittleEndian));
    }
    let writable = loaded(elf).find(|segment| segment.p_flags(LittleEndian).contains(PF_W))?;
    Some(writable.p_vaddr(LittleEndian))
}
