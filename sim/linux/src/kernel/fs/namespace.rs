//! The tree of paths that a program sees. A container has [its own](super::mounts), and a program of the host this one:
//!
//! | Paths | Contents |
//! | --- | --- |
//! | `/data` | The node's volume, which faults reach |
//! | `/tmp`, `/var/tmp`, `/run`, `/dev/shm` | A volume that is empty after each power failure. It lies over the host's entries that the command names |
//! | `/dev/antithesis`, but for the SDKs' file | On that volume too, if assertions are on |
//! | The project, at its [alias](sim_image::host::aliases) | The host's. The same volume lies over it |
//! | `/proc`, `/sys`, `/dev`, some files of `/etc` | Made up, and the same on every host |
//! | All others | The host's, read-only |

use std::{collections::BTreeSet, io, rc::Rc};

use harness::guest::{Inode, InodeKind, ROOT, Volume};
use libc::{CLOCK_REALTIME, S_IFDIR, S_IFMT, S_IFREG};
use sim_image::{
    container::{Access, Container, Storage},
    host::aliases::Aliases,
};

use super::{
    location::{FileKey, Location, Mount, OwnPath, within},
    mounts::Mounts,
    status::times_at,
};
use crate::{
    kernel::clock::Clock,
    platform::{HostFiles, MODIFIED_SECONDS},
    supervision::{Launch, SDK_DIRECTORY, SDK_FILE, SYSTEM_DIRECTORIES, TEMPORARY_DIRECTORIES},
};

/// The native library that Antithesis's SDKs would prefer to their file. Only a container has it.
pub(crate) const SDK_LIBRARY: &str = "/usr/lib/libvoidstar.so";

/// The size of the parts in which a file of the host is copied.
const COPY_BYTES: usize = 256 << 10;

/// The files that the supervisor makes up in place of the host's.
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

fn is_temporary_path(path: &str) -> bool {
    TEMPORARY_DIRECTORIES.iter().any(|directory| within(path, directory).is_some())
}

fn is_system_path(path: &str) -> bool {
    path == SDK_LIBRARY
        || SETTINGS.contains(&path)
        || SYSTEM_DIRECTORIES.iter().any(|directory| within(path, directory).is_some())
}

/// Gives the root of a new volume the time of the host's files. No call has created it, and archivers reject the year 1970.
fn date_root(volume: &Volume) -> io::Result<()> {
    volume.open("")?.update_times(|times, _| {
        if times.changed == 0 {
            *times = times_at(MODIFIED_SECONDS);
        }
    })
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
        let files = Self { volume: data.scratch(), copied: BTreeSet::new() };
        for directory in TEMPORARY_DIRECTORIES {
            files.install_directory(directory);
        }
        files
    }

    pub(crate) fn of_container(data: &Volume, container: &Container) -> Self {
        let files = Self { volume: data.scratch(), copied: BTreeSet::new() };
        let points = container.mounts.iter().filter_map(|point| match point.storage {
            Storage::Memory(access) => Some((point.path.as_str(), access)),
            Storage::Disk | Storage::Shared(_) => None,
        });
        for (path, access) in points.chain([(SDK_DIRECTORY, Access::TMPFS)]) {
            let directory = files.install_directory(path);
            directory.set_owner(access.owner).expect("the handle is new");
            directory.set_mode(access.mode).expect("the handle is new");
        }
        files
    }

    /// Creates a directory in which every user may create files.
    fn install_directory(&self, path: &str) -> Inode {
        let install = || {
            self.volume.install(&format!("{}/", &path[1..]), &[])?;
            let directory = self.volume.open(&path[1..])?;
            directory.set_mode(0o1777).map(|()| directory)
        };
        install().expect("a new volume has space")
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
    temporary: TemporaryFiles,
    host: HostFiles,
    /// The paths of the host over which the temporary volume lies.
    host_paths: Vec<String>,
    read_only: Vec<String>,
    /// With these, nothing of the host shows.
    mounts: Option<Mounts>,
    /// The roots of the node's two volumes.
    data_top: OwnPath,
    temporary_top: OwnPath,
}

