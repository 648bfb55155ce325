//! The sites of messages.
//!
//! A stack would not identify a message, because an event loop sends every kind from one. So a site consists of the port, the
//! direction, the order of magnitude of the size, and the first words. Only the first segment of a message has such words. The
//! others start anywhere in its content, and share one site.

use std::{collections::BTreeSet, hash::BuildHasher as _};

use rustc_hash::FxBuildHasher;

use crate::{
    input::plan::CodeSite, interface::segment::SegmentSummary, util::words::constant_words,
};

/// The number of bytes in which words count. The name of a command follows at most a short header.
const START_BYTES: usize = 32;
/// A command and its subcommand, or a method and its path. Later words are likely to be content.
const MAX_WORDS: usize = 2;
/// The fewest letters of a word. Binary data often has shorter runs of them.
const MIN_LETTERS: usize = 4;
/// The same at the very start, where `GET` and `PUT` stand.
const MIN_LEADING_LETTERS: usize = 3;

/// A direction of a stream.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Flow {
    from: u32,
    to: u32,
    stream: u64,
    is_from_server: bool,
}

#[derive(Default)]
pub struct MessageSites {
    /// The flows whose latest segment was full, so that its message goes on.
    unfinished: BTreeSet<Flow>,
}

impl MessageSites {
    /// Returns the site of the next segment that one node sends to another.
    pub(super) fn pass(&mut self, from: u32, to: u32, segment: &SegmentSummary) -> CodeSite {
        let SegmentSummary { stream, port, is_from_server, .. } = *segment;
        let flow = Flow { from, to, stream, is_from_server };
        let was_unfinished = if segment.is_full {
            !self.unfinished.insert(flow)
        } else {
            self.unfinished.remove(&flow)
        };

        let hash = if was_unfinished && segment.has_data {
            FxBuildHasher.hash_one((port, is_from_server))
        } else {
            FxBuildHasher.hash_one((segment.form, wording(segment.start.bytes())))
        };
        CodeSite::Send(hash as u32)
    }
}

/// Hashes the first words of a message.
fn wording(start: &[u8]) -> u64 {
    // The letters in a record of TLS are random.
    if matches!(start, [0x14..=0x17, 0x03, ..]) {
        return 0;
    }

    // A word counts in full, or else the length of a number before it would decide where it is cut.
    let rest = start.iter().skip(START_BYTES).take_while(|byte| byte.is_ascii_alphanumeric());
    let text =
        String::from_iter(start.iter().take(START_BYTES).chain(rest).map(|&byte| match byte {
            ..0x80 => char::from(byte),
            _ => ' ',
        }));

    let is_word = |word: &&str| {
        word.len() >= MIN_LETTERS || word.len() >= MIN_LEADING_LETTERS && text.starts_with(word)
    };
    let words = constant_words(&text).filter(is_word).take(MAX_WORDS);
    words.fold(0, |hash, word| FxBuildHasher.hash_one((hash, word)))
}

/// Returns the site of a segment in a scenario with `literal_sites`.
pub(super) fn literal_site(segment: &SegmentSummary) -> CodeSite {
    let start = segment.start.bytes();
    let words = start[..start.len().min(START_BYTES)].split(|byte| !byte.is_ascii_alphanumeric());
    let words =
        words.filter(|word| word.len() >= MIN_LETTERS && word.iter().all(u8::is_ascii_alphabetic));
    let wording = words.take(MAX_WORDS).fold(0, |hash, word| FxBuildHasher.hash_one((hash, word)));
    CodeSite::Send((segment.kind ^ wording) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wording_keeps_the_kinds_of_message_apart() {
        let messages: [&[u8]; 6] = [
            b"GET /1 HTTP/1.1\r\n",
            b"PUT /1 HTTP/1.1\r\n",
            b"*2\r\n$6\r\nCLIENT\r\n$4\r\nKILL\r\n",
            b"*2\r\n$6\r\nCLIENT\r\n$5\r\nPAUSE\r\n",
            b"\x82\xa4type\xa4vote",
            b"\x82\xa4type\xa6append",
        ];
        assert_eq!(BTreeSet::from(messages.map(wording)).len(), messages.len());
    }

    #[test]
    fn wording_ignores_what_varies_within_a_kind() {
        let pairs: [(&[u8], &[u8]); 3] = [
            (b"abc12345-beef-4abc stored", b"0b76435a-12f4-4abc stored"),
            (b"1234567890 1234567890 9 acknowledged", b"1234567890 1234567890 100 acknowledged"),
            (b"\x17\x03\x03\x00\x20qWxz\x90", b"\x17\x03\x03\x00\x20\x91\x07Pkkd"),
        ];
        for (one, other) in pairs {
            assert_eq!(wording(one), wording(other), "{}", one.escape_ascii());
        }
    }
}
