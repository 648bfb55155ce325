//! Programs under the supervisor.

mod bad_input;
mod busy;
mod calls;
mod coverage;
mod crashes;
mod disk;
pub(crate) mod healthy;
mod inotify;
mod limits;
mod name_server;
mod network;
mod nondeterminism;
mod outages;
mod probe;
mod processor;
mod time;
