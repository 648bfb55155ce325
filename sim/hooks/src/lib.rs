//! Makes std's clocks and randomness follow the seed of a simulation, so that libraries run under the harness as they are.
//!
//! A library that calls `Instant::now`, iterates over a `HashMap` or draws a random number behaves differently in each
//! run, so its failures do not repeat. If a test fails the harness's `determinism` check for such a reason, add one
//! call to it:
//!
//! ```no_run
//! # fn test<MyNode: harness::Node>() {
//! harness::Sim::<MyNode>::new().hooks(hooks::install()).check();
//! # }
//! ```
//!
//! Each node then reads its own simulated clocks, and draws from the seed. A node that escapes the simulation, by
//! changing a real file, opening a real socket or starting a thread, fails the run. The manual is
//! `docs/harness/guide.md`.
//!
//! # How it works
//!
//! A program that calls [`install`] gets this crate's versions of a few functions of the C library. Each passes its call on
//! unchanged, except on the thread of a run with hooks:
//!
//! | Functions | In a run |
//! | --- | --- |
//! | `clock_gettime`, `gettimeofday`, `time` | Read the node's clocks |
//! | `getrandom`, `getentropy`, `syscall` for `getrandom` | Draw from the seed |
//! | Those that open, list or change files, open sockets, or start threads or processes | Are reported, and passed on |
//!
//! # Limits
//!
//! No hook reaches code that makes system calls by itself, as `rustix` does, that reads the processor's counter or random
//! numbers, or that seeds a hasher from addresses, as `hashbrown`, `foldhash` and `ahash` do.
//!
//! The hooks exist for Linux on x86-64 with the GNU C library. Elsewhere a test that asks for them fails, and says why. Their
//! symbols are weak, so a program that also links madsim under `--cfg madsim` gets madsim's, and fails in the same way.

#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
mod linux;

use harness::Hooks;

/// Links the hooks into this program. Pass the result to [`Sim::hooks`](harness::Sim::hooks).
pub fn install() -> Hooks {
    #[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
    linux::link();
    Hooks::LINKED
}
