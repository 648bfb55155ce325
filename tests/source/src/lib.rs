//! Reads the repository's own files, for the tests that check them.

pub mod documents;
