//! The lines of outputs of any size, in bounded memory.

use std::collections::VecDeque;

use console::strip_ansi_codes;

use super::record::MAX_MESSAGE_BYTES;
use crate::exec::runner::report::Stream;

/// A longer line keeps half of this from each of its ends. The name of a test comes first, and its assertion last.
const MAX_LINE_BYTES: usize = 64 << 10;

/// The standard output and the standard error of a run.
#[derive(Default)]
pub(super) struct OutputStreams {
    lines: [Lines; 2],
    /// The end of both since it was last cleared.
    end: VecDeque<u8>,
}

impl OutputStreams {
    /// Adds bytes to one of them, and returns the lines that they complete.
    pub(super) fn read(&mut self, stream: Stream, bytes: &[u8]) -> Vec<String> {
        keep_last(&mut self.end, bytes, MAX_MESSAGE_BYTES);
        self.lines[stream as usize].extend(bytes)
    }

    pub(super) fn take_rest(&mut self, stream: Stream) -> Option<String> {
        self.lines[stream as usize].take_rest()
    }

    pub(super) fn clear_end(&mut self) {
        self.end.clear();
    }

    pub(super) fn end(&mut self) -> String {
        strip_ansi_codes(String::from_utf8_lossy(self.end.make_contiguous()).trim()).into_owned()
    }
}

#[derive(Default)]
pub(super) struct Lines {
    head: Vec<u8>,
    tail: VecDeque<u8>,
}

impl Lines {
    /// Adds bytes, and returns the lines that they complete.
    pub(super) fn extend(&mut self, bytes: &[u8]) -> Vec<String> {
        let mut lines = Vec::new();
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            let (head, tail) =
                piece.split_at(piece.len().min(MAX_LINE_BYTES / 2 - self.head.len()));
            self.head.extend(head);
            keep_last(&mut self.tail, tail, MAX_LINE_BYTES / 2);

            if piece.ends_with(b"\n") {
                lines.extend(self.take_rest());
            }
        }
        lines
    }

    /// Removes the line that is incomplete, if there is one.
    fn take_rest(&mut self) -> Option<String> {
        let mut line = std::mem::take(&mut self.head);
        line.extend(self.tail.drain(..));
        (!line.is_empty())
            .then(|| String::from_utf8_lossy(&line).trim_end_matches(['\r', '\n']).into())
    }
}

/// Appends bytes to a buffer, which then keeps only its last `limit`.
fn keep_last(buffer: &mut VecDeque<u8>, bytes: &[u8], limit: usize) {
    buffer.extend(&bytes[bytes.len().saturating_sub(limit)..]);
    buffer.drain(..buffer.len().saturating_sub(limit));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_line_keeps_both_ends() {
        let mut lines = Lines::default();
        let text = format!("one\r\nstart{}end\n\nrest", "x".repeat(1 << 20));
        let read =
            Vec::from_iter(text.as_bytes().chunks(999).flat_map(|piece| lines.extend(piece)));

        assert_eq!(read.len(), 3);
        assert_eq!(read[0], "one");
        assert_eq!(read[1].replace('x', ""), "startend");
        assert!(read[1].len() <= MAX_LINE_BYTES);
        assert_eq!(lines.take_rest().as_deref(), Some("rest"));
    }
}
