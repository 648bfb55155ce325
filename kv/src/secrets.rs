//! Secrets, and the small files that hold them.

use std::{fmt, fs, io::Read as _, path::Path};

use anyhow::{Context as _, Result, bail, ensure};

/// Maximum size of an ACL, password, key or certificate file, in bytes.
const MAX_FILE_BYTES: u64 = 1024 * 1024;
/// Maximum length of a password, in bytes.
const MAX_SECRET_BYTES: usize = 1_024;

/// A password. Its `Debug` form hides it.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Password(Vec<u8>);

impl Password {
    pub(crate) fn new(bytes: impl Into<Vec<u8>>) -> Result<Self> {
        let bytes = bytes.into();
        ensure!(!bytes.is_empty(), "the password is empty");
        ensure!(bytes.len() <= MAX_SECRET_BYTES, "the password exceeds {MAX_SECRET_BYTES} bytes");
        Ok(Self(bytes))
    }

    /// Reads the only line of a file that is not blank. Spaces at its ends are part of the password.
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let read = || {
            let text = read_text(path)?;
            let mut lines = text.split(['\r', '\n']).filter(|line| !line.trim().is_empty());
            let password = lines.next().unwrap_or_default();
            ensure!(lines.next().is_none(), "expected one line, with only the password");
            Self::new(password)
        };
        read().with_context(|| format!("cannot use the password file {}", path.display()))
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

/// Removes what [`Password::read`] ignores around a password, so that a file means the same when it is put in a variable.
pub(crate) fn without_line_ends(bytes: &[u8]) -> &[u8] {
    let text = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
    let mut lines =
        text.split(|byte| b"\r\n".contains(byte)).filter(|line| !line.trim_ascii().is_empty());
    lines.next().filter(|_| lines.next().is_none()).unwrap_or(bytes)
}

/// Reads a small text file, without its byte order mark. The caller adds the path to an error.
pub(crate) fn read_text(path: &Path) -> Result<String> {
    // Opening a pipe would block, and it could not be read again for a reload.
    ensure!(fs::metadata(path)?.is_file(), "it is not a regular file");
    let mut bytes = Vec::new();
    fs::File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() as u64 <= MAX_FILE_BYTES, "it exceeds {MAX_FILE_BYTES} bytes");
    match String::from_utf8(bytes) {
        Ok(text) if !text.contains('\0') => Ok(text.trim_start_matches('\u{feff}').into()),
        _ => bail!("it is not UTF-8 text"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_is_the_same_in_a_file_and_in_a_variable() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for text in ["secret", "secret\n", "\u{feff}\r\n secret \r\n \r\n"] {
            fs::write(&file, text).unwrap();
            assert_eq!(
                Password::read(file.path()).unwrap().as_bytes(),
                without_line_ends(text.as_bytes())
            );
        }
    }

    fn read(bytes: &[u8]) -> Result<Password, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, bytes).unwrap();
        Password::read(file.path()).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn password_file_as_an_editor_saves_it_reads_like_a_clean_one() {
        for saved in ["Pw 1", "Pw 1\n", "Pw 1\r\n", "\u{feff}Pw 1\r\n", "\n \nPw 1\n\n", "Pw 1\r"] {
            assert_eq!(read(saved.as_bytes()).unwrap().as_bytes(), b"Pw 1", "{saved:?}");
        }
    }

    #[test]
    fn unusable_password_file_is_rejected_without_quoting_it() {
        let long = [b'x'; MAX_SECRET_BYTES + 1];
        let huge = vec![b'\n'; 2 * MAX_FILE_BYTES as usize];
        let cases: [(&[u8], &str); 5] = [
            (b"\r\n", "is empty"),
            (b"hunter2\nhunter3", "expected one line"),
            (b"\xff\xfeh\0u\0", "not UTF-8"),
            (&long, "exceeds 1024 bytes"),
            (&huge, "exceeds 1048576 bytes"),
        ];
        for (bytes, cause) in cases {
            let error = read(bytes).unwrap_err();
            assert!(error.contains(cause), "{error}");
            assert!(!error.contains("hunter"), "{error}");
        }
    }
}
