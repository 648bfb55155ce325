//! The notation of strings, lists and errors.

use std::io;

use nix::errno::Errno;

/// The number of bytes of a buffer that are shown, and that of the elements of a list.
const MAX_BYTES: usize = 32;
pub(super) const MAX_ELEMENTS: usize = 16;

/// Escapes bytes as in a string of C.
pub(super) fn escaped(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for (index, &byte) in bytes.iter().enumerate() {
        match byte {
            b'"' | b'\\' | b'\t' | b'\n' | b'\r' => text.extend(char::from(byte).escape_default()),
            0x0b => text += "\\v",
            0x0c => text += "\\f",
            b' '..=b'~' => text.push(byte.into()),
            // A digit would extend a shorter escape.
            _ if matches!(bytes.get(index + 1), Some(b'0'..=b'7')) => {
                text += &format!("\\{byte:03o}")
            }
            _ => text += &format!("\\{byte:o}"),
        }
    }
    text
}

pub(super) fn quoted(bytes: &[u8]) -> String {
    format!("\"{}\"", escaped(bytes))
}

/// Quotes the start of a buffer of `length` bytes.
pub(super) fn excerpt(start: &[u8], length: usize) -> String {
    let shown = &start[..start.len().min(length).min(MAX_BYTES)];
    quoted(shown) + if shown.len() < length { "..." } else { "" }
}

pub(super) fn list(elements: impl Iterator<Item = String>) -> String {
    let mut shown = Vec::from_iter(elements.take(MAX_ELEMENTS + 1));
    if let Some(surplus) = shown.get_mut(MAX_ELEMENTS) {
        *surplus = "...".into();
    }
    format!("[{}]", shown.join(", "))
}

pub(super) fn hex(value: u64) -> String {
    if value == 0 { "0".into() } else { format!("{value:#x}") }
}

pub(super) fn pointer(address: u64) -> String {
    if address == 0 { "NULL".into() } else { hex(address) }
}

/// Describes a failed call's result in the words of the C library, from which those of `nix` differ.
pub(super) fn failure(error: Errno) -> String {
    let message = io::Error::from(error).to_string();
    let message = message.rsplit_once(" (").map_or(&*message, |(words, _number)| words);
    format!("-1 {error:?} ({message})")
}
