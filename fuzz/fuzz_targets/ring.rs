#![no_main]
//! Implemented in `tests::fuzz`, where stable Rust replays the corpus. It is included by its path, so that this target builds
//! without the server.

#[path = "../../tests/src/fuzz/ring.rs"]
mod ring;

libfuzzer_sys::fuzz_target!(|data: &[u8]| ring::ring(data));
