//! What a user learns about a process that crashes or hangs.

pub(crate) mod cores;
pub(crate) mod crashes;
pub(crate) mod hangs;
pub(crate) mod java_hangs;
