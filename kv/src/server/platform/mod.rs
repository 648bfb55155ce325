//! The platform layer: sockets, TLS, Lua, threads, files, blocking waits, and facts about the process and its host. The
//! full-server simulation substitutes its own, and runs the rest of the server unchanged. Both implementations export the
//! same names.

#[cfg(not(madsim))]
mod lua_limits;
#[cfg(not(madsim))]
mod lua_pattern;
#[cfg(not(madsim))]
mod lua_strings;
#[cfg(not(madsim))]
mod real;
#[cfg(not(madsim))]
mod real_lua;
#[cfg(not(madsim))]
mod real_process;
#[cfg(not(madsim))]
mod real_tls;
#[cfg(madsim)]
mod simulated;
#[cfg(madsim)]
mod simulated_disk;
#[cfg(madsim)]
mod simulated_lua;
#[cfg(madsim)]
mod simulated_process;
#[cfg(madsim)]
mod simulated_tls;

#[cfg(not(madsim))]
pub use self::{real::*, real_lua::*, real_process::*};
#[cfg(madsim)]
pub use self::{simulated::*, simulated_lua::*, simulated_process::*};
