//! What a user learns about a process that crashes or hangs.

mod cores;
mod crashes;
mod hangs;
mod java_hangs;
