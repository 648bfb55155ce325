//! The three formats of a code object's table of lines.
//!
//! Each function takes the offset of a bytecode, in bytes, and returns the distance of its line from the code's first. A bytecode
//! without a line gets that of the one before. CPython describes the formats in `lnotab_notes.txt` and `locations.md`.

/// The size of a bytecode with its argument.
pub(super) const UNIT_BYTES: u64 = 2;
/// The step of a range of 3.10 that has no line.
const NO_LINE: i8 = i8::MIN;

/// Since 3.11, only the first byte of an entry has this bit. Its next four are the entry's form, and the last three its length.
const STARTS_ENTRY: u8 = 0x80;
/// A number has six bits in each byte, from the lowest, and this bit in each byte but its last.
const CONTINUES: u8 = 0x40;
const DIGIT_BITS: u32 = 6;
/// Those hold any 32 bits.
const MAX_DIGITS: usize = 6;

/// In 3.9, each pair has the distance to a bytecode, and the step of the line there.
pub(super) fn in_lnotab(table: &[u8], offset: u64) -> i64 {
    let mut start = 0;
    let mut line = 0;
    for &[length, step] in table.as_chunks().0 {
        start += u64::from(length);
        if start > offset {
            break;
        }
        line += i64::from(step as i8);
    }
    line
}

/// In 3.10, each pair has the length of a range, and the step to its line.
pub(super) fn in_ranges(table: &[u8], offset: u64) -> i64 {
    let mut end = 0;
    let mut line = 0;
    for &[length, step] in table.as_chunks().0 {
        if step as i8 != NO_LINE {
            line += i64::from(step as i8);
        }
        end += u64::from(length);
        if end > offset {
            break;
        }
    }
    line
}

/// Since 3.11, entries have several forms, with columns. Returns `None` if none covers the offset.
pub(super) fn in_locations(table: &[u8], offset: u64) -> Option<i64> {
    let mut end = 0;
    let mut line = 0;
    for entry in table.chunk_by(|_, next| next & STARTS_ENTRY == 0) {
        let (head, rest) = entry.split_first()?;
        line += match head >> 3 & 0xf {
            form @ 10..=12 => i64::from(form - 10),
            13 | 14 => signed_number(rest)?,
            _ => 0,
        };
        end += (u64::from(head & 7) + 1) * UNIT_BYTES;
        if end > offset {
            return Some(line);
        }
    }

    // Code that was built without a table has only its first line.
    table.is_empty().then_some(0)
}

/// Decodes the number with which some bytes start. Its lowest bit is the sign.
fn signed_number(bytes: &[u8]) -> Option<i64> {
    let last = bytes.iter().take(MAX_DIGITS).position(|byte| byte & CONTINUES == 0)?;
    let digits = bytes[..=last].iter().map(|byte| i64::from(byte & !CONTINUES));
    let number = digits.rfold(0, |number, digit| number << DIGIT_BITS | digit);
    Some(if number & 1 == 0 { number >> 1 } else { -(number >> 1) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_step_forward_and_back() {
        let table = [0, 1, 4, 127, 0, 3, 6, -2_i8 as u8];
        assert_eq!([0, 2, 4, 10].map(|offset| in_lnotab(&table, offset)), [1, 1, 131, 129]);

        let table = [4, 1, 2, NO_LINE as u8, 0, 127, 2, 3];
        assert_eq!([0, 4, 6].map(|offset| in_ranges(&table, offset)), [1, 1, 131]);
    }

    #[test]
    fn locations_decode_each_form_and_reject_corruption() {
        // Two units on the next line, one 100 lines on, one without a line, and one 3 lines back.
        let table = [0xd9, 4, 9, 0xe8, 0x48, 3, 0xf8, 0xf0, 7, 0, 1, 1];
        let lines = [0, 2, 4, 6, 8, 10].map(|offset| in_locations(&table, offset));
        assert_eq!(lines, [Some(1), Some(1), Some(101), Some(101), Some(98), None]);

        assert_eq!(in_locations(&[&[0xe8][..], &[0x7f; 20], &[0]].concat(), 0), None);
    }
}
