//! The tree of paths that a program sees.
//!
//! | Paths | Contents |
//! | --- | --- |
//! | `/data` | The node's volume, which faults reach |
//! | `/tmp`, `/var/tmp`, `/run`, `/dev/shm` | A volume that is empty after each power failure. It lies over the host's entries that the command names |
//! | `/dev/antithesis`, but for the SDKs' file | On that volume too, if assertions are on |
//! | A project in which a command runs in place | The host's. The same volume lies over it |
//! | `/proc`, `/sys`, `/dev`, some files of `/etc` | Made up, and the same on every host |
//! | All others | The host's, read-only |

use std::{collections::BTreeSet, io};

use harness::guest::{Inode, InodeKind, InodeTimes, ROOT, Volume};
use libc::{CLOCK_REALTIME, S_IFDIR, S_IFMT, S_IFREG};
use nix::errno::Errno;

use crate::{
    linux::{abi::errno_of, kernel::clock::Clock, platform::HostFiles},
    supervision::{Launch, SDK_DIRECTORY, SDK_FILE, TEMPORARY_DIRECTORIES},
};

/// The native library that Antithesis's SDKs would prefer to their file. No node has it.
pub(crate) const SDK_LIBRARY: &str = "/usr/lib/libvoidstar.so";

/// The size of the parts in which a file of the host is copied.
const COPY_BYTES: usize = 256 << 10;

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
    /// Returns a path that leads to it, unless it has been removed.
    pub(crate) fn absolute(&self) -> Result<String, Errno> {
        let path = self.inode.current_path().map_err(errno_of)?.ok_or(Errno::ENOENT)?;
        Ok(absolute(self.key.mount, &path))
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
    pub(crate) path: String,
}

impl OwnPath {
    pub(crate) fn parent(&self) -> Self {
        let path = self.path.rsplit_once('/').map_or("", |(parent, _)| parent).into();
        Self { mount: self.mount, volume: self.volume.clone(), path }
    }

    /// Returns its last component.
    pub(crate) fn name(&self) -> &str {
        self.path.rsplit_once('/').map_or(&self.path, |(_, name)| name)
    }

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

fn is_temporary_path(path: &str) -> bool {
    TEMPORARY_DIRECTORIES.iter().any(|directory| within(path, directory).is_some())
}

fn is_system_path(path: &str) -> bool {
    path == SDK_LIBRARY
        || SETTINGS.contains(&path)
        || DIRECTORIES.iter().any(|directory| within(path, directory).is_some())
}

/// The contents of the temporary directories.
#[derive(Clone)]
pub(crate) struct TemporaryFiles {
    volume: Volume,
    /// The paths of the host that the program has changed. The volume has them from then on, with all beneath them.
    copied: BTreeSet<String>,
}

impl TemporaryFiles {
    pub(crate) fn new(data: &Volume) -> Self {
        let volume = data.scratch();
        for directory in TEMPORARY_DIRECTORIES {
            let path = &directory[1..];
            let installed = volume.install(&format!("{path}/"), &[]);
            installed
                .and_then(|()| volume.open(path)?.set_mode(0o1777))
                .expect("a new volume has space");
        }
        Self { volume, copied: BTreeSet::new() }
    }

    /// Creates the directory of the SDKs' file, with a stand-in for that. A listing shows it, and it keeps the directory in place.
    fn install_sdk_directory(&self) {
        let path = &SDK_FILE[1..];
        if self.volume.status(path).is_err() {
            let installed = self.volume.install(path, &[]);
            installed
                .and_then(|()| self.volume.open("dev")?.set_mode(0o555))
                .expect("a new volume has space");
        }
    }

    /// Makes a path of the host look as if the program had removed it.
    fn hide(&mut self, path: &str) {
        let parent = path.rfind('/').map_or("", |end| &path[1..=end]);
        if self.volume.install(parent, &[]).is_ok() {
            self.copied.insert(path.into());
        }
    }

    fn has_copy_of(&self, path: &str) -> bool {
        let ancestors = path.match_indices('/').map(|(end, _)| &path[..end]);
        ancestors.chain([path]).any(|ancestor| self.copied.contains(ancestor))
    }
}

pub(crate) struct Namespace {
    data: Volume,
    temporary: TemporaryFiles,
    host: HostFiles,
    /// The paths of the host over which the temporary volume lies.
    host_paths: Vec<String>,
    read_only: Vec<String>,
}

impl Namespace {
    pub(crate) fn new(data: Volume, mut temporary: TemporaryFiles, launch: &Launch) -> Self {
        if launch.accepts_assertions {
            temporary.install_sdk_directory();
        }
        for path in &launch.hidden {
            temporary.hide(path);
        }

        Self {
            data,
            temporary,
            host: HostFiles::default(),
            host_paths: launch.host_paths.clone(),
            read_only: launch.read_only.clone(),
        }
    }

