//! `orrery`: the server and its command line.

use std::{hint::black_box, process::ExitCode, thread, time::Duration};

/// Client buffers are small allocations interleaved with long-lived ones, so the system allocator retains most of their
/// memory after the clients disconnect (measured: 299 of 355 MB, against 33 of 339 MB with mimalloc).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// mimalloc returns free pages to the system only after this many allocations on its slow path, which serves blocks of this size.
const ALLOCATIONS_PER_PURGE: usize = 10_000;
const SLOW_PATH_BYTES: usize = 2 * 1024;
/// A page must have been free for this long.
const PURGE_DELAY: Duration = Duration::from_secs(1);

/// Makes mimalloc return free pages although the process is idle. Its own function for that has no safe binding.
fn purge_periodically() {
    loop {
        thread::sleep(PURGE_DELAY);
        for _ in 0..ALLOCATIONS_PER_PURGE {
            black_box(Vec::<u8>::with_capacity(SLOW_PATH_BYTES));
        }
    }
}

fn main() -> ExitCode {
    // Without this thread, the memory is only returned later.
    let _ = thread::Builder::new().name("memory purge".into()).spawn(purge_periodically);
    kv::cli::main()
}
