#![no_main]
//! Implemented in `programs::fuzz`, where stable Rust mutates the corpus too.

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    programs::fuzz::history(data);
    programs::fuzz::test_file(data);
    programs::fuzz::reply(data);
    programs::fuzz::image(data);
    programs::fuzz::junit_report(data);
});
