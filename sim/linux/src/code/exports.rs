//! The functions that a file exports.

use object::{
    LittleEndian, ReadRef,
    elf::{FileHeader64, SHT_DYNSYM},
    read::elf::{FileHeader as _, SectionHeader as _, Sym as _},
};

/// Returns the positions of some functions in a file, if it defines them all. Only its dynamic symbols are read.
pub(crate) fn exported_functions<'a, const N: usize>(
    file: impl ReadRef<'a>,
    wanted: [&str; N],
) -> Option<[u64; N]> {
    let header = FileHeader64::<LittleEndian>::parse(file).ok()?;
    let sections = header.sections(LittleEndian, file).ok()?;
    let symbols = sections.symbols(LittleEndian, file, SHT_DYNSYM).ok()?;

    // One read of all names is much faster than a read of each.
    let names = sections.section(symbols.string_section()).ok()?.data(LittleEndian, file).ok()?;
    let position = |wanted: &str| {
        let (index, symbol) = symbols.enumerate().find(|(_, symbol)| {
            let name = names.get(symbol.st_name(LittleEndian) as usize..).unwrap_or_default();
            name.strip_prefix(wanted.as_bytes()).is_some_and(|rest| rest.first() == Some(&0))
        })?;

        let section =
            sections.section(symbols.symbol_section(LittleEndian, symbol, index).ok()??).ok()?;
        let within = symbol.st_value(LittleEndian).checked_sub(section.sh_addr(LittleEndian))?;
        section.sh_offset(LittleEndian).checked_add(within)
    };

    let positions: Option<Vec<_>> = wanted.into_iter().map(position).collect();
    positions?.try_into().ok()
}
