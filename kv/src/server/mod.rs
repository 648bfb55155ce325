//! The server: a node with sockets. tokio executes; what waits for what is decided by our own queues.
//!
//! A process may live several times: one that its peers know as another process, or that finds itself
//! evicted, joins anew as another member, with the same ports.

pub mod admin;
mod cluster;
pub mod config;
mod host;
mod lifecycle;
mod net;
mod platform;
mod session;
mod state;
mod stats;
mod storage;

#[cfg(madsim)]
pub use self::platform::{Folder, Written, lose_power, set_journal, written};
pub use self::{
    config::{
        identity::secret_seed,
        options::Options,
        settings::{Durability, Ended, NO_PLACE_YET, Settings, Start, USUAL_REPLICATION},
    },
    lifecycle::{
        embedded::Running,
        serve::{serve, serve_with},
        socketless::Alone,
    },
    state::duplicates::DuplicateMember,
    storage::{
        data_dir::{files_in, is_in_use, members_in},
        salvage::only_owner,
    },
};

released_names!(server);
