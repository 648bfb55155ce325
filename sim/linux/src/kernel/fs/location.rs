//! The places to which a path can lead, and the node's own files at them.

use std::rc::Rc;

use harness::guest::{Inode, InodeTimes, Volume};
use nix::errno::Errno;

use crate::abi::errno_of;

/// One of the volumes that a node has mounted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mount {
    Data,
    Temporary,
    /// One that other nodes mount too, by its number among the node's.
    Shared(u8),
}

impl Mount {
    pub(crate) fn is_shared(self) -> bool {
        matches!(self, Self::Shared(_))
    }

    /// Returns whether its files can survive a power failure, and so need an fsync.
    pub(crate) fn is_on_disk(self) -> bool {
        self != Self::Temporary
    }
}

/// The identity of a file of the node's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FileKey {
    pub(crate) mount: Mount,
    pub(crate) number: u64,
}

/// A file or a directory on one of the node's volumes.
#[derive(Clone)]
pub(crate) struct OwnFile {
    pub(crate) inode: Inode,
    pub(crate) key: FileKey,
    point: Rc<str>,
}

impl OwnFile {
    /// Returns a path that leads to it, unless it has been removed.
    pub(crate) fn absolute(&self) -> Result<String, Errno> {
        let path = self.inode.current_path().map_err(errno_of)?.ok_or(Errno::ENOENT)?;
        Ok(absolute(&self.point, &path))
    }

    /// Notes a change to its attributes or its names.
    pub(crate) fn mark_changed(&self) -> Result<(), Errno> {
        self.inode.update_times(|times, now| times.changed = now).map_err(errno_of)
    }

    /// Notes a change to its contents or its entries.
    pub(crate) fn mark_modified(&self) -> Result<(), Errno> {
        self.inode.update_times(InodeTimes::modify).map_err(errno_of)
    }
}

/// A path within one of the node's volumes.
#[derive(Clone)]
pub(crate) struct OwnPath {
    pub(crate) mount: Mount,
    pub(crate) volume: Volume,
    /// The absolute path of the volume's root, without a final slash.
    pub(super) point: Rc<str>,
    pub(crate) path: String,
}

impl OwnPath {
    pub(crate) fn parent(&self) -> Self {
        let path = self.path.rsplit_once('/').map_or("", |(parent, _)| parent).into();
        self.with_path(path)
    }

    /// Returns another path within the same volume.
    pub(crate) fn with_path(&self, path: String) -> Self {
        Self { mount: self.mount, volume: self.volume.clone(), point: self.point.clone(), path }
    }

    pub(crate) fn absolute(&self) -> String {
        absolute(&self.point, &self.path)
    }

    /// Returns its last component.
    pub(crate) fn name(&self) -> &str {
        self.path.rsplit_once('/').map_or(&self.path, |(_, name)| name)
    }

    pub(crate) fn open(&self) -> Result<OwnFile, Errno> {
        let inode = self.volume.open(&self.path).map_err(errno_of)?;
        let key = FileKey { mount: self.mount, number: inode.number() };
        Ok(OwnFile { inode, key, point: self.point.clone() })
    }
}

/// A resolved path. It has no `.` or `..`, and passes through no symbolic link.
#[derive(Clone)]
pub(crate) enum Location {
    Own(OwnPath),
    Host(String),
    System(String),
}

impl Location {
    pub(crate) fn absolute(&self) -> String {
        match self {
            Self::Own(own) => own.absolute(),
            Self::Host(path) | Self::System(path) => path.clone(),
        }
    }
}

fn absolute(point: &str, path: &str) -> String {
    if path.is_empty() && !point.is_empty() { point.into() } else { format!("{point}/{path}") }
}

/// Returns what follows `directory` in `path`, without the slash, if the path is within it.
pub(crate) fn within<'a>(path: &'a str, directory: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(directory)?;
    if rest.is_empty() { Some(rest) } else { rest.strip_prefix('/') }
}
