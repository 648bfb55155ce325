#![no_main]
//! Implemented in `sim::commands::fuzz`, where stable Rust replays the corpus. Simulations are built with `--cfg
//! madsim`: `RUSTFLAGS='--cfg madsim' cargo fuzz run cluster`.

/// Runs make many small allocations. `sim` sets the allocator in any other build.
#[cfg(all(madsim, fuzzing))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(madsim)]
libfuzzer_sys::fuzz_target!(|data: &[u8]| sim::commands::fuzz::cluster(data));

#[cfg(not(madsim))]
libfuzzer_sys::fuzz_target!(|_data: &[u8]| {
    eprintln!("built without simulations: use RUSTFLAGS='--cfg madsim' cargo fuzz run cluster");
    std::process::exit(2);
});
