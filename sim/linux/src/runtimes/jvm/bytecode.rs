//! The places of a Java method: the instructions before which a stall can matter.
//!
//! The opcodes are those of chapter 6 of the Java Virtual Machine Specification.

use std::collections::BTreeSet;

use super::jdwp::LineStart;

const IINC: u8 = 0x84;
const TABLESWITCH: u8 = 0xaa;
const LOOKUPSWITCH: u8 = 0xab;
const WIDE: u8 = 0xc4;

/// The ways in which an instruction can interact with other threads.
#[derive(Clone, Copy, PartialEq)]
enum Interaction {
    Load,
    Store,
    /// A call, or the entry of a monitor.
    Call,
    Branch,
}

fn effect_of(opcode: u8) -> Option<Interaction> {
    match opcode {
        0x2e..=0x35 | 0xb2 | 0xb4 => Some(Interaction::Load),
        // This omits the store to an array of booleans, with which coverage tools mark each line.
        0x4f..=0x53 | 0x55 | 0x56 | 0xb3 | 0xb5 => Some(Interaction::Store),
        0xb6..=0xb9 | 0xc2 => Some(Interaction::Call),
        0x99..=0xa6 | 0xc6 | 0xc7 => Some(Interaction::Branch),
        _ => None,
    }
}

/// Returns the length of the instruction at an offset.
fn length_at(code: &[u8], offset: usize) -> Option<usize> {
    // The operands of a switch are aligned words, of which the first is its default.
    let operands = (offset + 1).next_multiple_of(4);
    let word = |index: usize| {
        let bytes = code.get(operands + 4 * index..)?.first_chunk()?;
        Some(i64::from(i32::from_be_bytes(*bytes)))
    };
    let with_words = |words: i64| Some(operands - offset + 4 * usize::try_from(words).ok()?);

    match *code.get(offset)? {
        0x10 | 0x12 | 0x15..=0x19 | 0x36..=0x3a | 0xa9 | 0xbc => Some(2),
        0x11 | 0x13 | 0x14 | IINC | 0x99..=0xa8 | 0xb2..=0xb8 | 0xbb | 0xbd => Some(3),
        0xc0 | 0xc1 | 0xc6 | 0xc7 => Some(3),
        0xc5 => Some(4),
        0xb9 | 0xba | 0xc8 | 0xc9 => Some(5),
        WIDE => Some(if *code.get(offset + 1)? == IINC { 6 } else { 4 }),
        TABLESWITCH => with_words(3 + word(2)? - word(1)? + 1),
        LOOKUPSWITCH => with_words(2 + 2 * word(1)?),
        _ => Some(1),
    }
}

/// Returns the instructions that have an effect, by their offsets.
fn effects(code: &[u8]) -> Vec<(u64, Interaction)> {
    let mut effects = Vec::new();
    let mut offset = 0;
    while let Some(length) = length_at(code, offset) {
        effects.extend(effect_of(code[offset]).map(|effect| (offset as u64, effect)));
        offset += length;
    }
    effects
}

/// Returns the last store or call of a line, if it may depend on what the line has read before. So `count++` and
/// `map.put(key, map.get(key) + 1)` have one, and `list.add(item)` has none.
fn final_act(line: &[(u64, Interaction)]) -> Option<u64> {
    let index = line
        .iter()
        .rposition(|(_, effect)| matches!(effect, Interaction::Store | Interaction::Call))?;
    let (offset, act) = line[index];
    let has_window = line[..index]
        .iter()
        .any(|(_, earlier)| act == Interaction::Store || *earlier != Interaction::Load);
    has_window.then_some(offset)
}

/// Returns the offsets of the places: the start of each line that uses more than local variables, and its final act.
pub(super) fn places(starts: &[LineStart], code: &[u8]) -> BTreeSet<u64> {
    let effects = effects(code);
    let first_from = |offset: u64| effects.partition_point(|(own, _)| *own < offset);

    let mut places = BTreeSet::new();
    for (index, start) in starts.iter().enumerate() {
        let end = starts.get(index + 1).map_or(u64::MAX, |next| next.offset);
        let line = &effects[first_from(start.offset)..first_from(end)];
        if line.iter().any(|(_, effect)| *effect != Interaction::Branch) {
            places.insert(start.offset);
            places.extend(final_act(line));
        }
    }
    places
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places_of(lines: &[&[u8]]) -> Vec<u64> {
        let mut starts = Vec::new();
        let mut code = Vec::new();
        for (bytes, line) in lines.iter().zip(1..) {
            starts.push(LineStart { offset: code.len() as u64, line });
            code.extend(*bytes);
        }
        Vec::from_iter(places(&starts, &code))
    }

    #[test]
    fn places_are_the_shared_lines_and_the_store_of_an_increment() {
        let increment = [0xb2, 0, 1, 0x04, 0x60, 0xb3, 0, 1];
        let local = [IINC, 1, 1];
        let call = [0xb2, 0, 1, 0xb6, 0, 2];
        assert_eq!(places_of(&[&increment, &local, &call]), [0, 5, 11]);
    }

    #[test]
    fn operands_of_a_switch_are_not_instructions() {
        // Each jump spells a store.
        let jump = [0, 0, 0, 0xb3];
        let table = [[TABLESWITCH, 0, 0, 0], jump, [0, 0, 0, 1], [0, 0, 0, 2], jump, jump].concat();
        let lookup = [[LOOKUPSWITCH, 0, 0, 0], jump, [0, 0, 0, 1], jump, jump].concat();
        assert_eq!(places_of(&[&table, &lookup, &[0xb8, 0, 1]]), [44]);
    }
}
