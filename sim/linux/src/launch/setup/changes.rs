//! The changes that a set-up has made to an image. A prepared disk holds only these.

use std::io;

use harness::guest::{BaseTree as _, InodeKind, InodeStatus, Owner, Volume};
use serde::{Deserialize, Serialize};
use sim_image::{host::file_tree::FileTree, root::Root};

/// All of them but the new files, which are in a [`FileTree`].
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Changes {
    /// The paths of the image that are gone, or replaced.
    removed: Vec<String>,
    attributes: Vec<Attributes>,
}

#[derive(Serialize, Deserialize)]
struct Attributes {
    path: String,
    mode: u32,
    owner: Owner,
}

impl Changes {
    pub(super) fn capture(volume: &Volume, root: &Root) -> io::Result<(FileTree, Self)> {
        let mut changes = Self::default();
        changes.add_removals(volume, root, "", Root::TOP);

        let tree = FileTree::capture_where(volume, |path, status| {
            changes.compare(volume, root, path, status)
        })?;
        Ok((tree, changes))
    }

    /// Notes how a file differs from the image's, and returns whether it is a new one.
    fn compare(&mut self, volume: &Volume, root: &Root, path: &str, status: &InodeStatus) -> bool {
        let original = root.find_without_links(path);
        let is_same = |number: &u32| {
            let inode = root.inode(*number);
            let has_contents =
                status.kind == InodeKind::File && status.length.max(inode.length) > 0;
            inode.kind == status.kind
                && inode.is_fifo == volume.is_fifo(status)
                && (!has_contents
                    || volume.open(path).is_ok_and(|it| it.base_file() == Some(*number)))
        };

        let kept = original.filter(is_same);
        match (kept, original) {
            (Some(number), _) => self.add_removals(volume, root, &format!("{path}/"), number),
            (None, Some(_)) => self.removed.push(path.into()),
            (None, None) => {}
        }

        let owner = volume.owner(status).unwrap_or_default();
        let inode = kept.map(|number| root.inode(number));
        if inode.is_none_or(|inode| inode.mode != status.mode || inode.owner != owner) {
            self.attributes.push(Attributes { path: path.into(), mode: status.mode, owner });
        }
        kept.is_none()
    }

    /// Notes the entries of one of the image's directories that the volume no longer has.
    fn add_removals(&mut self, volume: &Volume, root: &Root, prefix: &str, directory: u32) {
        let paths = root.names(directory).into_iter().map(|name| format!("{prefix}{name}"));
        self.removed.extend(paths.filter(|path| volume.status(path).is_err()));
    }

    /// Applies them durably to a volume that has only the image.
    pub(super) fn install(&self, tree: &FileTree, volume: &Volume) -> Result<(), String> {
        let failure = |path: &str, error: io::Error| format!("cannot change /{path}: {error}");
        for path in &self.removed {
            volume.install_removal(path).map_err(|error| failure(path, error))?;
        }

        tree.install(volume, "")?;
        for Attributes { path, mode, owner } in &self.attributes {
            let set = volume.open(path).and_then(|it| it.set_mode(*mode).and(it.set_owner(*owner)));
            set.map_err(|error| failure(path, error))?;
        }
        Ok(())
    }
}