    /// Returns the node's volume.
    pub(crate) fn data(&self) -> &Volume {
        &self.data
    }

    pub(crate) fn temporary(&self) -> &TemporaryFiles {
        &self.temporary
    }

    pub(crate) fn host(&mut self) -> &mut HostFiles {
        &mut self.host
    }

    /// Sets the clock from which files get their times.
    pub(crate) fn set_time(&self, clock: &Clock) {
        let now = clock.read(CLOCK_REALTIME);
        self.data.set_wall_clock(now);
        self.temporary.volume.set_wall_clock(now);
    }

    fn is_shown(&self, path: &str) -> bool {
        self.host_paths.iter().any(|shown| within(path, shown).is_some())
    }

    /// Returns whether a path of the host is one of which the program may change a copy.
    pub(crate) fn is_overlaid(&self, path: &str) -> bool {
        self.is_shown(path) && self.read_only.iter().all(|code| within(path, code).is_none())
    }

    fn temporary_path(&self, path: &str) -> OwnPath {
        OwnPath {
            mount: Mount::Temporary,
            volume: self.temporary.volume.clone(),
            path: path[1..].into(),
        }
    }

    /// Returns the file that takes the changes to the attributes of a made-up one, if there is any.
    pub(crate) fn stand_in_of(&self, location: &Location) -> Option<OwnPath> {
        matches!(location, Location::System(path) if path == SDK_FILE)
            .then(|| self.temporary_path(SDK_FILE))
    }

    /// Returns the location of an absolute path that is already resolved.
    pub(crate) fn location_of(&self, path: &str) -> Location {
        if self.is_shown(path) && !self.temporary.has_copy_of(path) {
            Location::Host(path.into())
        } else if self.is_shown(path) {
            Location::Own(self.temporary_path(path))
        } else if let Some(rest) = within(path, ROOT) {
            Location::Own(OwnPath {
                mount: Mount::Data,
                volume: self.data.clone(),
                path: rest.into(),
            })
        } else if is_temporary_path(path)
            || within(path, SDK_DIRECTORY).is_some() && path != SDK_FILE
        {
            Location::Own(self.temporary_path(path))
        } else if is_system_path(path) {
            Location::System(path.into())
        } else {
            Location::Host(path.into())
        }
    }

    /// Lists a directory of the host, with the program's changes to it.
    pub(crate) fn list_host(&mut self, path: &str) -> io::Result<BTreeSet<String>> {
        let mut names = BTreeSet::from_iter(self.host.list(path)?);
        if self.is_overlaid(path) {
            names.retain(|name| !self.temporary.copied.contains(&format!("{path}/{name}")));
            let own = self.temporary.volume.list(&path[1..]).unwrap_or_default();
            names.extend(own.into_iter().map(|(name, _)| name));
        }
        Ok(names)
    }

    /// Returns what stands for a path of the host in the temporary volume: its copy, or the directory that holds the
    /// copies of its entries.
    pub(crate) fn copy_of(&self, path: &str) -> Option<FileKey> {
        if !self.is_overlaid(path) {
            return None;
        }
        self.temporary_path(path).open().ok().map(|copy| copy.key)
    }

    /// Moves an overlaid path, which need not exist, to the temporary volume.
    pub(crate) fn copy_up(&mut self, path: &str) -> io::Result<OwnPath> {
        let own = self.temporary_path(path);
        let parent = own.parent().path;
        self.host.status(&format!("/{parent}/."))?;
        own.volume.install(&format!("{parent}/"), &[])?;

        self.copy_tree(path)?;
        self.temporary.copied.insert(path.into());
        Ok(own)
    }

    fn copy_tree(&mut self, path: &str) -> io::Result<()> {
        let OwnPath { volume, path: copy, .. } = self.temporary_path(path);
        let Ok(status) = self.host.status(path) else { return Ok(()) };

        let inode = match status.mode & S_IFMT {
            _ if self.temporary.copied.contains(path) => return Ok(()),
            S_IFDIR => {
                volume.install(&format!("{copy}/"), &[])?;
                for name in BTreeSet::from_iter(self.host.list(path)?) {
                    self.copy_tree(&format!("{path}/{name}"))?;
                }
                volume.open(&copy)?
            }
            S_IFREG => {
                // It is copied in parts, so that the volume's limit stops a huge file.
                let inode = volume.create(&copy, InodeKind::File)?;
                let original = self.host.open(path)?;
                for at in (0..status.length).step_by(COPY_BYTES) {
                    inode.write_at(at, &original.read(at, COPY_BYTES)?)?;
                }
                inode
            }
            _ => volume.create(
                &copy,
                self.host.link_target(path).map_or(InodeKind::Socket, InodeKind::Symlink),
            )?,
        };
        inode.set_mode(status.mode & 0o7777)
    }
}
