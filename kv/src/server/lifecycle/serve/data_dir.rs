//! Selection of the data directory at startup: the configured one, or a separate default for each process that shares a
//! working directory.
//!
//! The *shared* directory is the default that all those processes try first. A process's *own* directory has
//! the same name, followed by its peer address. A directory's *owner* is the peer address of the member in
//! it.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use tracing::info;

use crate::server::{
    config::{
        options::Options,
        settings::{Settings, Start},
    },
    storage::data_dir::{DataDir, InUse, is_in_use, last_journal, owner_of},
};

/// Maximum characters of a hostname in a directory name, which is limited to 255 bytes.
const MAX_HOST_CHARS: usize = 200;

/// The owner of the shared directory.
enum Owner {
    ThisProcess,
    Another,
    Unknown,
}

impl Options {
    /// Picks the data directory of a process that was given none: `shared`, unless that belongs to a member at another peer
    /// address. Changes nothing on disk.
    ///
    /// # Errors
    ///
    /// Both `shared` and the process's own directory hold a member at its address. Or the process would form a new cluster
    /// beside the directory of a stopped member, which may be its own under an earlier address.
    pub(crate) fn pick_data_dir(&mut self, shared: &Path, settings: &Settings) -> Result<PathBuf> {
        let peer = settings.advertise_peer.as_str();
        let own = own_dir(shared, peer);
        let shared_owner = match owner_of(shared) {
            Some(owner) if owner == peer => Owner::ThisProcess,
            Some(_) => Owner::Another,
            None => Owner::Unknown,
        };
        let has_own_journal = last_journal(&own).is_some();

        let has_data = has_own_journal || matches!(shared_owner, Owner::ThisProcess);
        if !has_data
            && matches!(settings.start, Start::Form { .. })
            && let Some((dir, owner)) = stopped_member(shared)
        {
            bail!(
                "{0} holds a stopped member at {owner}, but this node is at {peer}; nothing was changed. To continue that \
                 member at the new address, add --data {0}. To start an empty node, name another directory with --data",
                dir.display()
            );
        }

        match shared_owner {
            Owner::ThisProcess if has_own_journal => bail!(
                "both {} and {} hold a member at {peer}; nothing was changed; choose one with --data",
                shared.display(),
                own.display()
            ),
            Owner::ThisProcess => Ok(shared.to_path_buf()),
            Owner::Another | Owner::Unknown if has_own_journal => Ok(own),
            Owner::Another => {
                info!(dir = ?own, "default data directory belongs to another peer address; using a new one");
                Ok(own)
            }
            // Processes that start together all get here. Those that fail to lock `shared` fall back to their own.
            Owner::Unknown => {
                self.fallback_data = Some(own);
                Ok(shared.to_path_buf())
            }
        }
    }
}

/// Finds a default directory that holds a member, and that no process uses. Returns it with its owner.
fn stopped_member(shared: &Path) -> Option<(PathBuf, String)> {
    let name = shared.file_name()?.to_str()?;
    let parent = shared.parent().filter(|parent| *parent != Path::new(""));
    let entries = std::fs::read_dir(parent.unwrap_or(Path::new("."))).ok()?;
    let mut dirs: Vec<PathBuf> =
        entries.flatten().map(|entry| shared.with_file_name(entry.file_name())).collect();
    dirs.sort();

    // Only the names count that a process picks by itself, so that an operator's copy blocks nothing.
    dirs.into_iter().find_map(|dir| {
        dir.file_name()?.to_str()?.strip_prefix(name)?;
        let owner = owner_of(&dir)?;
        let is_default = dir == shared || dir == own_dir(shared, &owner);
        (is_default && !is_in_use(&dir)).then_some((dir, owner))
    })
}

/// Returns `orrery-data-127.0.0.1-17002` for `orrery-data` and `127.0.0.1:17002`.
fn own_dir(shared: &Path, peer: &str) -> PathBuf {
    let (host, port) = peer.rsplit_once(':').unwrap_or((peer, ""));
    let safe = |c: char| if c.is_ascii_alphanumeric() || ".-".contains(c) { c } else { '_' };
    let host: String = host.chars().take(MAX_HOST_CHARS).map(safe).collect();

    let mut name = shared.as_os_str().to_owned();
    name.push(format!("-{host}-{port}"));
    name.into()
}

/// Returns whether the data directory holds the journal of a member. Changes nothing on disk.
///
/// # Errors
///
/// It holds none, and [`Options::require_data`] is set.
pub fn has_journal(data: Option<&Path>, options: &Options) -> Result<bool> {
    let has_journal = data.and_then(last_journal).is_some();
    ensure!(has_journal || !options.require_data, missing(data));
    Ok(has_journal)
}

/// Returns the error message for `--require-data` without data.
pub fn missing(data: Option<&Path>) -> String {
    let Some(data) = data else { return "data is required, but no data directory is set".into() };
    let cause =
        std::fs::read_dir(data).err().map(|error| format!(" ({error})")).unwrap_or_default();
    format!(
        "--require-data: {} holds no member's data{cause}; nothing was changed. Check that its volume is mounted and that \
         --data is right; to start as a new node, omit --require-data",
        data.display()
    )
}

/// Locks the data directory, or returns `None` if there is none. If another process holds the lock, this locks the
/// fallback instead, and stores its path in `settings`.
///
/// # Errors
///
/// See [`DataDir::lock_dir`].
pub fn lock(settings: &mut Settings, options: &Options) -> Result<Option<DataDir>> {
    let Some(data) = &mut settings.data else { return Ok(None) };
    let locked = DataDir::lock_dir(data);

    let is_in_use = locked.as_ref().is_err_and(|error| error.is::<InUse>());
    if is_in_use
        && !options.require_data
        && let Some(fallback) = &options.fallback_data
    {
        info!(dir = ?fallback, "default data directory is in use; using a new one");
        data.clone_from(fallback);
        return DataDir::lock_dir(data).map(Some);
    }
    locked.map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_directory_is_one_path_component_named_after_the_address() {
        let name = |peer| own_dir(Path::new("data"), peer).into_os_string();
        assert_eq!(name("127.0.0.1:17002"), "data-127.0.0.1-17002");
        assert_eq!(name("[::1]:7"), "data-___1_-7");
        assert_eq!(name("../up:7"), "data-.._up-7");
        assert!(name(format!("{}:7", "h".repeat(300)).leak()).len() <= 255);
    }
}
