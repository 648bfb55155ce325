//! Server options that extend [`Settings`](crate::server::Settings).

use std::path::PathBuf;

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
    /// The data directory to use if another process has locked the configured one.
    pub(crate) fallback_data: Option<PathBuf>,
}
