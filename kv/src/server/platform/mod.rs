//! The platform layer: sockets, threads, files and blocking waits. The full-server simulation substitutes its own, and
//! runs the rest of the server unchanged. Both implementations export the same names.

#[cfg(not(madsim))]
mod real;
#[cfg(madsim)]
mod simulated;
#[cfg(madsim)]
mod simulated_disk;

#[cfg(not(madsim))]
pub use real::*;
#[cfg(madsim)]
pub use simulated::*;
