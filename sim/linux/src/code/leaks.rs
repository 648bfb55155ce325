//! The *leaks* of a file: the instructions CPUID, RDRAND and RDSEED, through which the host's processor would reach a run.
//!
//! The bytes of their opcodes also occur in data, and within other instructions. So an occurrence is listed only in two cases:
//!
//! 1. It is an instruction by the rules for [points](super::points).
//! 2. The code around it uses it as a leak, and direct branches lead to it from an *entry*: a function that has a symbol, or that such an
//!    instruction calls. This finds hand-written assembly, which often lacks an unwinding table.
//!
//! Any other is left alone. If the code around it uses it as a leak, the list is incomplete.

use std::{collections::BTreeSet, ops::Range};

use iced_x86::{Decoder, DecoderOptions, FlowControl, Instruction, Mnemonic, Register, RflagsBits};
use object::{
    LittleEndian, Object as _, ObjectSymbol as _, SymbolKind,
    elf::{PF_X, PT_LOAD, SHF_EXECINSTR},
    read::elf::{ProgramHeader as _, SectionHeader as _},
};
use serde::{Deserialize, Serialize};

use super::{
    elf::{Elf, position},
    points::{Code, opcode_address},
};

/// The byte that precedes each of their opcodes.
pub(super) const ESCAPE: u8 = 0x0f;
/// The distance before an occurrence at which decoding starts. A decoder that starts within an instruction is in step after a few.
const LEAD_BYTES: usize = 128;
/// The instructions before a CPUID, of which one sets its leaf. Compilers move that away by a few, and random bytes rarely decode for so long.
const MAX_SETUP_INSTRUCTIONS: usize = 12;
/// The instructions after a random number, of which one tests its validity. The number is often stored first.
const MAX_CHECK_INSTRUCTIONS: usize = 4;
/// How far the paths to a leak are followed. A routine that reads the processor's features has a few hundred bytes.
const MAX_REACH_BYTES: u64 = 2_048;
/// The number of occurrences to which paths are followed, which bounds the time for a file. Code has about two in each MiB.
const MAX_SEARCHES: usize = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum LeakKind {
    Cpuid,
    /// RDRAND or RDSEED, which differ only in the byte after their opcode.
    Random,
}

impl LeakKind {
    pub(crate) fn opcode(self) -> u8 {
        match self {
            Self::Cpuid => 0xa2,
            Self::Random => 0xc7,
        }
    }

