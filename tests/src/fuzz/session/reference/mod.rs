//! Sequences of commands, and the model that checks their replies. The `redis_conformance` test includes this module, and
//! runs it against Redis and real clusters. Only the generator reads the command table: the model uses nothing of `kv`.
//! It adds connections, transactions and scripts to the commands of [`redis_model`].

pub mod arguments;
pub mod generator;
pub mod model;
mod script;