impl Namespace {
    pub(crate) fn new(data: Volume, mut temporary: TemporaryFiles, launch: &Launch) -> Self {
        if launch.accepts_assertions {
            temporary.install_sdk_directory();
        }
        for path in &launch.hidden {
            temporary.hide(path);
        }

        let mounts = launch.container.as_ref().map(|container| {
            Mounts::new(container, &data, &temporary.volume, &launch.shared_volumes)
        });

        // A disk that has failed reports that to the program's own calls.
        for volume in mounts.iter().flat_map(Mounts::shared_volumes).chain([&data]) {
            let _ = date_root(volume);
        }

        // A program that is done never runs again, so it could not repeat what a power failure would take from the others.
        if launch.program.is_none() {
            mounts.iter().flat_map(Mounts::shared_volumes).for_each(Volume::settle);
        }

        let top = |mount, volume: &Volume, point| OwnPath {
            mount,
            volume: volume.clone(),
            point: Rc::from(point),
            path: String::new(),
        };

        Self {
            data_top: top(Mount::Data, &data, if mounts.is_some() { "" } else { ROOT }),
            temporary_top: top(Mount::Temporary, &temporary.volume, ""),
            mounts,
            temporary,
            host: HostFiles::new(launch),
            host_paths: launch.host_paths.clone(),
            read_only: launch.read_only.clone(),
        }
    }

    /// Returns the node's volume.
    pub(crate) fn data(&self) -> &Volume {
        &self.data_top.volume
    }

    /// Returns a path within the node's volume.
    pub(crate) fn data_path(&self, path: String) -> OwnPath {
        self.data_top.with_path(path)
    }

    /// Returns the files and the directories of the shared volumes that are not durable.
    pub(crate) fn unsynced_shared_paths(&self) -> Vec<OwnPath> {
        let mut paths = Vec::new();
        for top in self.mounts.iter().flat_map(Mounts::shared_tops) {
            paths.extend(top.volume.unsynced_paths().into_iter().map(|path| top.with_path(path)));
        }
        paths
    }

    /// Returns the mounts of a container, unless the node runs programs of the host.
    pub(crate) fn mounts(&self) -> Option<&Mounts> {
        self.mounts.as_ref()
    }

    pub(crate) fn mounts_mut(&mut self) -> Option<&mut Mounts> {
        self.mounts.as_mut()
    }

    /// Returns whether a path is in a container's mount that cannot be changed.
    pub(crate) fn is_read_only(&self, path: &str) -> bool {
        self.mounts.as_ref().is_some_and(|mounts| mounts.is_read_only(path))
    }

    pub(crate) fn is_mount_point(&self, path: &OwnPath) -> bool {
        self.mounts.as_ref().is_some_and(|mounts| {
            let path = path.absolute();
            mounts.point_of(&path) == path
        })
    }

    /// Returns whether a name can move between two paths.
    pub(crate) fn is_one_mount(&self, one: &OwnPath, other: &OwnPath) -> bool {
        match &self.mounts {
            Some(mounts) => mounts.point_of(&one.absolute()) == mounts.point_of(&other.absolute()),
            None => one.mount == other.mount,
        }
    }

    pub(crate) fn temporary(&self) -> &TemporaryFiles {
        &self.temporary
    }

    pub(crate) fn aliases(&self) -> &Aliases {
        self.host.aliases()
    }

    pub(crate) fn host(&mut self) -> &mut HostFiles {
        &mut self.host
    }

    /// Sets the clock from which files get their times.
    pub(crate) fn set_time(&self, clock: &Clock) {
        let now = clock.read(CLOCK_REALTIME);
        let shared = self.mounts.iter().flat_map(Mounts::shared_volumes);
        for volume in [self.data(), &self.temporary.volume].into_iter().chain(shared) {
            volume.set_wall_clock(now);
        }
    }

    fn is_shown(&self, path: &str) -> bool {
        self.host_paths.iter().any(|shown| within(path, shown).is_some())
    }

    /// Returns whether a path of the host is one of which the program may change a copy.
    pub(crate) fn is_overlaid(&self, path: &str) -> bool {
        self.is_shown(path) && self.read_only.iter().all(|code| within(path, code).is_none())
    }

    fn temporary_path(&self, path: &str) -> OwnPath {
        self.temporary_top.with_path(path[1..].into())
    }

    /// Returns the directory that holds the program's changes within one of the host. It is missing if there are none.
    pub(crate) fn changes_within(&self, path: &str) -> OwnPath {
        self.temporary_path(path)
    }

    /// Returns the file that takes the changes to the attributes of a made-up one, if there is any.
    pub(crate) fn stand_in_of(&self, location: &Location) -> Option<OwnPath> {
        matches!(location, Location::System(path) if path == SDK_FILE)
            .then(|| self.temporary_path(SDK_FILE))
    }

    /// Returns the location of an absolute path that is already resolved.
    pub(crate) fn location_of(&self, path: &str) -> Location {
        if let Some(mounts) = &self.mounts {
            mounts.location_of(path)
        } else if self.is_shown(path) && !self.temporary.has_copy_of(path) {
            Location::Host(path.into())
        } else if self.is_shown(path) {
            Location::Own(self.temporary_path(path))
        } else if let Some(rest) = within(path, ROOT) {
            Location::Own(self.data_path(rest.into()))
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
