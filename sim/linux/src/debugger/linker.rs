//! The libraries of a process and their thread-local storage, from the tables that its dynamic linker keeps for debuggers.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use libc::{AT_BASE, AT_ENTRY, AT_PHDR, AT_PHNUM, PT_DYNAMIC, PT_PHDR, PT_TLS};
use object::{
    LittleEndian,
    elf::{DT_DEBUG, FileHeader64, ProgramHeader64},
    pod,
};
use quick_xml::escape::escape;

use crate::platform::playback::{CodeOrigin, Player};

/// The limits on the lists in a process's memory, which a bug may have damaged.
const MAX_OBJECTS: usize = 4_096;
const MAX_ENTRIES: usize = 256;
const MAX_PATH_BYTES: usize = 4_096;
const WORD: u64 = 8;

/// A program header.
struct LoadedHeader {
    kind: u32,
    address: u64,
    bytes: u64,
    alignment: u64,
}

/// An entry of the linker's list, a `link_map`. The first is the program's.
struct Object {
    entry: u64,
    bias: u64,
    name: String,
    dynamic_section: u64,
}

fn auxiliary_value(player: &Player, key: u64) -> Option<u64> {
    player.auxiliary_vector().into_iter().find(|[own, _]| *own == key).map(|[_, value]| value)
}

fn segments_at(player: &Player, address: u64, count: usize) -> Vec<LoadedHeader> {
    let size = size_of::<ProgramHeader64<LittleEndian>>();
    let bytes = player.read_raw(address, count.min(MAX_ENTRIES) * size);
    let headers = pod::slice_from_all_bytes::<ProgramHeader64<LittleEndian>>(&bytes);
    let segment = |header: &ProgramHeader64<LittleEndian>| LoadedHeader {
        kind: header.p_type.get(LittleEndian).0,
        address: header.p_vaddr.get(LittleEndian),
        bytes: header.p_memsz.get(LittleEndian),
        alignment: header.p_align.get(LittleEndian).max(1),
    };
    headers.unwrap_or_default().iter().map(segment).collect()
}

fn program_segments(player: &Player) -> Vec<LoadedHeader> {
    let table = auxiliary_value(player, AT_PHDR).zip(auxiliary_value(player, AT_PHNUM));
    table.map(|(address, count)| segments_at(player, address, count as usize)).unwrap_or_default()
}

fn library_segments(player: &Player, library: &Object) -> Option<Vec<LoadedHeader>> {
    let bytes = player.read_raw(library.bias, size_of::<FileHeader64<LittleEndian>>());
    let (header, _) = pod::from_bytes::<FileHeader64<LittleEndian>>(&bytes).ok()?;
    let address = library.bias.checked_add(header.e_phoff.get(LittleEndian))?;
    Some(segments_at(player, address, header.e_phnum.get(LittleEndian).into()))
}

fn find(segments: &[LoadedHeader], kind: u32) -> Option<&LoadedHeader> {
    segments.iter().find(|segment| segment.kind == kind)
}

/// Returns the address of the first entry of the list. The program's dynamic section points to an `r_debug`, whose second word has it.
fn first_entry(player: &Player) -> Option<u64> {
    let segments = program_segments(player);
    let bias = auxiliary_value(player, AT_PHDR)?.wrapping_sub(find(&segments, PT_PHDR)?.address);
    let section = bias.wrapping_add(find(&segments, PT_DYNAMIC)?.address);

    let mut tags = (0..MAX_ENTRIES as u64).map(|index| section.wrapping_add(index * 2 * WORD));
    let tag = tags.find(|tag| player.read_word(*tag) == Some(DT_DEBUG.0 as u64))?;
    player.read_word(player.read_word(tag + WORD)?.checked_add(WORD)?)
}

fn objects(player: &Player) -> Vec<Object> {
    let mut objects = Vec::new();
    let mut next = first_entry(player);
    while let Some(entry) = next.filter(|_| objects.len() < MAX_OBJECTS) {
        let field = |index: u64| player.read_word(entry.checked_add(index * WORD)?);
        let [Some(bias), Some(name), Some(dynamic_section)] = [0, 1, 2].map(field) else { break };

        let path = player.read_raw(name, MAX_PATH_BYTES);
        let name = path.split(|byte| *byte == 0).next().unwrap_or_default();
        objects.push(Object {
            entry,
            bias,
            name: String::from_utf8_lossy(name).into(),
            dynamic_section,
        });
        next = field(3);
    }
    objects
}

