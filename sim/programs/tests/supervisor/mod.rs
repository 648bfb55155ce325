//! Programs under the supervisor.

mod bad_input;
mod calls;
mod coverage;
mod crashes;
mod disk;
mod inotify;
mod limits;
mod network;
mod nondeterminism;
mod probe;
mod time;
