//! The mounts of a container. Nothing of the host is among them.
//!
//! | Paths | Contents |
//! | --- | --- |
//! | `/proc`, `/sys`, `/dev` | Made up |
//! | `/dev/shm`, `/dev/antithesis`, a tmpfs | A volume that is empty at each start |
//! | A volume that other nodes mount too | A volume of the run, which the faults of its latest user reach |
//! | All others | The node's volume, whose base has the image and the bind mounts |

use std::{io, rc::Rc, sync::Arc};

use harness::guest::{BaseTree as _, InodeKind, Volume};
use litemap::LiteMap;
use sim_image::{
    container::{Container, Storage},
    root::Root,
};

use super::location::{Location, Mount, OwnFile, OwnPath, within};
use crate::supervision::{SDK_DIRECTORY, SDK_FILE, SYSTEM_DIRECTORIES, names::SharedVolumes};

struct MountEntry {
    path: String,
    /// The root of its volume. That is at its own path only for a shared one.
    top: OwnPath,
    is_read_only: bool,
}

pub(crate) struct Mounts {
    pub(crate) container: Arc<Container>,
    /// One follows those that contain it.
    entries: Vec<MountEntry>,
    /// The base of each volume that has one.
    bases: LiteMap<Mount, Arc<Root>>,
    /// The paths in the container of the host's files that have been mapped.
    mapped_paths: LiteMap<String, String>,
}

impl Mounts {
    pub(super) fn new(
        container: &Arc<Container>,
        disk: &Volume,
        memory: &Volume,
        shared: &SharedVolumes,
    ) -> Self {
        let top = |mount, volume: &Volume, point: &str| OwnPath {
            mount,
            volume: volume.clone(),
            point: Rc::from(point),
            path: String::new(),
        };

        let mut entries = Vec::new();
        let mut bases = LiteMap::new_vec();
        bases.insert(Mount::Data, container.root.clone());
        let mut shared_names = Vec::new();
        for point in &container.mounts {
            let top = match &point.storage {
                Storage::Disk => top(Mount::Data, disk, ""),
                Storage::Memory(_) => top(Mount::Temporary, memory, ""),
                Storage::Shared(volume) => {
                    shared_names.push(&volume.name);
                    let first = shared_names.iter().position(|name| **name == volume.name);
                    let mount = Mount::Shared(first.unwrap_or_default() as u8);
                    bases.insert(mount, volume.root.clone());
                    top(mount, &shared.mount(volume, disk), &point.path)
                }
            };
            entries.push(MountEntry {
                path: point.path.clone(),
                top,
                is_read_only: point.is_read_only,
            });
        }

        let top = top(Mount::Temporary, memory, "");
        entries.push(MountEntry { path: SDK_DIRECTORY.into(), top, is_read_only: false });
        let mounts =
            Self { container: container.clone(), entries, bases, mapped_paths: LiteMap::new() };

        // If another node has put a file in the way, the program's own calls report that.
        for point in container.mounts.iter().filter(|point| !point.path.is_empty()) {
            let _ = mounts.install_point(&point.path);
        }
        mounts
    }

    /// Creates the file or the directory that a mount covers within a tmpfs or a shared volume, as Docker does. Without it no path
    /// would lead to the mount, and no listing show it. The node's own disk has all of them from its base.
    fn install_point(&self, point: &str) -> io::Result<()> {
        let Some((parent, _)) = point.rsplit_once('/') else { return Ok(()) };
        let top = &self.entry_of(parent).top;
        let path = within(point, &top.point).unwrap_or_default();
        if top.mount == Mount::Data {
            return Ok(());
        }

        let root = &self.container.root;
        let is_file =
            root.find(point).is_some_and(|inode| root.inode(inode).kind == InodeKind::File);
        if top.volume.status(path).is_err() {
            top.volume.install(&if is_file { path.into() } else { format!("{path}/") }, &[])?;
        }

        for end in path.match_indices('/').map(|(end, _)| end).chain([path.len()]) {
            if top.volume.owner(&top.volume.status(&path[..end])?).is_none() {
                top.volume.open(&path[..end])?.set_owner((0, 0))?;
            }
        }
        Ok(())
    }

    fn entry_of(&self, path: &str) -> &MountEntry {
        let entry = self.entries.iter().rev().find(|entry| within(path, &entry.path).is_some());
        entry.expect("the root contains every path")
    }

    pub(super) fn location_of(&self, path: &str) -> Location {
        let MountEntry { top, path: point, .. } = self.entry_of(path);
        let is_system = point.is_empty()
            && SYSTEM_DIRECTORIES.iter().any(|directory| within(path, directory).is_some());
        if is_system || path == SDK_FILE {
            return Location::System(path.into());
        }

        let path = within(path, &top.point).unwrap_or_default().into();
        Location::Own(top.with_path(path))
    }

    /// Returns the path of the mount that a path is in.
    pub(super) fn point_of(&self, path: &str) -> &str {
        &self.entry_of(path).path
    }

    pub(super) fn is_read_only(&self, path: &str) -> bool {
        self.entry_of(path).is_read_only
    }

    /// Iterates over the roots of the shared volumes.
    pub(super) fn shared_tops(&self) -> impl Iterator<Item = &OwnPath> {
        self.entries.iter().map(|entry| &entry.top).filter(|top| top.mount.is_shared())
    }

    pub(super) fn shared_volumes(&self) -> impl Iterator<Item = &Volume> {
        self.shared_tops().map(|top| &top.volume)
    }

    /// Returns the base of a file that has never changed, and its number in that.
    pub(crate) fn origin_of(&self, file: &OwnFile) -> Option<(Arc<Root>, u32)> {
        Some((self.bases.get(&file.key.mount)?.clone(), file.inode.base_file()?))
    }

    /// Notes that a file of the host is about to be mapped in place of one of the node's.
    pub(crate) fn note_mapping(&mut self, real_path: &str, file: &OwnFile) {
        self.mapped_paths.insert(real_path.into(), file.absolute().unwrap_or_default());
    }

    /// Returns the path in the container of a file of the host that has been mapped, or else the path as it is.
    pub(crate) fn mapped_path<'a>(&'a self, real_path: &'a str) -> &'a str {
        self.mapped_paths.get(real_path).map_or(real_path, String::as_str)
    }

    /// Iterates over the path, the type and the options of each mount.
    fn describe(&self) -> impl Iterator<Item = (String, &str, &str)> {
        let mounts = self.entries.iter().filter(|entry| entry.path != SDK_DIRECTORY).map(|entry| {
            let path = if entry.path.is_empty() { "/" } else { &entry.path };
            let kind = if entry.top.mount == Mount::Temporary { "tmpfs" } else { "ext4" };
            (path.replace(' ', r"\040"), kind, if entry.is_read_only { "ro" } else { "rw" })
        });
        mounts.chain([("/proc".into(), "proc", "rw")])
    }

    /// Formats `/proc/mounts`.
    pub(crate) fn table(&self) -> String {
        let line = |(path, kind, options)| format!("{kind} {path} {kind} {options} 0 0\n");
        self.describe().map(line).collect()
    }

    /// Formats the `mountinfo` of a process.
    pub(crate) fn details(&self) -> String {
        let line = |(id, (path, kind, options))| {
            format!("{id} 1 0:{id} / {path} {options} - {kind} {kind} {options}\n")
        };
        (1..).zip(self.describe()).map(line).collect()
    }
}
