//! Paths as text. Linux allows any bytes in a name, but the node's volumes have names in UTF-8.
//!
//! So each byte that is not valid UTF-8 becomes one of the last 128 characters of Unicode, which no script uses.

/// The character of a byte is this plus the byte. Every such byte is at least 0x80.
const ESCAPE_BASE: u32 = 0x10_FF00;

fn escaped_byte(character: char) -> Option<u8> {
    let byte = u8::try_from(u32::from(character).checked_sub(ESCAPE_BASE)?).ok()?;
    (!byte.is_ascii()).then_some(byte)
}

/// Converts a path that a program has passed.
pub fn path_text(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        for byte in chunk.invalid() {
            text.extend(char::from_u32(ESCAPE_BASE + u32::from(*byte)));
        }
    }
    text
}

/// Converts a path or a name that a program receives.
pub fn path_bytes(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for character in text.chars() {
        match escaped_byte(character) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    bytes
}

/// Returns whether the program's own form of a path is UTF-8.
pub fn is_utf8_path(text: &str) -> bool {
    text.chars().all(|character| escaped_byte(character).is_none())
}
