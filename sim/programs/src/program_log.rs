//! The output of a program, as lines.

use std::collections::VecDeque;

use harness::low_level::text::one_line;
use xxhash_rust::xxh3::xxh3_64;

use crate::assertions::is_announcement;

/// The maximum length of a line. A longer one is split.
const MAX_LINE_BYTES: usize = 2_000;
/// The number of bytes that the parts of a split line share. A text of up to this length is in one of them.
pub(crate) const OVERLAP_BYTES: usize = 200;

/// The number of lines that an error shows.
const LAST_LINES: usize = 12;

#[derive(Default)]
pub(crate) struct ProgramLog {
    unfinished: Vec<u8>,
    last: VecDeque<String>,
}

impl ProgramLog {
    /// Adds output, and returns the lines that it completes. With `has_ended` the last needs no line break.
    pub(crate) fn extend(&mut self, bytes: &[u8], has_ended: bool) -> Vec<String> {
        let mut lines = Vec::new();
        for byte in bytes.iter().chain(has_ended.then_some(&b'\n')) {
            if *byte != b'\n' {
                self.unfinished.push(*byte);
            }
            if *byte == b'\n' || self.unfinished.len() == MAX_LINE_BYTES {
                let line =
                    String::from_utf8_lossy(self.unfinished.trim_ascii_end()).replace('\t', " ");
                let is_shown = !line.is_empty() && !is_announcement(line.as_bytes());
                lines.extend(is_shown.then(|| one_line(&line).to_string()));
                let kept = if *byte == b'\n' { 0 } else { OVERLAP_BYTES };
                self.unfinished.drain(..self.unfinished.len() - kept);
            }
        }

        self.last.extend(lines.iter().rev().take(LAST_LINES).rev().cloned());
        self.last.drain(..self.last.len().saturating_sub(LAST_LINES));
        while self.last.iter().skip(1).map(String::len).sum::<usize>() > 2 * MAX_LINE_BYTES {
            self.last.pop_front();
        }
        lines
    }

    /// Returns the line that has no line break yet.
    pub(crate) fn unfinished(&self) -> String {
        one_line(&String::from_utf8_lossy(&self.unfinished))
    }

    pub(crate) fn last_line(&self) -> Option<&str> {
        self.last.back().map(String::as_str)
    }

    /// Returns the last lines. All but the first are indented.
    pub(crate) fn tail(&self) -> String {
        Vec::from(self.last.clone()).join("\n  ")
    }

    /// Describes the end of the log, as the last sentence of an error.
    pub(crate) fn ending(&self) -> String {
        if self.last.is_empty() {
            return "It has logged nothing".into();
        }
        format!("Its log ends with:\n  {}", self.tail())
    }
}

/// Returns a hash of a line without the words that have digits, so that the lines of one statement have the same.
pub(crate) fn shape_of(line: &str) -> u64 {
    let words = line.split(|character: char| !character.is_ascii_alphanumeric());
    let constant = words.filter(|word| !word.bytes().any(|byte| byte.is_ascii_digit()));
    xxh3_64(constant.collect::<String>().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_joined_across_writes_and_bounded() {
        let mut log = ProgramLog::default();
        assert_eq!(log.extend(b"one\r\n\ntw", false), ["one"]);
        assert_eq!(log.extend(b"o", true), ["two"]);
        assert_eq!(log.extend(&[b'x'; 100 * MAX_LINE_BYTES], false).len(), 111);
        assert_eq!(log.ending().lines().count(), 1 + 3);

        log.extend(&b"short\n".repeat(100), false);
        assert_eq!(log.ending().lines().count(), 1 + LAST_LINES);
    }

    #[test]
    fn text_survives_the_split_of_its_line() {
        let line = "x".repeat(MAX_LINE_BYTES - 3) + "panic: oops\n";
        let parts = ProgramLog::default().extend(line.as_bytes(), false);
        assert!(parts.iter().any(|part| part.contains("panic:")));
    }

    #[test]
    fn shape_ignores_numbers_and_ids() {
        assert_eq!(
            shape_of("12:00 peer 8e9e05c is leader"),
            shape_of("13:59 peer 91bc3c3 is leader")
        );
        assert_ne!(shape_of("peer 1 is leader"), shape_of("peer 1 is follower"));
    }
}
