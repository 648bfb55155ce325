//! What the server takes from the machine that it runs on: connections, threads, and how to wait in one. The simulation
//! of whole servers has its own of each; the rest of the server is the same there.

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
