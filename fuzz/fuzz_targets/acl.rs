#![no_main]
//! Implemented in `tests::fuzz`, where stable Rust replays the corpus.

libfuzzer_sys::fuzz_target!(|data: &[u8]| tests::fuzz::acl(data));
