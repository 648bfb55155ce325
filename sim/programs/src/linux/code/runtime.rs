//! The recognition of a language's runtime, whose code gets fewer stalls and whose frames a report skips.

use std::ops::Range;

use gimli::{Dwarf, EndianSlice, LittleEndian};
use object::{CompressionFormat, Object as _, ObjectSection as _};

use super::elf::Elf;

const LIBRARIES: [&str; 10] = [
    "ld-linux",
    "ld-musl",
    "libc.so",
    "libc++",
    "libdl.so",
    "libgcc_s.so",
    "libm.so",
    "libpthread.so",
    "libstd-",
    "libstdc++.so",
];

const GO_PACKAGES: [&str; 10] =
    ["runtime", "internal", "sync", "syscall", "os", "time", "reflect", "fmt", "testing", "type"];

/// The namespaces of Rust and C++.
const NAMESPACES: [&str; 6] = ["std::", "core::", "alloc::", "test::", "__gnu_cxx::", "__rustc::"];
const SOURCE_DIRECTORIES: [&str; 5] =
    ["/rustc/", "/rust/deps/", "/rustlib/src/", "/include/c++/", "/usr/include/"];

/// The directories into which cargo and Go put the sources of other packages.
const DEPENDENCY_DIRECTORIES: [&str; 4] =
    ["/registry/src/", "/git/checkouts/", "/pkg/mod/", "/vendor/"];

pub(super) fn is_dependency(file: &str) -> bool {
    DEPENDENCY_DIRECTORIES.iter().any(|directory| file.contains(directory))
}

pub(crate) fn is_runtime_library(name: &str) -> bool {
    LIBRARIES.iter().any(|library| name.starts_with(library))
}

/// Returns the addresses of the units of a standard library that is linked into a file, in ascending order, if DWARF shows them.
pub(super) fn standard_library(elf: &Elf<'_>) -> gimli::Result<Vec<(Range<u64>, ())>> {
    // Decompressing would take longer than all the rest of an analysis.
    let dwarf = Dwarf::load(|id| {
        let section =
            elf.section_by_name(id.name()).and_then(|section| section.compressed_data().ok());
        let plain = section.filter(|section| section.format == CompressionFormat::None);
        gimli::Result::Ok(EndianSlice::new(
            plain.map_or(&[][..], |section| section.data),
            LittleEndian,
        ))
    })?;

    let mut library = Vec::new();
    let mut headers = dwarf.units();
    while let Some(header) = headers.next()? {
        let unit = dwarf.unit(header)?;
        let paths = [unit.comp_dir, unit.name].into_iter().flatten();
        if paths.map(|path| path.to_string_lossy()).any(|path| is_native_runtime(None, Some(&path)))
        {
            let mut ranges = dwarf.unit_ranges(&unit)?;
            while let Some(range) = ranges.next()? {
                library.push((range.begin..range.end, ()));
            }
        }
    }

    library.sort_by_key(|(addresses, ())| addresses.start);
    Ok(library)
}

/// A function without a package is one of the runtime's in assembly.
pub(super) fn is_go_runtime(function: &str) -> bool {
    function.split_once(['.', '/', ':']).is_none_or(|(package, _)| GO_PACKAGES.contains(&package))
}

/// The file decides if it is known, because a user's type can implement a trait of the runtime.
pub(super) fn is_native_runtime(function: Option<&str>, file: Option<&str>) -> bool {
    if let Some(file) = file {
        return SOURCE_DIRECTORIES.iter().any(|directory| file.contains(directory));
    }
    let name = function.unwrap_or_default().trim_start_matches('<');
    name == "_start" || NAMESPACES.iter().any(|namespace| name.starts_with(namespace))
}
