//! The frames of Go's functions, from the tables with which its runtime prints a stack. A stripped executable keeps them.
//!
//! The layouts are those of `_func`, `inlinedCall` and `moduledata` in the package `runtime`. Before Go 1.18, a frame has no inlined calls
//! here, and is unwound by its frame pointer.

use iced_x86::{Decoder, DecoderOptions};
use object::{Object as _, ObjectSection as _, SectionKind};
use zerocopy::IntoBytes as _;

use super::{
    elf::Elf,
    functions::containing,
    go::{GoTable, MAGIC_1_18, MAGIC_1_20, number},
    unwind::{FrameRegisters, ReadWord},
};

/// The fields of a function's record that every version has here, by their offsets.
const FRAME_SIZE_RUNS: usize = 12;
const RUNS_COUNT: usize = 24;
/// The positions of the inlined calls among a function's further runs, and among its data.
const INLINE_RUNS: usize = 2;
const INLINE_DATA: usize = 3;
/// The flags of a function that begins a stack, and of one that switches to another.
const ENDS_STACK: u64 = 0b11;
/// It ends the loop in a damaged table. The compiler's budget allows far fewer levels.
const MAX_INLINE_DEPTH: usize = 64;

/// The offsets that differ between versions.
struct FrameLayout {
    /// In a function's record: its flags, the number of its data, and its further runs.
    flags: usize,
    data_count: usize,
    runs: usize,
    /// The size of an inlined call, its function's name, and the instruction that has its caller's line.
    call_bytes: usize,
    call_name: usize,
    call_parent: usize,
    /// In the description of the module: the address of the functions' data.
    data_address: usize,
}

const LAYOUT_1_18: FrameLayout = FrameLayout {
    flags: 33,
    data_count: 35,
    runs: 36,
    call_bytes: 20,
    call_name: 12,
    call_parent: 16,
    data_address: 38 * 8,
};
const LAYOUT_1_20: FrameLayout = FrameLayout {
    flags: 37,
    data_count: 39,
    runs: 40,
    call_bytes: 16,
    call_name: 4,
    call_parent: 8,
    data_address: 40 * 8,
};

pub(super) struct GoFrames {
    table: GoTable,
    layout: Option<FrameLayout>,
    /// The data of the functions, which has their inlined calls.
    data: Vec<u8>,
    /// The variables that the runtime uses as it adds a goroutine. One of them lists all goroutines.
    pub(super) goroutine_variables: Vec<u64>,
}

/// Returns the bytes of a file from an address to the end of its section.
fn bytes_from<'a>(elf: &Elf<'a>, address: u64) -> Option<&'a [u8]> {
    elf.sections().filter(|section| section.address() != 0).find_map(|section| {
        let rest = section.data().ok()?.get(address.checked_sub(section.address())? as usize..)?;
        (!rest.is_empty()).then_some(rest)
    })
}

/// Finds the data of the functions through the description of the module, which begins with the addresses of the table and of its names.
fn function_data<'a>(elf: &Elf<'a>, table: &GoTable, layout: &FrameLayout) -> Option<&'a [u8]> {
    let start = table.addresses_of_header_and_names();
    let mut sections = elf.sections().filter(|section| section.kind() == SectionKind::Data);
    let address = sections.find_map(|section| {
        let bytes = section.data().ok()?;
        let mut offsets = (0..bytes.len()).step_by(size_of::<u64>());
        let module = offsets.find(|offset| bytes[*offset..].starts_with(start.as_bytes()))?;
        number(bytes, module + layout.data_address, 8)
    })?;
    bytes_from(elf, address)
}

fn goroutine_variables(elf: &Elf<'_>, table: &GoTable) -> Option<Vec<u64>> {
    let mut functions = table.functions.iter();
    let (addresses, _) =
        functions.find(|(_, record)| table.name(*record) == Some("runtime.allgadd"))?;
    let length = addresses.end.checked_sub(addresses.start)? as usize;
    let code = bytes_from(elf, addresses.start)?.get(..length)?;

    let instructions = Decoder::with_ip(64, code, addresses.start, DecoderOptions::NONE);
    let uses = instructions.into_iter().filter(|one| one.is_ip_rel_memory_operand());
    Some(uses.map(|instruction| instruction.ip_rel_memory_address()).collect())
}

