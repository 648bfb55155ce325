//! The server: a node with sockets, threads and a data directory, on tokio.
//!
//! To run one inside another program, start an [`EmbeddedServer`] with [`Settings`], or await [`serve`].
//! [`SocketlessNode`] is a single in-memory node for testing clients.
//!
//! A process may go through several memberships. If it is evicted, or its peers know another process under its id, it
//! rejoins as a new member on the same ports.

mod admin;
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
pub use self::{
    config::{
        fatal::FatalError,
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
    storage::data_dir::member_dirs,
};
pub(crate) use self::{
    config::{identity::secret_seed, settings::STILL_DROPPING_SLOTS},
    lifecycle::serve::check_files,
    storage::{
        data_dir::{count_journal_files, is_in_use},
        salvage::sole_replica_slots,
    },
};
