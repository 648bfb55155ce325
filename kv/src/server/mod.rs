//! The server: a node with sockets, threads and a data directory, on tokio.
//!
//! To run one inside another program, start an [`EmbeddedServer`] with [`Settings`], or await [`serve`].
//! [`SocketlessNode`] is a single in-memory node for testing clients.
//!
//! A process may go through several memberships. If it is evicted, or its peers know another process under its id, it
//! rejoins as a new member on the same ports.

pub mod admin;
mod cluster;
pub mod config;
mod host;
#[cfg_attr(madsim, path = "http/simulated.rs")]
mod http;
mod lifecycle;
mod net;
mod platform;
mod session;
mod shared;
mod state;
mod stats;
mod storage;

#[cfg(madsim)]
pub use self::platform::{
    Directory, FsyncedBatch, Written, fsynced, lose_power, set_journal, set_protocol_cap,
    set_spreads_tokens, synced_files, written,
};
#[allow(unused_imports, reason = "only the command line uses it")]
pub(crate) use self::{config::settings::STILL_DROPPING_SLOTS, lifecycle::serve::check_files};
pub use self::{
    config::{
        fatal::FatalError,
        identity::secret_seed,
        options::Options,
        settings::{DEFAULT_REPLICATION, Durability, Ended, NOT_A_MEMBER_YET, Settings, Start},
        tls_options::{TlsMode, TlsOptions},
    },
    lifecycle::{
        embedded::EmbeddedServer,
        serve::{serve, serve_with},
        socketless::SocketlessNode,
    },
    shared::peers::duplicates::DuplicateMember,
    storage::{
        data_dir::{count_journal_files, is_in_use, member_dirs},
        salvage::sole_replica_slots,
    },
};
