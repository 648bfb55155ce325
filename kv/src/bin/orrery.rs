//! `orrery`: the server and its command line.

use std::process::ExitCode;

/// Client buffers are small allocations interleaved with long-lived ones, so the system allocator retains most of their
/// memory after the clients disconnect (measured: 299 of 355 MB, against 33 of 339 MB with mimalloc).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    kv::cli::main()
}