    /// Returns the kind of the instruction that begins with these bytes, after its prefixes.
    fn of(bytes: &[u8]) -> Option<Self> {
        match *bytes {
            [ESCAPE, 0xa2, ..] => Some(Self::Cpuid),
            [ESCAPE, 0xc7, 0xf0..=0xff, ..] => Some(Self::Random),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Leak {
    /// The position of its opcode in the file.
    pub(crate) position: u64,
    pub(crate) kind: LeakKind,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Leaks {
    /// In ascending order.
    pub(crate) certain: Vec<Leak>,
    /// Whether the file seems to have further ones.
    pub(crate) is_incomplete: bool,
}

impl Leaks {
    /// Analyzes a file that has the magic number of ELF.
    pub(crate) fn of(bytes: &[u8]) -> Self {
        let elf = Elf::parse(bytes).ok();
        let ranges = elf.as_ref().map(code_ranges).filter(|ranges| !ranges.is_empty());
        let occurrences = match ranges {
            Some(ranges) => {
                ranges.into_iter().flat_map(|range| occurrences(bytes, range)).collect()
            }
            None => occurrences(bytes, 0..bytes.len()),
        };

        // Most files have none, and need no decoding.
        if occurrences.is_empty() {
            return Self::default();
        }

        let evidence = elf.as_ref().map(Evidence::of).unwrap_or_default();
        let mut leaks = Self::default();
        for (index, leak) in occurrences.into_iter().enumerate() {
            if evidence.decoded.contains(&leak.position)
                || index < MAX_SEARCHES && evidence.leads_to(bytes, leak)
            {
                leaks.certain.push(leak);
            } else {
                leaks.is_incomplete = leaks.is_incomplete || is_plausible(bytes, leak);
            }
        }
        leaks
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        postcard::to_stdvec(self).expect("a list of numbers has an encoding")
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}

/// The bytes that are known to be code, by positions in the file.
#[derive(Default)]
pub(super) struct Evidence {
    /// The opcodes of the leaks that meet the rules for points.
    pub(super) decoded: BTreeSet<u64>,
    entries: BTreeSet<u64>,
    /// The starts of the functions that meet those rules.
    functions: BTreeSet<u64>,
}

impl Evidence {
    pub(super) fn of(elf: &Elf<'_>) -> Self {
        let Code { segments, functions, .. } = Code::of(elf);
        let position = |address| position(&segments, address);

        let symbols = elf.symbols().chain(elf.dynamic_symbols());
        let named =
            symbols.filter(|symbol| symbol.kind() == SymbolKind::Text && symbol.is_definition());
        let called = functions.iter().flat_map(|function| &function.callees).copied();
        let decoded = functions.iter().flat_map(|function| &function.leaks).copied();
        let starts = functions.iter().map(|function| function.addresses.start);
        Self {
            functions: starts.filter_map(position).collect(),
            decoded: decoded.filter_map(position).collect(),
            entries: named
                .map(|symbol| symbol.address())
                .chain(called)
                .filter_map(position)
                .collect(),
        }
    }

    /// Returns the nearest start of a function before a position.
    pub(super) fn start_before(&self, position: u64) -> Option<u64> {
        let nearest = |starts: &BTreeSet<u64>| starts.range(..position).next_back().copied();
        nearest(&self.entries).max(nearest(&self.functions))
    }

    /// Returns whether the nearest entry before a leak reaches it. A path ends at a call, which may never return.
    fn leads_to(&self, bytes: &[u8], leak: Leak) -> bool {
        let near = leak.position.saturating_sub(MAX_REACH_BYTES)..leak.position + MAX_REACH_BYTES;
        let mut pending =
            Vec::from_iter(self.entries.range(near.start..leak.position).next_back().copied());
        let mut visited = BTreeSet::new();
        let mut has_leaf = false;

        while let Some(position) = pending.pop() {
            if !near.contains(&position) || !visited.insert(position) {
                continue;
            }

            let code = bytes.get(position as usize..).unwrap_or_default();
            let instruction = Decoder::with_ip(64, code, position, DecoderOptions::NONE).decode();
            if opcode_address(&instruction) == Some(leak.position) {
                // A symbol may claim that a table is a function. And after a table, only a path decodes in step.
                return has_leaf && leak.kind == LeakKind::Cpuid || is_plausible(bytes, leak);
            }
            has_leaf |= sets_leaf(&instruction);

            let target = instruction.near_branch_target();
            match instruction.flow_control() {
                FlowControl::Next if instruction.mnemonic() != Mnemonic::Hlt => {
                    pending.push(instruction.next_ip())
                }
                FlowControl::ConditionalBranch => pending.extend([target, instruction.next_ip()]),
                FlowControl::UnconditionalBranch => pending.push(target),
                _ => {}
            }
        }
        false
    }
}

/// Returns the parts of a file that may hold instructions, without overlaps. Sections come first, because a segment may hold constants too.
pub(super) fn code_ranges(elf: &Elf<'_>) -> Vec<Range<usize>> {
    let sections = elf.elf_section_table().iter();
    let mut parts: Vec<_> = sections
        .filter(|section| section.sh_flags(LittleEndian).contains(SHF_EXECINSTR))
        .filter_map(|section| section.file_range(LittleEndian))
        .collect();

    if parts.is_empty() {
        let segments = elf.elf_program_headers().iter().filter(|segment| {
            segment.p_type(LittleEndian) == PT_LOAD && segment.p_flags(LittleEndian).contains(PF_X)
        });
        parts.extend(segments.map(|segment| segment.file_range(LittleEndian)));
    }
    parts.sort_unstable();

    let mut ranges = Vec::new();
    let mut end_of_previous = 0;
    for (start, length) in parts {
        let end = (start.saturating_add(length) as usize).clamp(end_of_previous, elf.data().len());
        ranges.push((start as usize).clamp(end_of_previous, end)..end);
        end_of_previous = end;
    }
    ranges
}

/// Returns the places in a part of a file that have the bytes of a leak.
fn occurrences(bytes: &[u8], range: Range<usize>) -> Vec<Leak> {
    let escapes = range.filter(|position| bytes[*position] == ESCAPE);
    let leak =
        |at: usize| Some(Leak { position: at as u64 + 1, kind: LeakKind::of(&bytes[at..])? });
    escapes.filter_map(leak).collect()
}

/// Returns whether the bytes around an occurrence decode as a use of it: the choice of a leaf before CPUID, or a test after a random number.
fn is_plausible(bytes: &[u8], leak: Leak) -> bool {
    let position = leak.position as usize;
    let start = position.saturating_sub(LEAD_BYTES);
    let code = &bytes[start..bytes.len().min(position + LEAD_BYTES)];
    let decoder = Decoder::with_ip(64, code, start as u64, DecoderOptions::NONE);
    let instructions: Vec<_> = decoder.into_iter().collect();

    let is_leak = |instruction| opcode_address(instruction) == Some(leak.position);
    let Some(index) = instructions.iter().position(is_leak) else { return false };
    let before = &instructions[index.saturating_sub(MAX_SETUP_INSTRUCTIONS)..index];
    let after =
        &instructions[index + 1..instructions.len().min(index + 1 + MAX_CHECK_INSTRUCTIONS)];
    if before.iter().chain(after).any(Instruction::is_invalid) {
        return false;
    }

    match leak.kind {
        LeakKind::Cpuid => before.iter().any(sets_leaf),
        LeakKind::Random => after.iter().any(|next| next.rflags_read() & RflagsBits::CF != 0),
    }
}

fn sets_leaf(instruction: &Instruction) -> bool {
    let clears = instruction.mnemonic() == Mnemonic::Xor
        && instruction.op0_register() == instruction.op1_register();
    matches!(instruction.op0_register(), Register::EAX | Register::RAX)
        && (clears || matches!(instruction.mnemonic(), Mnemonic::Mov | Mnemonic::Lea))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_file_has_leaks_only_at_their_own_bytes() {
        let intact = std::fs::read("/lib64/ld-linux-x86-64.so.2").unwrap();
        let leaks = Leaks::of(&intact);
        assert!(!leaks.certain.is_empty());
        assert_eq!(Leaks::decode(&leaks.encode()), Some(leaks));

        // The headers of the segments are at the start, and those of the sections at the end.
        let length = intact.len();
        for position in (0..500).chain(length - 1_500..length).step_by(101) {
            let mut bytes = intact.clone();
            bytes[position] = 0xff;
            for leak in Leaks::of(&bytes).certain {
                assert_eq!(LeakKind::of(&bytes[leak.position as usize - 1..]), Some(leak.kind));
            }
        }
    }
}
