//! The segments of an ELF file.

use object::{
    LittleEndian,
    elf::{PF_W, PF_X, PT_GNU_RELRO, PT_LOAD, ProgramHeader64},
    read::elf::{ElfFile64, ProgramHeader as _},
};

pub(super) type Elf<'a> = ElfFile64<'a, LittleEndian>;
type Segment = ProgramHeader64<LittleEndian>;

fn loaded<'a>(elf: &Elf<'a>) -> impl Iterator<Item = &'a Segment> {
    elf.elf_program_headers().iter().filter(|segment| segment.p_type(LittleEndian) == PT_LOAD)
}

/// Returns the largest executable segment.
pub(super) fn text_segment<'a>(elf: &Elf<'a>) -> Option<&'a Segment> {
    let executable = loaded(elf).filter(|segment| segment.p_flags(LittleEndian).contains(PF_X));
    executable.max_by_key(|segment| segment.p_filesz(LittleEndian))
}

/// Returns the address of a segment, minus its position in the file.
pub(super) fn displacement(segment: &Segment) -> u64 {
    segment.p_vaddr(LittleEndian).wrapping_sub(segment.p_offset(LittleEndian))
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
