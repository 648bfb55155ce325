//! Reads the text files that people write, and names their lines in errors.

use std::{fs::File, io::Read, path::Path};

use flate2::read::MultiGzDecoder;

use super::file_name;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Returns the text of a file of at most `max_mebibytes`, without a byte order mark and with LF as its line ending.
pub fn read(path: &Path, max_mebibytes: u64) -> Result<String, String> {
    let text = File::open(path)
        .map_err(|cause| cause.to_string())
        .and_then(|file| read_from(file, max_mebibytes));
    text.map_err(|cause| format!("cannot read {}: {cause}", file_name(path)))
}

/// Like [`read`], for any source. The limit also applies to the content of a gzip file.
pub fn read_from(source: impl Read, max_mebibytes: u64) -> Result<String, String> {
    let mut bytes = read_bytes(source, max_mebibytes)?;
    if bytes.starts_with(&GZIP_MAGIC) {
        bytes = read_bytes(MultiGzDecoder::new(&bytes[..]), max_mebibytes)
            .map_err(|cause| format!("in gzip: {cause}"))?;
    }

    // A byte order mark selects UTF-16, which a redirection in PowerShell writes.
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
    if is_malformed {
        return Err("it is not text; save it as UTF-8".into());
    }

    let line_end = if text.contains('\n') { "\r\n" } else { "\r" };
    let mut text = text.trim_start_matches('\u{feff}').replace(line_end, "\n");
    text.shrink_to_fit();
    Ok(text)
}

fn read_bytes(source: impl Read, max_mebibytes: u64) -> Result<Vec<u8>, String> {
    let max_bytes = max_mebibytes << 20;
    let mut bytes = Vec::new();
    source.take(max_bytes + 1).read_to_end(&mut bytes).map_err(|cause| cause.to_string())?;

    if bytes.len() as u64 > max_bytes {
        return Err(format!("it is larger than the limit of {max_mebibytes} MiB"));
    }
    Ok(bytes)
}

/// Returns the number of the line that has the byte at `offset`, from 1.
pub fn line_at(text: &str, offset: usize) -> usize {
    text.bytes().take(offset).filter(|&byte| byte == b'\n').count() + 1
}
