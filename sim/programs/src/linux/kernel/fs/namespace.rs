//! The tree of paths that a program sees.
//!
//! | Paths | Contents |
//! | --- | --- |
//! | `/data` | The node's volume, which faults reach |
//! | `/tmp`, `/var/tmp`, `/run`, `/dev/shm` | A volume that is empty at each start |
//! | `/proc`, `/sys`, `/dev`, some files of `/etc` | Made up, and the same on every host |
//! | All others | The host's, read-only |

use harness::guest::{Inode, ROOT, Volume};
use nix::errno::Errno;

use crate::{
    linux::{abi::errno_of, platform::HostFiles},
    supervision::TEMPORARY_DIRECTORIES,
};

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
pub(crate) enum Mount {
    Data = 1,
    Temporary = 2,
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
}

impl OwnFile {
    pub(crate) fn absolute(&self) -> Result<String, Errno> {
        Ok(absolute(self.key.mount, &self.inode.path().map_err(errno_of)?))
    }
}

/// A path within one of the node's volumes.
#[derive(Clone)]
pub(crate) struct OwnPath {
    pub(crate) mount: Mount,
    pub(crate) volume: Volume,
    pub(crate) path: String,
}

impl OwnPath {
    pub(crate) fn open(&self) -> Result<OwnFile, Errno> {
        let inode = self.volume.open(&self.path).map_err(errno_of)?;
        Ok(OwnFile { key: FileKey { mount: self.mount, number: inode.number() }, inode })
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
            Self::Own(own) => absolute(own.mount, &own.path),
            Self::Host(path) | Self::System(path) => path.clone(),
        }
    }
}

fn absolute(mount: Mount, path: &str) -> String {
    match mount {
        Mount::Data if path.is_empty() => ROOT.into(),
        Mount::Data => format!("{ROOT}/{path}"),
        Mount::Temporary => format!("/{path}"),
    }
}

/// Returns what follows `directory` in `path`, without the slash, if the path is within it.
pub(crate) fn within<'a>(path: &'a str, directory: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(directory)?;
    if rest.is_empty() { Some(rest) } else { rest.strip_prefix('/') }
}

fn is_system_path(path: &str) -> bool {
    SETTINGS.contains(&path)
        || DIRECTORIES.iter().any(|directory| within(path, directory).is_some())
}

pub(crate) struct Namespace {
    data: Volume,
    temporary: Volume,
    host: HostFiles,
    /// The entries of the host's temporary directories that the program's command names.
    host_paths: Vec<String>,
}

impl Namespace {
    pub(crate) fn new(data: Volume, host_paths: &[String]) -> Self {
        let temporary = data.scratch();
        for directory in TEMPORARY_DIRECTORIES {
            temporary
                .install(&format!("{}/", &directory[1..]), &[])
                .expect("a new volume has space");
        }
        Self { data, temporary, host: HostFiles::default(), host_paths: host_paths.to_vec() }
    }

    /// Returns the node's volume.
    pub(crate) fn data(&self) -> &Volume {
        &self.data
    }

    pub(crate) fn host(&mut self) -> &mut HostFiles {
        &mut self.host
    }

    /// Returns the location of an absolute path that is already resolved.
    pub(crate) fn location_of(&self, path: &str) -> Location {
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
