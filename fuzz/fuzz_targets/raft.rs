#![no_main]
//! The harness's textbook Raft, as in `sim/harness/examples/raft.rs`. It shares the build of the simulations.

#[cfg(madsim)]
#[expect(dead_code, reason = "libFuzzer supplies `main`")]
#[path = "../../sim/harness/examples/raft.rs"]
mod example;

#[cfg(madsim)]
libfuzzer_sys::fuzz_target!(|data: &[u8]| example::sim().fuzz(data));

#[cfg(not(madsim))]
libfuzzer_sys::fuzz_target!(|_data: &[u8]| {
    eprintln!("built without simulations: use RUSTFLAGS='--cfg madsim' cargo fuzz run raft");
    std::process::exit(2);
});
