//! A sequential model of Redis's commands on strings. It shares no code with the store.
//!
//! The `redis_conformance` test checks it against Redis. The `session` fuzz target and the differential workload of the
//! full-server simulation then check Orrery against it.

mod float;
mod keyspace;
mod reply;
mod syntax;
mod time;

pub use self::{
    keyspace::{Entry, History, Keyspace},
    reply::{Replies, Reply},
    syntax::{Command, Failure},
    time::Time,
};
