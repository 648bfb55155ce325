//! Reads the text files that people write, and names their lines in errors.

use std::{fs::File, io::Read as _, path::Path};

/// Returns the text of a file of at most `max_mebibytes`, without a byte order mark and with LF as its line ending.
pub(crate) fn read(path: &Path, max_mebibytes: u64) -> Result<String, String> {
    let error = |cause: &dyn std::fmt::Display| format!("cannot read {}: {cause}", path.display());
    let max_bytes = max_mebibytes << 20;

    let mut bytes = Vec::new();
    let file = File::open(path).map_err(|cause| error(&cause))?;
    file.take(max_bytes + 1).read_to_end(&mut bytes).map_err(|cause| error(&cause))?;
    if bytes.len() as u64 > max_bytes {
        return Err(error(&format!("it is larger than the limit of {max_mebibytes} MiB")));
    }

    let text = decode(bytes).ok_or_else(|| error(&"it is not text; save it as UTF-8"))?;
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n"))
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which a redirection in PowerShell writes.
fn decode(bytes: Vec<u8>) -> Option<String> {
    let unit: fn([u8; 2]) -> u16 = match bytes[..] {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return String::from_utf8(bytes).ok(),
    };

    let (pairs, []) = bytes.as_chunks() else { return None };
    char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<_, _>>().ok()
}

/// Returns the number of the line that has the byte at `offset`, from 1.
pub(crate) fn line_at(text: &str, offset: usize) -> usize {
    text.bytes().take(offset).filter(|&byte| byte == b'\n').count() + 1
}
