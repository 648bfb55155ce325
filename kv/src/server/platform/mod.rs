//! The platform layer: sockets, TLS, Lua, threads, files and blocking waits. The full-server simulation substitutes its own, and
//! runs the rest of the server unchanged. Both implementations export the same names.

#[cfg(not(madsim))]
mod real;
#[cfg(not(madsim))]
mod real_lua;
#[cfg(not(madsim))]
mod real_tls;
#[cfg(madsim)]
mod simulated;
#[cfg(madsim)]
mod simulated_disk;
#[cfg(madsim)]
mod simulated_lua;
#[cfg(madsim)]
mod simulated_tls;

#[cfg(not(madsim))]
pub use self::{real::*, real_lua::*};
#[cfg(madsim)]
pub use self::{simulated::*, simulated_lua::*};
