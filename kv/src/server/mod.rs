//! The server: a node with sockets. tokio executes; what waits for what is decided by our own queues.
//!
//! A process may live several times: one that its peers know as another process, or that finds itself
//! evicted, joins anew as another member, with the same ports.

mod accept;
pub mod admin;
mod admission;
mod alone;
mod clients;
mod clocks;
mod cluster;
mod commands;
mod connections;
mod damaged;
mod dialer;
mod door;
mod duplicates;
mod forming;
mod frames;
mod handshake;
mod health;
mod home;
mod hops;
mod identity;
mod info;
mod join;
mod known;
mod life;
mod lineage;
mod links;
mod machine;
mod memory;
mod memory_limit;
mod moves;
mod options;
mod outcomes;
mod pauses;
mod peers;
mod pipeline;
pub mod places;
mod ports;
mod process;
mod rate;
mod reach;
mod recall;
mod rest;
mod rings;
mod running;
mod serve;
mod session;
mod settings;
mod shape;
mod slow;
mod state;
mod status;
mod timers;
mod told;
mod transactions;
mod view;
mod waiting;
mod waves;
mod write_guard;
mod writer;

#[cfg(madsim)]
pub use self::machine::{Folder, Written, lose_power, set_journal, written};
pub use self::{
    alone::Alone,
    damaged::only_owner,
    duplicates::DuplicateMember,
    home::{files_in, is_in_use, members_in},
    identity::secret_seed,
    options::Options,
    running::Running,
    serve::{serve, serve_with},
    settings::{Durability, Ended, NO_PLACE_YET, Settings, Start, USUAL_REPLICATION},
};
