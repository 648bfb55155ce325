//! Facts about the real process and its host.

pub use std::{env::consts::OS, process::id as process_id};
use std::{
    fs,
    path::{Path, PathBuf},
};

use rustix::process::{Resource, getrlimit, setrlimit};
use tracing::warn;

/// Reads a file under `/proc`. Returns an empty string on failure.
pub fn read_proc(name: &str) -> String {
    fs::read_to_string(format!("/proc/{name}")).unwrap_or_default()
}

/// Lists a directory under `/proc`. Returns `None` on failure.
pub fn list_proc(name: &str) -> Option<Vec<PathBuf>> {
    let entries = fs::read_dir(format!("/proc/{name}")).ok()?;
    Some(entries.flatten().map(|entry| entry.path()).collect())
}

/// Returns the bytes of memory that the resource limits allow, or `None` if they are unlimited.
pub fn memory_rlimit() -> Option<u64> {
    // Allocators reserve address space that they never touch: glibc takes 64 MiB for each thread.
    let address_space = getrlimit(Resource::As).current.map(|limit| limit / 2);
    address_space.into_iter().chain(getrlimit(Resource::Data).current).min()
}

/// Raises the soft open-file limit to the hard limit. Returns the limit in force, or `None` if there is none.
pub fn raise_open_file_limit() -> Option<u64> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        warn!(error = %error, "failed to raise the open-file limit");
    }
    getrlimit(Resource::Nofile).current
}

/// Returns a path as replies show it: unchanged.
pub fn reported_path(path: &Path) -> &Path {
    path
}

/// Returns true: a real process spreads the tokens of a cluster that it forms.
pub fn spreads_tokens() -> bool {
    true
}

/// Returns `None`: a real process speaks every version of the peer protocol.
pub fn protocol_cap() -> Option<u16> {
    None
}
