//! The taking of names and contents from a volume's [base](super::base).

use std::{collections::BTreeMap, io, sync::Arc};

use super::{
    base::{Base, BaseInode, BaseTree, Origin},
    inode::Inode,
    names::{FileId, parent_of},
    status::{InodeKind, InodeTimes},
    tree::{Attributes, Tree},
    volume::Volume,
};

/// The id of a base's inode is this plus its number, and so does not depend on the order of lookups.
const FIRST_ID: u64 = 1 << 32;

/// The size of the parts in which a file is copied. A part of zeros becomes a hole.
const COPY_BYTES: usize = 256 << 10;

fn attributes_of(path: &str, number: u32, inode: BaseInode) -> Attributes {
    let BaseInode { kind, is_fifo, mode, owner, modified, length, links } = inode;
    let has_origin = kind == InodeKind::Directory || length > 0;

    Attributes {
        kind,
        name: path.into(),
        mode,
        owner: Some(owner),
        times: InodeTimes { accessed: modified, modified, changed: modified },
        is_fifo,
        has_been_linked: links > 1,
        origin: has_origin.then_some(Origin { number, length }),
    }
}

impl Tree {
    /// Adds the base's entry at a path whose directory is in the tree, unless there is none or it has been added before.
    pub(super) fn take_entry(&mut self, path: &str) -> Option<FileId> {
        let base = self.base.as_mut()?;
        let parent = self.disk.names.get(parent_of(path)).ok()?;
        let directory = self.attributes[&parent].origin?.number;
        let name = path.rsplit('/').next()?;

        let number = base.tree.entry(directory, name)?;
        if !base.taken.entry(directory).or_default().insert(name.into()) {
            return None;
        }
        base.taken_count += 1;

        let id = FileId(FIRST_ID + u64::from(number));
        let inode = base.tree.inode(number);
        if inode.links > 1 {
            let untaken = self.disk.names.untaken.entry(id).or_insert(inode.links);
            *untaken = untaken.saturating_sub(1);
        }

        // Another name may have brought the inode already.
        if self.disk.add_inode(id) {
            self.attributes.insert(id, attributes_of(path, number, inode));
        }
        self.disk.names.link_durably(parent, path, id);
        Some(id)
    }

    /// Adds all further entries of a directory.
    pub(super) fn take_entries(&mut self, path: &str, directory: FileId) {
        let Some((base, origin)) = self.base.as_ref().zip(self.attributes[&directory].origin)
        else {
            return;
        };

        let separator = if path.is_empty() { "" } else { "/" };
        for name in base.tree.names(origin.number) {
            self.take_entry(&format!("{path}{separator}{name}"));
        }
    }

    /// Returns the origin of a file that has never changed.
    pub(super) fn file_origin(&self, id: FileId) -> Option<Origin> {
        self.base.as_ref()?;
        self.attributes[&id].origin.filter(|_| !self.is_directory(id))
    }

    /// Reads from an offset of a file, and returns the number of bytes.
    pub(super) fn read(&mut self, id: FileId, at: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let Some((base, origin)) = self.base.as_ref().zip(self.file_origin(id)) else {
            return Ok(self.disk.read(id, at, buffer));
        };

        let count = origin.length.saturating_sub(at).min(buffer.len() as u64) as usize;
        if count > 0 {
            base.tree.read_at(origin.number, at, &mut buffer[..count])?;
        }
        Ok(count)
    }

    /// Copies the contents of a file from the base, before its first change.
    pub(super) fn take_contents(&mut self, id: FileId) -> io::Result<()> {
        let Some(origin) = self.file_origin(id) else { return Ok(()) };
        self.add_stored_bytes(id, origin.length)?;

        let zeros = vec![0; COPY_BYTES];
        let mut part = zeros.clone();
        for at in (0..origin.length).step_by(COPY_BYTES) {
            let count = self.read(id, at, &mut part)?;
            if !zeros.starts_with(&part[..count]) {
                self.disk.content(id).write(at as usize, &part[..count], None);
                self.disk.content(id).sync();
            }
        }

        self.disk.set_len(id, origin.length);
        self.disk.content(id).sync();
        self.attributes(id).origin = None;
        Ok(())
    }
}

impl Volume {
    /// Gives a new volume the contents of a base's directory.
    pub fn install_base(&self, base: Arc<dyn BaseTree>, directory: u32) {
        self.read(|tree| {
            let root = tree.find("").expect("a tree has a root");
            *tree.attributes(root) = attributes_of("", directory, base.inode(directory));
            tree.base = Some(Base { tree: base, taken: BTreeMap::new(), taken_count: 0 });
        });
    }
}

impl Inode {
    /// Returns the number of the base's inode that has its contents, if it is a file that is not empty and has never changed.
    pub fn base_file(&self) -> Option<u32> {
        Some(self.read(|tree| tree.file_origin(self.id)).ok()??.number)
    }
}
