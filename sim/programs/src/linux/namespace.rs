//! The tree of paths that a program sees.
//!
//! | Paths | Contents |
//! | --- | --- |
//! | `/data` | The node's volume, which faults reach |
//! | `/tmp`, `/var/tmp`, `/run`, `/dev/shm` | A volume that is empty at each start |
//! | `/proc`, `/sys`, `/dev`, some files of `/etc` | Made up, and the same on every host |
//! | All others | The host's, read-only |

use std::io::{self, ErrorKind};

use harness::guest::{Inode, ROOT, Volume};
use nix::errno::Errno;

use crate::supervision::TEMPORARY_DIRECTORIES;

/// The directories and the files that the supervisor makes up.
const DIRECTORIES: [&str; 3] = ["/proc", "/sys", "/dev"];
const SETTINGS: [&str; 12] = [
    "/etc/gai.conf",
    "/etc/group",
    "/etc/host.conf",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/mtab",
    "/etc/nsswitch.conf",
    "/etc/passwd",
    "/etc/resolv.conf",
    "/etc/timezone",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mount {
    Data = 1,
    Temporary = 2,
}

/// The identity of a file of the node's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FileKey {
    pub(super) mount: Mount,
    pub(super) number: u64,
}

/// A file or a directory on one of the node's volumes.
#[derive(Clone)]
pub(super) struct OwnFile {
    pub(super) inode: Inode,
    pub(super) key: FileKey,
}

/// A path within one of the node's volumes.
#[derive(Clone)]
pub(super) struct OwnPath {
    pub(super) mount: Mount,
    pub(super) volume: Volume,
    pub(super) path: String,
}

impl OwnPath {
    pub(super) fn open(&self) -> Result<OwnFile, Errno> {
        let inode = self.volume.open(&self.path).map_err(errno_of)?;
        Ok(OwnFile { key: FileKey { mount: self.mount, number: inode.number() }, inode })
    }
}

/// A resolved path. It has no `.` or `..`, and passes through no symbolic link.
#[derive(Clone)]
pub(super) enum Location {
    Own(OwnPath),
    Host(String),
    System(String),
}

impl Location {
    pub(super) fn absolute(&self) -> String {
        match self {
            Self::Own(own) => absolute(own.mount, &own.path),
            Self::Host(path) | Self::System(path) => path.clone(),
        }
    }
}

pub(super) fn absolute(mount: Mount, path: &str) -> String {
    match mount {
        Mount::Data if path.is_empty() => ROOT.into(),
        Mount::Data => format!("{ROOT}/{path}"),
        Mount::Temporary => format!("/{path}"),
    }
}

/// An entry of a directory, with its type as `getdents64` gives it.
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) number: u64,
    pub(super) kind: u8,
}

/// Returns what follows `directory` in `path`, without the slash, if the path is within it.
pub(super) fn within<'a>(path: &'a str, directory: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(directory)?;
    if rest.is_empty() { Some(rest) } else { rest.strip_prefix('/') }
}

fn is_system_path(path: &str) -> bool {
    SETTINGS.contains(&path)
        || DIRECTORIES.iter().any(|directory| within(path, directory).is_some())
}

#[allow(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
pub(super) fn errno_of(error: io::Error) -> Errno {
    match error.kind() {
        ErrorKind::NotFound => Errno::ENOENT,
        ErrorKind::AlreadyExists => Errno::EEXIST,
        ErrorKind::NotADirectory => Errno::ENOTDIR,
        ErrorKind::IsADirectory => Errno::EISDIR,
        ErrorKind::DirectoryNotEmpty => Errno::ENOTEMPTY,
        ErrorKind::InvalidFilename => Errno::ENAMETOOLONG,
        ErrorKind::InvalidInput => Errno::EINVAL,
        ErrorKind::PermissionDenied => Errno::EACCES,
        ErrorKind::ResourceBusy => Errno::EBUSY,
        ErrorKind::StorageFull => Errno::ENOSPC,
        ErrorKind::FileTooLarge => Errno::EFBIG,
        ErrorKind::WouldBlock => Errno::EAGAIN,
        ErrorKind::BrokenPipe => Errno::EPIPE,
        ErrorKind::ConnectionRefused => Errno::ECONNREFUSED,
        ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted => Errno::ECONNRESET,
        ErrorKind::TimedOut => Errno::ETIMEDOUT,
        ErrorKind::HostUnreachable => Errno::EHOSTUNREACH,
        _ => error.raw_os_error().map_or(Errno::EIO, Errno::from_raw),
    }
}

pub(super) struct Namespace {
    pub(super) data: Volume,
    temporary: Volume,
    /// The entries of the host's temporary directories that the program's command names.
    host_paths: Vec<String>,
}

impl Namespace {
    pub(super) fn new(data: Volume, host_paths: &[String]) -> Self {
        let temporary = data.scratch();
        for directory in TEMPORARY_DIRECTORIES {
            temporary
                .install(&format!("{}/", &directory[1..]), &[])
                .expect("a new volume has space");
        }
        Self { data, temporary, host_paths: host_paths.to_vec() }
    }

    /// Returns the location of an absolute path that is already resolved.
    pub(super) fn location_of(&self, path: &str) -> Location {
        let own = |mount, volume: &Volume, path: &str| {
            Location::Own(OwnPath { mount, volume: volume.clone(), path: path.into() })
        };

        // These are within the temporary directories, which would otherwise hide them.
        if self.host_paths.iter().any(|shown| within(path, shown).is_some()) {
            return Location::Host(path.into());
        }

        if let Some(rest) = within(path, ROOT) {
            own(Mount::Data, &self.data, rest)
        } else if TEMPORARY_DIRECTORIES.iter().any(|directory| within(path, directory).is_some()) {
            own(Mount::Temporary, &self.temporary, &path[1..])
        } else if is_system_path(path) {
            Location::System(path.into())
        } else {
            Location::Host(path.into())
        }
    }
}
