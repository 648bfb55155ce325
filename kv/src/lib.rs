//! Orrery: a leaderless, replicated key-value store with tunable consistency.
//!
//! The core ([`mod@core`]) is a set of synchronous state machines. Each takes an input and an environment
//! ([`core::env`]), and uses no sockets, files, tasks or system time. A [`node`] puts the core behind locks. The same
//! code runs in production (the `server` feature), in a seeded simulation, under loom and in a model checker. See
//! `ARCHITECTURE.md` for an overview.
//!
//! Three nodes in one process, with a queue as the network:
//!
//! ```
//! use std::{cell::RefCell, collections::VecDeque, rc::Rc, sync::Arc};
//!
//! use kv::{
//!     core::{
//!         env::{Counter, Entry, Reply, Request},
//!         message::Message,
//!         quorum::Level,
//!         ring::{RING_SIZE, Ring},
//!         time::{Micros, Timestamp},
//!         types::{Key, Limits, NodeId, RequestId, Value},
//!     },
//!     node::{Alarm, Node, Outbox, Ports, Position, config::NodeConfig, durability::recovery::Recovered},
//! };
//!
//! #[derive(Default)]
//! struct Network {
//!     messages: RefCell<VecDeque<(NodeId, NodeId, Message)>>,
//!     replies: RefCell<Vec<Reply>>,
//! }
//!
//! /// A node's environment, with frozen clocks and a journal that is always durable.
//! struct MemoryPorts(NodeId, Rc<Network>);
//!
//! impl Ports for MemoryPorts {
//!     type Lock<T> = RefCell<T>;
//!     fn now(&self) -> Timestamp { Timestamp::from_micros(1) }
//!     fn uptime(&self) -> Micros { Micros(1) }
//!     fn set_timer(&self, _: Alarm, _: Micros) {}
//!     fn append(&self, _: Entry) -> Position { Position(0) }
//!     fn durable(&self) -> Position { Position(0) }
//!     fn note(&self, _: Counter) {}
//!     fn send(&self, outbox: &mut Outbox) {
//!         let MemoryPorts(me, network) = self;
//!         let sent = outbox.messages.drain(..).map(|(to, message)| (*me, to, message));
//!         network.messages.borrow_mut().extend(sent);
//!         network.replies.borrow_mut().extend(outbox.replies.drain(..).map(|(_, reply)| reply));
//!     }
//! }
//!
//! let network = Rc::new(Network::default());
//! let ring = Arc::new(Ring::form(&["a:1", "b:1", "c:1"].map(String::from), 3, RING_SIZE)?);
//! let config = NodeConfig { max_clock_drift: Micros(0), ..NodeConfig::default() };
//! let nodes = [1, 2, 3].map(NodeId).map(|id| {
//!     let ports = MemoryPorts(id, network.clone());
//!     Node::start(id, &config, ring.clone(), Recovered::default(), ports)
//! });
//!
//! // Submits a request, delivers messages until there are none left, and returns the reply.
//! let execute = |node: &Node<MemoryPorts>, request: Request| {
//!     let mut batch = node.batch();
//!     node.request(&mut batch, RequestId(1), request);
//!     node.run_and_flush(&mut batch);
//!     loop {
//!         let Some((from, to, message)) = network.messages.borrow_mut().pop_front() else { break };
//!         let node = nodes.iter().find(|node| node.id() == to).expect("a member");
//!         node.message(&mut batch, from, message);
//!         node.run_and_flush(&mut batch);
//!     }
//!     network.replies.borrow_mut().pop()
//! };
//!
//! let (limits, level) = (Limits::default(), Level::Quorum);
//! let (key, value) = (Key::new(b"planet", &limits)?, Value::new(b"Jupiter", &limits)?);
//! let put = Request::Put { key: key.clone(), value: Some(value.clone()), level };
//! assert!(matches!(execute(&nodes[0], put), Some(Reply::Written(_))));
//!
//! let found = execute(&nodes[2], Request::Get { key, level, at_least: None });
//! let Some(Reply::Found(Some(record))) = found else { panic!("{found:?}") };
//! assert_eq!(record.value, Some(value));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

// The other builds omit the server or the command line, and so the callers of many private items.
#![cfg_attr(any(madsim, not(feature = "server")), allow(dead_code, unused_imports))]

#[macro_use]
pub mod knobs;

#[cfg(all(feature = "server", not(madsim)))]
#[allow(clippy::disallowed_methods)]
pub mod cli;
#[cfg(all(feature = "server", not(madsim)))]
#[allow(clippy::disallowed_methods)]
pub mod client;
pub mod core;
pub mod journal;
#[cfg(feature = "server")]
#[allow(clippy::disallowed_methods)]
pub mod log;
pub mod node;
pub mod resp;
#[cfg(feature = "server")]
mod secrets;
#[cfg(feature = "server")]
#[allow(clippy::disallowed_methods)]
pub mod server;
/// The part of the server that loom explores.
#[cfg(all(loom, not(feature = "server")))]
#[allow(clippy::disallowed_methods, missing_docs)]
pub mod server {
    pub mod shared;
}
#[cfg(all(feature = "server", madsim))]
#[allow(clippy::disallowed_types, reason = "the simulation has one thread")]
#[allow(clippy::disallowed_methods)]
#[warn(dead_code, unused_imports)]
pub mod simnet;
#[cfg(all(feature = "server", not(madsim)))]
mod tls;
pub mod wire;