/// Returns the entry point of the program, if its linker has yet to begin. gdb could not find the right linker then.
pub(super) fn awaited_entry_point(player: &Player) -> Option<u64> {
    let has_linker = auxiliary_value(player, AT_BASE).is_some_and(|base| base != 0);
    auxiliary_value(player, AT_ENTRY).filter(|_| has_linker && objects(player).is_empty())
}

/// Returns a path of the host that has the contents of a file, and the name under which the program knows it. gdb recognizes some libraries
/// by that. A link or a copy goes into a new subdirectory.
fn path_for_debugger(origin: &CodeOrigin, name: &str, subdirectory: &Path) -> Option<PathBuf> {
    let name = Path::new(name).file_name()?;
    let path = subdirectory.join(name);
    match origin {
        CodeOrigin::Host(real) if real.file_prefix() == path.file_prefix() => {
            return Some(real.clone());
        }
        _ if path.exists() => {}
        CodeOrigin::Host(real) => {
            fs::create_dir_all(subdirectory).and_then(|()| symlink(real, &path)).ok()?
        }
        CodeOrigin::Memory(real) => {
            fs::create_dir_all(subdirectory).and_then(|()| fs::copy(real, &path)).ok()?;
        }
    }
    Some(path)
}

/// Returns the path of the program for a debugger. Links and copies go into a directory.
pub(super) fn executable(player: &Player, name: &str, directory: &Path) -> Option<PathBuf> {
    path_for_debugger(&player.executable(), name, directory)
}

/// Returns the libraries in the XML of gdb's remote protocol. Links and copies go into a directory.
pub(super) fn library_list(player: &Player, directory: &Path) -> String {
    let objects = objects(player);
    let Some((program, libraries)) = objects.split_first() else {
        return r#"<library-list-svr4 version="1.0"/>"#.into();
    };

    let files = player.code_files();
    let mut list = format!(r#"<library-list-svr4 version="1.0" main-lm="{:#x}">"#, program.entry);
    for Object { entry, bias, name, dynamic_section } in libraries {
        let is_own = |start: &u64| (*bias..*dynamic_section).contains(start);
        let file = files.iter().find(|(addresses, _)| is_own(&addresses.start));
        let subdirectory = directory.join(format!("{bias:x}"));
        if let Some(path) =
            file.and_then(|(_, origin)| path_for_debugger(origin, name, &subdirectory))
        {
            let name = escape(path.to_string_lossy());
            list += &format!(
                r#"<library name="{name}" lm="{entry:#x}" l_addr="{bias:#x}" l_ld="{dynamic_section:#x}" lmid="0x0"/>"#
            );
        }
    }
    list + "</library-list-svr4>"
}

/// Returns the address of a thread's storage for the object with this entry, if the thread has allocated it.
pub(super) fn thread_storage(player: &Player, thread_pointer: u64, entry: u64) -> Option<u64> {
    let objects = objects(player);
    let own_segments = program_segments(player);
    let own_storage = find(&own_segments, PT_TLS);

    // The program's ends at the thread pointer.
    let Some(index) =
        objects.iter().position(|object| object.entry == entry).filter(|index| *index > 0)
    else {
        let LoadedHeader { address, bytes, alignment, .. } = *own_storage?;
        let padding = address.wrapping_add(bytes).wrapping_neg() % alignment;
        return thread_pointer.checked_sub(bytes)?.checked_sub(padding);
    };

    // The objects that have storage are numbered in the order of the list, from 1. That is their index in the thread's vector.
    let has_storage = |library: &&Object| {
        library_segments(player, library).is_some_and(|segments| find(&segments, PT_TLS).is_some())
    };
    let number = objects[1..=index].iter().filter(has_storage).count() as u64
        + u64::from(own_storage.is_some());

    // A slot of glibc has two words, and one of musl has one.
    let has_glibc = objects.iter().any(|object| object.name.ends_with("libc.so.6"));
    let slot_bytes = if has_glibc { 2 * WORD } else { WORD };
    let vector = player.read_word(thread_pointer.checked_add(WORD)?)?;
    let storage = player.read_word(vector.checked_add(number * slot_bytes)?)?;
    Some(storage).filter(|address| ![0, u64::MAX].contains(address))
}