impl GoFrames {
    pub(super) fn read(elf: &Elf<'_>) -> Option<Self> {
        let table = GoTable::read(elf)?;
        let layout = match table.magic() {
            MAGIC_1_18 => Some(LAYOUT_1_18),
            MAGIC_1_20 => Some(LAYOUT_1_20),
            _ => None,
        };

        let data = layout.as_ref().and_then(|layout| function_data(elf, &table, layout));
        Some(Self {
            data: data.unwrap_or_default().to_vec(),
            goroutine_variables: goroutine_variables(elf, &table).unwrap_or_default(),
            table,
            layout,
        })
    }

    /// Returns whether [`lines`](Self::lines) has the inlined calls.
    pub(super) fn has_inlined_calls(&self) -> bool {
        !self.data.is_empty()
    }

    /// Returns the functions, files and lines of an instruction, from the innermost function that is inlined there.
    pub(super) fn lines(&self, mut address: u64) -> Vec<(&str, &str, u32)> {
        let mut lines = Vec::new();
        while let Some((function, file, line)) = self.table.locate(address) {
            let call = self.inlined_call(address).filter(|_| lines.len() < MAX_INLINE_DEPTH);
            lines.push((call.map_or(function, |(inlined, _)| inlined), file, line));

            let Some((_, parent)) = call else { break };
            address = parent;
        }
        lines
    }

    /// Returns the function that is inlined at an instruction, and an instruction of the line that calls it.
    fn inlined_call(&self, address: u64) -> Option<(&str, u64)> {
        let layout = self.layout.as_ref()?;
        let (addresses, record) = containing(&self.table.functions, address)?;
        let runs_count = self.table.field(record + RUNS_COUNT)?;
        let data_count = self.table.byte(record + layout.data_count)? as usize;
        if runs_count <= INLINE_RUNS || data_count <= INLINE_DATA {
            return None;
        }

        // The offsets of its data follow those of its runs.
        let offset = |index: usize| self.table.field(record + layout.runs + 4 * index);
        let runs = offset(INLINE_RUNS).filter(|runs| *runs != 0)?;
        let index = self.table.value_at(runs, address - addresses.start)? as usize;
        let call = offset(runs_count + INLINE_DATA)? + index * layout.call_bytes;

        let name = number(&self.data, call + layout.call_name, 4)?;
        let parent =
            addresses.start.checked_add(number(&self.data, call + layout.call_parent, 4)?)?;
        addresses.contains(&parent).then_some((self.table.name_at(name as usize)?, parent))
    }

    pub(super) fn contains(&self, address: u64) -> bool {
        containing(&self.table.functions, address).is_some()
    }

    /// Returns whether [`caller`](Self::caller) knows the frame of an instruction.
    pub(super) fn has_frame_size(&self, address: u64) -> bool {
        self.layout.is_some() && self.contains(address)
    }

    /// Unwinds a frame by its size. The frame pointer would skip the caller of a function without a frame, such as an atomic operation.
    pub(super) fn caller(
        &self,
        address: u64,
        registers: FrameRegisters,
        read: ReadWord<'_>,
    ) -> Option<FrameRegisters> {
        let (addresses, record) = containing(&self.table.functions, address)?;
        if self.table.byte(record + self.layout.as_ref()?.flags)? & ENDS_STACK != 0 {
            return None;
        }

        let runs = self.table.field(record + FRAME_SIZE_RUNS)?;
        let size = self.table.value_at(runs, address - addresses.start)?;
        let return_slot = registers.stack.checked_add(size.into())?;
        Some(FrameRegisters {
            instruction: read(return_slot)?,
            stack: return_slot.checked_add(8)?,
            frame: registers.frame,
        })
    }
}
