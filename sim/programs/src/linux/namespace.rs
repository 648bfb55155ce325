//! The tree of paths that a program sees.
//!
//! | Paths | Contents |
//! | --- | --- |
//! | `/data` | The node's volume, which faults reach |
//! | `/tmp`, `/var/tmp`, `/run`, `/dev/shm` | A volume that is empty at each start |
//! | `/proc`, `/sys`, `/dev`, some files of `/etc` | Made up, and the same on every host |
//! | All others | The host's, read-only |

use std::io::{self, ErrorKind};

use harness::guest::{InodeKind, ROOT, Volume};
use libc::*;
use nix::errno::Errno;

use super::{
    object::{Object, OwnFile},
    state::Supervisor,
    system_files::{SystemFile, is_system_path},
};
use crate::supervision::TEMPORARY_DIRECTORIES;

/// The maximum number of symbolic links in a path, as on Linux.
const MAX_LINKS: usize = 40;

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

fn absolute(mount: Mount, path: &str) -> String {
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

    /// Returns the place of an absolute path that is already resolved.
    pub(super) fn place(&self, path: &str) -> Location {
        let own = |mount, volume: &Volume, path: &str| {
            Location::Own(OwnPath { mount, volume: volume.clone(), path: path.into() })
        };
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

impl Supervisor {
    /// Returns the path of an open file or directory.
    pub(super) fn path_of(&mut self, fd: c_int) -> Result<Option<String>, Errno> {
        let description = self.description(fd)?;
        if let Some(file) = description.own_file() {
            return Ok(Some(absolute(file.key.mount, &file.inode.path().map_err(errno_of)?)));
        }
        Ok(match &*description.object.borrow() {
            Object::Directory(directory) => Some(directory.location.absolute()),
            Object::HostFile { path, .. } => Some(path.clone()),
            _ => None,
        })
    }

    /// Resolves a path in the program's memory, relative to a directory's descriptor.
    pub(super) fn locate(
        &mut self,
        directory: c_int,
        address: u64,
        follows: bool,
    ) -> Result<Location, Errno> {
        let path = self.load_path(address)?;
        self.resolve(directory, &path, follows)
    }

    /// Resolves a path. Its last component need not exist, and is followed only if `follows` says so.
    pub(super) fn resolve(
        &mut self,
        directory: c_int,
        path: &str,
        follows: bool,
    ) -> Result<Location, Errno> {
        let start = match path.chars().next() {
            None => return Err(Errno::ENOENT),
            Some('/') => String::new(),
            Some(_) if directory == AT_FDCWD => self.process().directory.clone(),
            Some(_) => self.path_of(directory)?.ok_or(Errno::ENOTDIR)?,
        };
        let components = |path: &str| {
            Vec::from_iter(path.rsplit('/').filter(|name| !name.is_empty()).map(str::to_owned))
        };

        let mut resolved = start.trim_end_matches('/').to_owned();
        let mut remaining = components(path);
        let mut links = 0;
        while let Some(name) = remaining.pop() {
            let parent = resolved.len();
            match name.as_str() {
                "." => continue,
                ".." if !resolved.is_empty()
                    && self.status_at(&self.namespace.place(&resolved))?.kind() != S_IFDIR =>
                {
                    return Err(Errno::ENOTDIR);
                }
                ".." => {
                    resolved.truncate(resolved.rfind('/').unwrap_or(0));
                    continue;
                }
                _ => resolved.extend(["/", &name]),
            }
            if remaining.is_empty() && !follows && !path.ends_with('/') {
                break;
            }

            let Some(target) = self.link_target(&self.namespace.place(&resolved)) else { continue };
            links += 1;
            if links > MAX_LINKS {
                return Err(Errno::ELOOP);
            }
            resolved.truncate(if target.starts_with('/') { 0 } else { parent });
            remaining.extend(components(&target));
        }

        let location = self.namespace.place(if resolved.is_empty() { "/" } else { &resolved });
        if path.ends_with('/')
            && self.status_at(&location).is_ok_and(|status| status.kind() != S_IFDIR)
        {
            return Err(Errno::ENOTDIR);
        }
        Ok(location)
    }

    /// Returns the target of a symbolic link, or `None` for anything else.
    pub(super) fn link_target(&mut self, location: &Location) -> Option<String> {
        match location {
            Location::Own(own) => match own.volume.status(&own.path).ok()?.kind {
                InodeKind::Symlink(target) => Some(target),
                _ => None,
            },
            Location::Host(path) => {
                std::fs::read_link(path).ok()?.into_os_string().into_string().ok()
            }
            Location::System(path) => match self.system_file(path)? {
                SystemFile::Link(target) => Some(target),
                _ => None,
            },
        }
    }

    /// Requires a location that the program may change, and reports any other.
    pub(super) fn own(&mut self, location: Location) -> Result<OwnPath, Errno> {
        match location {
            Location::Own(own) => Ok(own),
            other => self.refuse(
                format_args!("a change to {}, which is outside {ROOT}", other.absolute()),
                Errno::EROFS,
            ),
        }
    }

    /// Converts the error of a change to a volume. One of the simulation's limits fails the run.
    pub(super) fn changed<T>(&mut self, result: io::Result<T>) -> Result<T, Errno> {
        match result {
            Err(error)
                if matches!(error.kind(), ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge) =>
            {
                self.exceed(format!("fills its disk: {error}. Configure smaller files"))
            }
            result => result.map_err(errno_of),
        }
    }
}
