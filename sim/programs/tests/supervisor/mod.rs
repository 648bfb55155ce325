//! Programs under the supervisor.

mod bad_input;
mod calls;
mod crashes;
mod disk;
mod nondeterminism;
mod probe;
