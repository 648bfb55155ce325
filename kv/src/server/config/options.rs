//! Server options that extend [`Settings`](crate::server::Settings).

use std::{path::PathBuf, sync::Arc};

use tokio::sync::Notify;

use super::{ring_settings::RingSettings, tls_options::TlsOptions};
use crate::{
    core::ring::{Weight, Zone},
    secrets::Password,
};

/// Options for [`serve_with`](crate::server::serve_with) and
/// [`EmbeddedServer::start_with`](crate::server::EmbeddedServer::start_with).
///
/// Start from [`Options::default`] and set the fields you need. Later releases add fields.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// Bytes of records and hints above which writes are rejected with `OOM`. `Some(0)` means no limit.
    ///
    /// The default, `None`, derives the limit from the memory available to the process.
    pub max_memory: Option<u64>,
    /// Fail at startup, and change nothing, unless the data directory holds a member's journal. Guards against a volume that
    /// is not mounted. The default is false.
    pub require_data: bool,
    /// A file of users, in Redis's ACL syntax. `ACL LOAD` reads it again. Without one, which is the default, there is
    /// only the user `default`, who may do everything.
    pub acl_file: Option<PathBuf>,
    /// A file with the password of the user `default`, on one line. The default is no password.
    pub password_file: Option<PathBuf>,
    /// A file with the secret that peers without TLS prove to each other, on one line. The default is the password of the
    /// user `default`, if that is not in the ACL file.
    pub peer_secret_file: Option<PathBuf>,
    /// Trust everyone who reaches the ports: listen beyond loopback without users, and admit peers that prove nothing. The
    /// default is false.
    pub trusted_network: bool,
    /// TLS for clients and peers. The default is none.
    pub tls: Option<TlsOptions>,
    /// The `host:port` at which to serve metrics, health checks and the status page over HTTP. The default is none.
    pub http: Option<String>,
    /// Let a MULTI block without WATCH name several keys, and run it as one transaction for each. The default is false.
    pub non_atomic_multi: bool,
    /// List every member as a master for cluster clients. The default is false: in a cluster with zones, the members of one zone
    /// are masters and the others their replicas, from which zone-aware clients read.
    pub cluster_masters_only: bool,
    /// The failure domain of this process. Replicas spread over zones. The default is none.
    ///
    /// It takes effect when the process forms a cluster in which every member has a zone, or joins one with zones. A member
    /// whose ring has it in another zone fails at startup.
    pub zone: Option<Zone>,
    /// An existing zone to join while [`Options::zone`] has no members, until a rebalance moves this member there. The default
    /// is none.
    pub interim_zone: Option<Zone>,
    /// The capacity of this process, relative to the other members of its zone. It takes effect when the process forms or
    /// joins a cluster. The default, `None`, is 1, or the weight of the member that the process replaces.
    pub weight: Option<Weight>,
    /// The settings that a cluster must have for this process to join it, or to restart in it.
    pub(crate) expected: RingSettings,
    /// The password of the user `default`, unless there is a file.
    pub(crate) password: Option<Password>,
    /// Notified to reload the users and the certificates.
    pub(crate) reload: Arc<Notify>,
    /// The data directory to use if another process has locked the configured one.
    pub(crate) fallback_data: Option<PathBuf>,
}
