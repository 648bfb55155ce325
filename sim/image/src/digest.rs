//! SHA-256 digests, as images write them.

use std::io::{
    Read, {self},
};

use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};

const PREFIX: &str = "sha256:";

pub(super) fn digest_of(bytes: &[u8]) -> String {
    format!("{PREFIX}{}", HEXLOWER.encode(&Sha256::digest(bytes)))
}

/// Returns the digits of a valid digest.
pub(super) fn digits_of(digest: &str) -> Option<&str> {
    let digits = digest.strip_prefix(PREFIX)?;
    HEXLOWER.decode(digits.as_bytes()).is_ok_and(|bytes| bytes.len() == 32).then_some(digits)
}

/// A reader that hashes what passes through it.
pub(super) struct DigestReader<R> {
    source: R,
    hasher: Sha256,
}

impl<R: Read> DigestReader<R> {
    pub(super) fn new(source: R) -> Self {
        Self { source, hasher: Sha256::new() }
    }

    pub(super) fn finish(self) -> String {
        format!("{PREFIX}{}", HEXLOWER.encode(&self.hasher.finalize()))
    }
}

impl<R: Read> Read for DigestReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(buffer)?;
        self.hasher.update(&buffer[..count]);
        Ok(count)
    }
}
