//! The table through which CPython reaches the code of each bytecode.
//!
//! No symbol names it. But the function that evaluates bytecodes is exported, and it is the table's only user.

use std::{collections::BTreeSet, ops::Range};

use harness::low_level::sort;
use iced_x86::{Decoder, DecoderOptions, Instruction, Mnemonic, OpKind, Register};
use object::{
    LittleEndian, ReadRef,
    elf::{FileHeader64, SHT_DYNSYM},
    read::elf::{FileHeader as _, SectionHeader as _, Sym as _},
};

const FUNCTION: &[u8] = b"_PyEval_EvalFrameDefault\0";
/// The function has about 60 KiB, or 400 KiB without optimization.
const MAX_FUNCTION_BYTES: u64 = 4 << 20;
/// Each version has over 100 bytecodes, and a compiler may move some of their code out of the function. No other table comes close.
const MIN_TARGETS: usize = 64;

/// The function that evaluates bytecodes. Its addresses are those of the file.
pub(crate) struct EvalLoop {
    addresses: Range<u64>,
    /// Its address, minus its position in the file.
    pub(crate) displacement: u64,
    /// The addresses that it may use as that of a table.
    pub(crate) tables: BTreeSet<u64>,
}

impl EvalLoop {
    /// Finds it in a file, of which only the dynamic symbols are read unless it is CPython.
    pub(crate) fn of<'a>(file: impl ReadRef<'a>) -> Option<Self> {
        let header = FileHeader64::<LittleEndian>::parse(file).ok()?;
        let sections = header.sections(LittleEndian, file).ok()?;
        let symbols = sections.symbols(LittleEndian, file, SHT_DYNSYM).ok()?;

        // One read of all names is much faster than a read of each.
        let names =
            sections.section(symbols.string_section()).ok()?.data(LittleEndian, file).ok()?;
        let (index, symbol) = symbols.enumerate().find(|(_, symbol)| {
            let name = names.get(symbol.st_name(LittleEndian) as usize..);
            name.is_some_and(|name| name.starts_with(FUNCTION))
        })?;

        let section =
            sections.section(symbols.symbol_section(LittleEndian, symbol, index).ok()??).ok()?;
        let displacement =
            section.sh_addr(LittleEndian).wrapping_sub(section.sh_offset(LittleEndian));
        let start = symbol.st_value(LittleEndian);
        let length = symbol.st_size(LittleEndian).min(MAX_FUNCTION_BYTES);
        let code = file.read_bytes_at(start.wrapping_sub(displacement), length).ok()?;

        let decoder = Decoder::with_ip(64, code, start, DecoderOptions::NONE);
        let tables = decoder.into_iter().filter_map(|instruction| table_of(&instruction)).collect();
        Some(Self { addresses: start..start.checked_add(length)?, displacement, tables })
    }

    /// Returns whether these entries are those of the dispatch table, in a process that has the file's offset zero at `bias`.
    pub(crate) fn is_dispatched_by(&self, entries: &[u64], bias: u64) -> bool {
        let targets = entries.iter().map(|entry| entry.wrapping_sub(bias));
        let own = sort::set(targets.filter(|target| self.addresses.contains(target)));
        own.len() >= MIN_TARGETS
    }
}

/// Code that may be loaded anywhere computes the address of a table. Other code indexes it directly.
fn table_of(instruction: &Instruction) -> Option<u64> {
    let is_computed =
        instruction.mnemonic() == Mnemonic::Lea && instruction.memory_base() == Register::RIP;
    let is_indexed = instruction.op_kinds().any(|kind| kind == OpKind::Memory)
        && instruction.memory_base() == Register::None
        && instruction.memory_index_scale() == 8;
    (is_computed || is_indexed).then(|| instruction.memory_displacement64())
}
