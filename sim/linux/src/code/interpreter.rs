//! The dynamic loader that an executable names, and the change that makes the real kernel load another.
//!
//! The kernel finds the name by the position of `PT_INTERP` in the file, and the loader by its address. So a copy whose
//! position leads to another name runs under another loader, and looks the same to its own code.

use std::mem::offset_of;

use object::{
    LittleEndian,
    elf::{EM_X86_64, FileHeader64, PT_INTERP},
    pod,
};

use super::elf::ProgramHeader;

type Header = FileHeader64<LittleEndian>;

const MAGIC: &[u8] = b"\x7fELF\x02\x01";
const MAX_PATH_BYTES: u64 = 4_096;

pub(crate) struct Interpreter {
    pub(crate) path: Vec<u8>,
    /// The position of its program header in the file.
    position: u64,
}

/// The file is not a program for x86-64, or is damaged.
pub(crate) struct NotExecutable;

impl Interpreter {
    /// Finds the loader of a program, unless that is static. `read` returns up to a number of bytes from a position.
    pub(crate) fn of(read: impl Fn(u64, usize) -> Vec<u8>) -> Result<Option<Self>, NotExecutable> {
        let bytes = read(0, size_of::<Header>());
        let (header, _) = pod::from_bytes::<Header>(&bytes).or(Err(NotExecutable))?;
        if !bytes.starts_with(MAGIC) || header.e_machine.get(LittleEndian) != EM_X86_64 {
            return Err(NotExecutable);
        }

        let table = header.e_phoff.get(LittleEndian);
        let count = header.e_phnum.get(LittleEndian).into();
        let bytes = read(table, count * size_of::<ProgramHeader>());
        let (segments, _) =
            pod::slice_from_bytes::<ProgramHeader>(&bytes, count).or(Err(NotExecutable))?;
        let Some(index) = segments.iter().position(|it| it.p_type.get(LittleEndian) == PT_INTERP)
        else {
            return Ok(None);
        };

        let segment = &segments[index];
        let length = segment.p_filesz.get(LittleEndian).min(MAX_PATH_BYTES);
        let mut path = read(segment.p_offset.get(LittleEndian), length as usize);
        path.truncate(path.iter().position(|byte| *byte == 0).ok_or(NotExecutable)?);
        Ok(Some(Self { path, position: table + (index * size_of::<ProgramHeader>()) as u64 }))
    }

    /// Returns the writes that give a file of some length another loader. Its name goes beyond the last page that is mapped.
    pub(crate) fn redirect(&self, length: u64, loader: &str) -> Vec<(u64, Vec<u8>)> {
        let at = length.next_multiple_of(MAX_PATH_BYTES);
        let name = [loader.as_bytes(), b"\0"].concat();
        let field =
            |offset: usize, value: u64| (self.position + offset as u64, value.to_le_bytes().into());

        vec![
            field(offset_of!(ProgramHeader, p_offset), at),
            field(offset_of!(ProgramHeader, p_filesz), name.len() as u64),
            (at, name),
        ]
    }
}
