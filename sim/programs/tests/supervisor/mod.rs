//! Programs under the supervisor.

mod bad_input;
mod calls;
mod crashes;
mod nondeterminism;
mod probe;
