//! The call that precedes a return address.

use iced_x86::{Code, Decoder, DecoderOptions, Mnemonic};

/// The length of the longest call without its prefixes, which is one through a base, an index and a displacement.
pub(crate) const MAX_CALL_BYTES: usize = 7;
const DIRECT_CALL_BYTES: usize = 5;
/// A stub has `endbr64`, the prefix `bnd`, and its jump.
const MAX_STUB_BYTES: usize = 11;

#[derive(Debug, PartialEq)]
pub(crate) enum CallTarget {
    Direct(u64),
    Indirect,
}

impl CallTarget {
    /// Returns the target of the call with which some code ends, if it does. The code ends at this address.
    pub(crate) fn before(code: &[u8; MAX_CALL_BYTES], end: u64) -> Option<Self> {
        // The displacement of a direct call may look like a short indirect one.
        let mut lengths = [DIRECT_CALL_BYTES].into_iter().chain(1..=MAX_CALL_BYTES);
        lengths.find_map(|length| {
            let bytes = &code[MAX_CALL_BYTES - length..];
            let start = end.wrapping_sub(length as u64);
            let instruction = Decoder::with_ip(64, bytes, start, DecoderOptions::NONE).decode();
            match instruction.code() {
                _ if instruction.len() != length => None,
                Code::Call_rel32_64 => Some(Self::Direct(instruction.near_branch64())),
                Code::Call_rm64 => Some(Self::Indirect),
                _ => None,
            }
        })
    }
}

/// Returns whether some code only jumps to the function of a library, as an entry of the procedure linkage table does.
pub(crate) fn is_stub(code: &[u8; MAX_STUB_BYTES]) -> bool {
    let mut instructions = Decoder::new(64, code, DecoderOptions::NONE).into_iter();
    let first = instructions.find(|instruction| instruction.mnemonic() != Mnemonic::Endbr64);
    first.is_some_and(|first| first.code() == Code::Jmp_rm64 && first.is_ip_rel_memory_operand())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_call_that_ends_at_the_address_counts() {
        let before = |code| CallTarget::before(code, 0x1000);
        assert_eq!(before(b"\x90\x90\xe8\x10\0\0\0"), Some(CallTarget::Direct(0x1010)));
        assert_eq!(before(b"\x90\x90\x90\x90\x41\xff\xd4"), Some(CallTarget::Indirect));
        assert_eq!(before(b"\x90\xe8\x10\0\0\0\x90"), None);
    }
}
