//! The symbols through which a debugger finds the state of CPython.

use object::{
    LittleEndian, ReadRef,
    elf::{FileHeader64, SHT_DYNSYM, SHT_SYMTAB},
    read::elf::{FileHeader as _, SectionHeader as _, Sym as _},
};

/// The evidence of a file's version.
#[derive(Clone, Copy)]
pub(crate) enum PythonVersion {
    /// The minor version, from a function that it has added to the API.
    Minor(u8),
    /// The address of `Py_Version`, which 3.11 has added.
    At(u64),
}

/// A file that has CPython 3.9 or later. Its addresses are those of the file.
#[derive(Clone, Copy)]
pub(crate) struct PythonExports {
    /// The address of `_PyRuntime`.
    pub(crate) runtime: u64,
    pub(crate) version: PythonVersion,
    /// The address of one function, by which the mapping of its code is recognized.
    pub(crate) function: u64,
    /// That address, minus its position in the file.
    pub(crate) displacement: u64,
}

impl PythonExports {
    /// Reads the dynamic symbols, which stripping leaves. A static executable has only the others.
    pub(crate) fn of<'a>(file: impl ReadRef<'a>) -> Option<Self> {
        let header = FileHeader64::<LittleEndian>::parse(file).ok()?;
        let sections = header.sections(LittleEndian, file).ok()?;

        // The table of a static executable that may be loaded anywhere has the null symbol alone.
        let mut symbols = sections.symbols(LittleEndian, file, SHT_DYNSYM).ok()?;
        if symbols.len() <= 1 {
            symbols = sections.symbols(LittleEndian, file, SHT_SYMTAB).ok()?;
        }

        // One read of all names is much faster than a read of each.
        let names =
            sections.section(symbols.string_section()).ok()?.data(LittleEndian, file).ok()?;
        let find = |wanted: &[u8]| {
            symbols.enumerate().find(|(_, symbol)| {
                let name = names.get(symbol.st_name(LittleEndian) as usize..).unwrap_or_default();
                name.starts_with(wanted) && !symbol.is_undefined(LittleEndian)
            })
        };
        let address = |wanted| find(wanted).map(|(_, symbol)| symbol.st_value(LittleEndian));

        // This function is new in 3.9, and `PyIter_Send` in 3.10.
        let (index, function) = find(b"PyCMethod_New\0")?;
        let version = match address(b"Py_Version\0") {
            Some(address) => PythonVersion::At(address),
            None if find(b"PyIter_Send\0").is_some() => PythonVersion::Minor(10),
            None => PythonVersion::Minor(9),
        };

        let section =
            sections.section(symbols.symbol_section(LittleEndian, function, index).ok()??).ok()?;
        Some(Self {
            runtime: address(b"_PyRuntime\0")?,
            version,
            function: function.st_value(LittleEndian),
            displacement: section
                .sh_addr(LittleEndian)
                .wrapping_sub(section.sh_offset(LittleEndian)),
        })
    }
}
