//! The instructions RDTSC and RDTSCP of a file, which read the time-stamp counter.
//!
//! One that is missed would make each run differ. So the list is complete only if all other occurrences of their bytes are
//! parts of other instructions, as decoded from the nearest known start of a function.

use std::ops::Range;

use iced_x86::{Decoder, DecoderOptions};
use serde::{Deserialize, Serialize};

use super::{
    elf::Elf,
    leaks::{ESCAPE, Evidence, code_ranges},
    points::opcode_address,
};

/// The bytes of the two after their escape.
const RDTSC: &[u8] = &[0x31];
const RDTSCP: &[u8] = &[0x01, 0xf9];

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct CounterRead {
    /// The position of its opcode in the file.
    pub(crate) position: u64,
    pub(crate) is_rdtscp: bool,
}

impl CounterRead {
    pub(crate) fn opcode(self) -> u8 {
        if self.is_rdtscp { RDTSCP[0] } else { RDTSC[0] }
    }
}

/// All reads of a file in ascending order, unless it may have further ones.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct CounterReads(pub(crate) Option<Vec<CounterRead>>);

impl CounterReads {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self(Elf::parse(bytes).ok().and_then(|elf| complete_list(&elf)))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        postcard::to_stdvec(self).expect("a list of numbers has an encoding")
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}

fn complete_list(elf: &Elf<'_>) -> Option<Vec<CounterRead>> {
    let bytes = elf.data();
    let ranges = code_ranges(elf).into_iter();
    let all = Vec::from_iter(ranges.flat_map(|range| occurrences(bytes, range)));
    if all.is_empty() {
        return Some(all);
    }

    let evidence = Evidence::of(elf);
    let (reads, others): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|read| evidence.decoded.contains(&read.position));

    // Each function is decoded once, up to its last occurrence.
    let start_of = |read: &CounterRead| evidence.start_before(read.position);
    for group in others.chunk_by(|one, next| start_of(one) == start_of(next)) {
        if !are_within_instructions(bytes, start_of(&group[0])?, group) {
            return None;
        }
    }
    Some(reads)
}

fn occurrences(bytes: &[u8], range: Range<usize>) -> impl Iterator<Item = CounterRead> {
    let opcodes = range.filter(|at| bytes[*at] == ESCAPE).map(|at| at + 1);
    opcodes.filter_map(|at| {
        let is_rdtscp = bytes[at..].starts_with(RDTSCP);
        let read = CounterRead { position: at as u64, is_rdtscp };
        (is_rdtscp || bytes[at..].starts_with(RDTSC)).then_some(read)
    })
}

/// Returns whether the code from `start` on decodes past some occurrences, none of which is an instruction there.
fn are_within_instructions(bytes: &[u8], start: u64, group: &[CounterRead]) -> bool {
    let end = group.last().map_or(start, |read| read.position);
    let is_listed = |opcode| group.binary_search_by_key(&opcode, |read| read.position).is_ok();

    let decoder = Decoder::with_ip(64, &bytes[start as usize..], start, DecoderOptions::NONE);
    decoder.into_iter().take_while(|instruction| instruction.ip() < end).all(|instruction| {
        !instruction.is_invalid() && !opcode_address(&instruction).is_some_and(is_listed)
    })
}
