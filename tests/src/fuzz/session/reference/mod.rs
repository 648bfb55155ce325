//! Sequences of commands, and the model that checks their replies. The `redis_conformance` test includes this module, and
//! runs it against Redis and real clusters. Only the generator reads the command table: the model uses nothing of `kv`.

pub mod arguments;
mod float;
pub mod generator;
mod keyspace;
pub mod model;
pub mod reply;
mod script;
mod syntax;
