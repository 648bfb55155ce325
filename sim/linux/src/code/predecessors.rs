//! The instructions that may run just before another, guessed from the bytes around it.
//!
//! The bounds of instructions are unknown in code without tables. But a decoder that starts at any byte soon falls into step with them.

use std::{cmp::Reverse, collections::BTreeMap};

use harness::low_level::sort;
use iced_x86::{Decoder, DecoderOptions, FlowControl, Instruction};

/// The distances at which decoders start. Each has passed several instructions when it arrives.
const MIN_LEAD_BYTES: u64 = 24;
pub(crate) const MAX_LEAD_BYTES: u64 = 56;

/// Some code, and its address.
pub(crate) struct Neighborhood<'a> {
    pub(crate) start: u64,
    pub(crate) code: &'a [u8],
}

impl Neighborhood<'_> {
    fn decode_from(&self, address: u64) -> impl Iterator<Item = Instruction> {
        let offset = address.checked_sub(self.start);
        let code = offset.and_then(|offset| self.code.get(offset as usize..)).unwrap_or_default();
        Decoder::with_ip(64, code, address, DecoderOptions::NONE).into_iter()
    }

    /// Returns the address of the instruction that ends at this one, and whether it is a call. Most decoders must agree on it.
    pub(crate) fn previous(&self, address: u64) -> Option<(u64, bool)> {
        let mut votes = BTreeMap::new();
        for lead in MIN_LEAD_BYTES..=MAX_LEAD_BYTES {
            let start = address.saturating_sub(lead).max(self.start);
            let last = self.decode_from(start).find(|instruction| instruction.next_ip() >= address);
            if let Some(last) = last.filter(|last| last.next_ip() == address && !last.is_invalid())
            {
                let is_call =
                    matches!(last.flow_control(), FlowControl::Call | FlowControl::IndirectCall);
                *votes.entry((last.ip(), is_call)).or_insert(0) += 1;
            }
        }
        votes.into_iter().min_by_key(|(_, count)| Reverse(*count)).map(|(previous, _)| previous)
    }

    /// Returns the addresses of all bytes that read as a direct jump to this one, the nearest first.
    pub(crate) fn jumps_to(&self, address: u64) -> Vec<u64> {
        // Only the opcodes of jumps are worth a decoder.
        let may_jump =
            |(_, byte): &(u64, &u8)| matches!(byte, 0x0f | 0x70..=0x7f | 0xe3 | 0xe9 | 0xeb);
        let is_jump = |start: &u64| {
            self.decode_from(*start)
                .next()
                .is_some_and(|first| first.near_branch_target() == address)
        };

        let starts = (self.start..).zip(self.code).filter(may_jump).map(|(start, _)| start);
        let mut jumps = Vec::from_iter(starts.filter(is_jump));
        sort::by_key(&mut jumps, |jump| jump.abs_diff(address));
        jumps
    }
}

/// Returns the length of the instruction at the start of `code`, if it is a repeated one, such as `rep movsb`.
pub(crate) fn repetition_length(code: &[u8]) -> Option<u64> {
    let instruction = Decoder::new(64, code, DecoderOptions::NONE).decode();
    let is_repeated = instruction.has_rep_prefix() || instruction.has_repne_prefix();
    (instruction.is_string_instruction() && is_repeated).then_some(instruction.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn predecessors_are_the_previous_instruction_and_the_jumps() {
        // Many of `mov rax, [rcx]`, then `je +5; call +0x10; ret; jmp -3`.
        let mut code = [0x48, 0x8b, 0x01].repeat(30);
        code.extend([0x74, 0x05, 0xe8, 0x10, 0, 0, 0, 0xc3, 0xeb, 0xfd]);
        let neighborhood = Neighborhood { start: 1_000, code: &code };

        assert_eq!(neighborhood.previous(1_090), Some((1_087, false)));
        assert_eq!(neighborhood.previous(1_097), Some((1_092, true)));
        assert_eq!(neighborhood.jumps_to(1_097), [1_098, 1_090]);
    }

    #[test]
    fn only_a_string_instruction_repeats() {
        // rep movsq; movsq; pause
        assert_eq!(repetition_length(&[0xf3, 0x48, 0xa5]), Some(3));
        assert_eq!(repetition_length(&[0x48, 0xa5]), None);
        assert_eq!(repetition_length(&[0xf3, 0x90]), None);
    }
}
