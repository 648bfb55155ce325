//! Go's table of functions and lines, which its runtime needs and a stripped executable keeps.
//!
//! The layout is that of `pcHeader` and `_func` in Go's package `runtime`, in each of its versions.

use std::ops::Range;

use object::{Object as _, ObjectSection as _, ObjectSymbol as _};

use super::{elf::Elf, functions::containing};

const MAGIC_1_2: u64 = 0xffff_fffb;
const MAGIC_1_16: u64 = 0xffff_fffa;
pub(super) const MAGIC_1_18: u64 = 0xffff_fff0;
pub(super) const MAGIC_1_20: u64 = 0xffff_fff1;

/// The fields of a function's record that follow its address, by their offsets.
const NAME: usize = 0;
const FILE_RUNS: usize = 16;
const LINE_RUNS: usize = 20;
const UNIT: usize = 28;

pub(super) struct GoTable {
    address: u64,
    bytes: Vec<u8>,
    layout: TableLayout,
    /// The addresses of each function in ascending order, and the offset of the fields of its record.
    pub(super) functions: Vec<(Range<u64>, usize)>,
}

/// The offsets of a table's parts. The oldest version has one unit, and counts most offsets from the start of the table.
#[derive(Default)]
struct TableLayout {
    magic: u64,
    /// The address to which those of functions are relative, and their size in bytes.
    base: u64,
    width: usize,
    names: usize,
    units: usize,
    files: usize,
    runs: usize,
    index: usize,
    records: usize,
}

impl TableLayout {
    fn read(bytes: &[u8], elf: &Elf<'_>) -> Option<Self> {
        let word = |index: usize| number(bytes, 8 + 8 * index, 8);
        let magic = number(bytes, 0, 4)?;

        let (base, width, first_part) = match magic {
            MAGIC_1_2 => {
                let index = 16;
                let units = number(bytes, index + 16 * word(0)? as u32 as usize + 8, 4)? as usize;
                return Some(Self { magic, width: 8, units, index, ..Self::default() });
            }
            MAGIC_1_16 => (0, 8, 2),
            // The newest versions leave out the start of Go's code.
            MAGIC_1_18 | MAGIC_1_20 => {
                let symbol = || Some(elf.symbol_by_name("runtime.text")?.address());
                let section = || Some(elf.section_by_name(".text")?.address());
                (word(2).filter(|start| *start != 0).or_else(symbol).or_else(section)?, 4, 3)
            }
            _ => return None,
        };

        let part = |index: usize| Some(word(first_part + index)? as u32 as usize);
        let index = part(4)?;
        Some(Self {
            magic,
            base,
            width,
            names: part(0)?,
            units: part(1)?,
            files: part(2)?,
            runs: part(3)?,
            index,
            records: index,
        })
    }
}

pub(super) fn number(bytes: &[u8], offset: usize, width: usize) -> Option<u64> {
    let field = bytes.get(offset..)?.get(..width)?;
    Some(field.iter().rev().fold(0, |value, byte| value << 8 | u64::from(*byte)))
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let length = bytes.iter().take(5).position(|byte| byte & 0x80 == 0)? + 1;
    let digits = bytes.split_off(..length)?;
    Some(digits.iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)))
}

impl GoTable {
    pub(super) fn read(elf: &Elf<'_>) -> Option<Self> {
        let is_table = |name: &str| name.ends_with(".gopclntab");
        let section = elf.sections().find(|section| section.name().is_ok_and(is_table))?;
        let bytes = section.data().ok()?;
        let layout = TableLayout::read(bytes, elf)?;
        let TableLayout { base, width, index, records, .. } = layout;

        // The index has an address and the offset of a record for each function, and then the end of the last.
        let cell = |position: usize| number(bytes, index + width * position, width);
        let mut functions = Vec::new();
        for function in 0..number(bytes, 8, 8)? as usize {
            let start = base.checked_add(cell(2 * function)?)?;
            let end = base.checked_add(cell(2 * function + 2)?)?;
            functions.push((start..end, records + cell(2 * function + 1)? as u32 as usize + width));
        }
        Some(Self { address: section.address(), bytes: bytes.to_vec(), layout, functions })
    }

    /// Returns whether its functions keep their goroutine in r14.
    pub(super) fn has_goroutine_register(&self) -> bool {
        matches!(self.layout.magic, MAGIC_1_18 | MAGIC_1_20)
    }

    pub(super) fn magic(&self) -> u64 {
        self.layout.magic
    }

    pub(super) fn addresses_of_header_and_names(&self) -> [u64; 2] {
        [self.address, self.address.wrapping_add(self.layout.names as u64)]
    }

    pub(super) fn byte(&self, offset: usize) -> Option<u64> {
        number(&self.bytes, offset, 1)
    }

    pub(super) fn field(&self, offset: usize) -> Option<usize> {
        number(&self.bytes, offset, 4).map(|value| value as usize)
    }

    fn string(&self, offset: usize) -> Option<&str> {
        std::ffi::CStr::from_bytes_until_nul(self.bytes.get(offset..)?).ok()?.to_str().ok()
    }

    pub(super) fn name(&self, record: usize) -> Option<&str> {
        self.name_at(self.field(record + NAME)?)
    }

    pub(super) fn name_at(&self, offset: usize) -> Option<&str> {
        self.string(self.layout.names + offset)
    }

    /// Returns the function, the file and the line of an instruction. The last two are those of inlined code.
    pub(super) fn locate(&self, address: u64) -> Option<(&str, &str, u32)> {
        let (addresses, record) = containing(&self.functions, address)?;
        let value = |runs| self.value_at(self.field(record + runs)?, address - addresses.start);

        let unit = if self.layout.magic == MAGIC_1_2 { 0 } else { self.field(record + UNIT)? };
        let file_index = unit + value(FILE_RUNS)? as usize;
        let file =
            self.string(self.layout.files + self.field(self.layout.units + 4 * file_index)?)?;
        Some((self.name(*record)?, file, value(LINE_RUNS)?))
    }

    /// Looks up an offset within a function. Each run has a change of the value in zigzag coding, and then a length.
    pub(super) fn value_at(&self, runs: usize, mut offset: u64) -> Option<u32> {
        let mut bytes = self.bytes.get(self.layout.runs + runs..)?;
        let mut value = -1_i64;
        loop {
            let change = take_varint(&mut bytes)?.cast_signed();
            value = value.checked_add((change >> 1) ^ -(change & 1))?;

            match offset.checked_sub(take_varint(&mut bytes)?) {
                Some(rest) => offset = rest,
                None => return value.try_into().ok(),
            }
        }
    }
}
