//! A tree of directories on a disk, with the rules and the error kinds of Linux.
//!
//! A path is relative to the root, whose own path is empty. It has no empty, `.` or `..` component, and passes through no
//! symbolic link.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
};

use super::{
    base::{Base, Origin},
    names::{FileId, parent_of},
    quota::{Quota, beyond_limit},
    state::State,
    status::{InodeKind, InodeStatus, InodeTimes, Owner},
    write_back::WriteBack,
};

const SECTOR_BYTES: usize = 512;
const MAX_NAME_BYTES: usize = 255;
/// The number of unsynced directory operations at which the file system commits them by itself.
const MAX_UNSYNCED_NAMES: usize = 8_192;

/// The parts of an inode that no crash changes.
#[derive(Clone)]
pub(super) struct Attributes {
    pub(super) kind: InodeKind,
    /// The latest name that it was given, for stories.
    pub(super) name: String,
    pub(super) mode: u32,
    pub(super) owner: Option<Owner>,
    pub(super) times: InodeTimes,
    /// Whether it is a named pipe. The disk stores that as an empty file.
    pub(super) is_fifo: bool,
    pub(super) has_been_linked: bool,
    pub(super) origin: Option<Origin>,
}

pub(super) struct Tree {
    pub(super) disk: State,
    pub(super) attributes: BTreeMap<FileId, Attributes>,
    pub(super) base: Option<Base>,
    /// An upper bound on the bytes in all files.
    stored_bytes: u64,
    pub(super) write_back: Option<WriteBack>,
}

fn is_within(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.starts_with('/'))
}

impl Tree {
    pub(super) fn new() -> Self {
        let mut disk = State::new(SECTOR_BYTES);
        disk.corrupts_holes = false;
        let mut tree = Self {
            disk,
            attributes: BTreeMap::new(),
            base: None,
            stored_bytes: 0,
            write_back: None,
        };
        tree.insert("", InodeKind::Directory, 0).expect("a new disk has space");
        tree.disk.names.sync();
        tree
    }

    /// Returns an independent copy with no open files.
    pub(super) fn copy(&self) -> Self {
        Self {
            disk: self.disk.copy(),
            attributes: self.attributes.clone(),
            base: self.base.clone(),
            stored_bytes: self.stored_bytes,
            write_back: self.write_back.clone(),
        }
    }

    pub(super) fn attributes(&mut self, id: FileId) -> &mut Attributes {
        self.attributes.get_mut(&id).expect("every inode has attributes")
    }

    pub(super) fn is_directory(&self, id: FileId) -> bool {
        self.attributes[&id].kind == InodeKind::Directory
    }

    pub(super) fn find(&mut self, path: &str) -> io::Result<FileId> {
        self.disk.names.get(path).or_else(|missing| {
            self.check_parent(path)?;
            self.take_entry(path).ok_or(missing)
        })
    }

    fn check_parent(&mut self, path: &str) -> io::Result<()> {
        if path.is_empty() {
            return Ok(());
        }
        let max_depth = self.disk.quota.max_depth;
        if path.split('/').count() > max_depth {
            return Err(beyond_limit(
                ErrorKind::InvalidFilename,
                format_args!("{max_depth} levels"),
            ));
        }
        let parent = self.find(parent_of(path))?;
        if !self.is_directory(parent) {
            return Err(ErrorKind::NotADirectory.into());
        }
        if path.rsplit('/').next().is_some_and(|name| name.len() > MAX_NAME_BYTES) {
            let limit = format_args!("{MAX_NAME_BYTES} bytes in one name");
            return Err(beyond_limit(ErrorKind::InvalidFilename, limit));
        }
        Ok(())
    }

    fn check_available(&mut self, path: &str) -> io::Result<()> {
        self.check_parent(path)?;
        if self.disk.names.get(path).is_ok() || self.take_entry(path).is_some() {
            return Err(ErrorKind::AlreadyExists.into());
        }
        if self.disk.names.current().len() > self.max_entries() {
            return Err(self.disk.quota.too_many_entries(path));
        }
        Ok(())
    }

    /// Returns the limit on its names. Those of a base do not count.
    fn max_entries(&self) -> usize {
        self.disk.quota.max_entries + self.base.as_ref().map_or(0, |base| base.taken_count)
    }

    pub(super) fn file_length(&self, id: FileId) -> u64 {
        match self.file_origin(id) {
            Some(origin) => origin.length,
            None => self.disk.files[&id].content.file_length() as u64,
        }
    }

    pub(super) fn status(&self, id: FileId) -> InodeStatus {
        let Attributes { kind, mode, times, .. } = &self.attributes[&id];
        let length = match kind {
            InodeKind::Symlink(target) => target.len() as u64,
            _ => self.file_length(id),
        };
        InodeStatus {
            number: id.0,
            kind: kind.clone(),
            length,
            links: self.links(id),
            mode: *mode,
            modified_us: times.modified.max(0).unsigned_abs() / 1_000,
        }
    }

    /// Returns the number of an inode's names. Each component of a path needs it, so the usual case takes no search.
    fn links(&self, id: FileId) -> u64 {
        if self.attributes[&id].has_been_linked {
            let names = self.disk.names.current().values().filter(|other| **other == id);
            names.count() as u64 + u64::from(self.disk.names.untaken.get(&id).copied().unwrap_or(0))
        } else {
            self.current_name(id).is_some().into()
        }
    }

    /// Lists the names in a directory, sorted.
    pub(super) fn list(&mut self, path: &str) -> io::Result<Vec<(String, FileId)>> {
        let directory = self.find(path)?;
        if !self.is_directory(directory) {
            return Err(ErrorKind::NotADirectory.into());
        }
        self.take_entries(path, directory);

        let mut entries = Vec::new();
        for (other, id) in self.disk.names.starting_with(path) {
            if !other.is_empty() && parent_of(other) == path {
                entries.push((other[path.len()..].trim_start_matches('/').to_owned(), *id));
            }
        }
        Ok(entries)
    }

    pub(super) fn create(&mut self, path: &str, kind: InodeKind, now: i64) -> io::Result<FileId> {
        self.check_available(path)?;
        if self.disk.files.len() > 2 * self.max_entries() {
            self.reclaim();
        }
        self.insert(path, kind, now)
    }

    fn insert(&mut self, path: &str, kind: InodeKind, now: i64) -> io::Result<FileId> {
        self.commit_resize();
        let id = self.disk.create_at(path)?;
        let mode = if kind == InodeKind::File { 0o644 } else { 0o755 };
        let times = InodeTimes { accessed: now, modified: now, changed: now };
        self.attributes.insert(
            id,
            Attributes {
                kind,
                name: path.into(),
                mode,
                owner: None,
                times,
                is_fifo: false,
                has_been_linked: false,
                origin: None,
            },
        );
        Ok(id)
    }

    /// Commits the directory operations, as a file system does by itself, and frees the files that they have removed.
    pub(super) fn reclaim(&mut self) {
        self.disk.names.sync();
        self.disk.free_unreferenced();
        self.attributes.retain(|id, _| self.disk.files.contains_key(id));
        self.count_stored_bytes();
    }

    /// Commits the directory operations if too many wait, as the file system does by itself.
    pub(super) fn limit_unsynced_names(&mut self) {
        if self.disk.names.unsynced() > MAX_UNSYNCED_NAMES {
            self.reclaim();
        }
    }

    fn count_stored_bytes(&mut self) {
        self.stored_bytes = self.disk.files.keys().map(|id| self.disk.stored_bytes(*id)).sum();
    }

    pub(super) fn set_quota(&mut self, quota: Quota) {
        self.disk.quota = quota;
        self.count_stored_bytes();
    }

    pub(super) fn link(&mut self, original: &str, link: &str) -> io::Result<()> {
        let id = self.find(original)?;
        self.check_available(link)?;
        if self.is_directory(id) {
            return Err(ErrorKind::PermissionDenied.into());
        }
        self.attributes(id).has_been_linked = true;
        self.commit_resize();
        self.disk.names.link(link, id);
        Ok(())
    }

    pub(super) fn remove_file(&mut self, path: &str) -> io::Result<()> {
        let id = self.find(path)?;
        if self.is_directory(id) {
            return Err(ErrorKind::IsADirectory.into());
        }
        self.commit_resize();
        self.disk.names.remove(path)
    }

    pub(super) fn remove_directory(&mut self, path: &str) -> io::Result<()> {
        if !self.list(path)?.is_empty() {
            return Err(ErrorKind::DirectoryNotEmpty.into());
        }
        if path.is_empty() {
            return Err(ErrorKind::ResourceBusy.into());
        }
        self.commit_resize();
        self.disk.names.remove(path)
    }

    /// Removes a path with all that it holds.
    pub(super) fn remove_all(&mut self, path: &str) -> io::Result<()> {
        let Ok(entries) = self.list(path) else { return self.remove_file(path) };
        for (name, _) in entries {
            self.remove_all(&format!("{path}/{name}"))?;
        }
        self.remove_directory(path)
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.check_parent(from)?;
        self.check_parent(to)?;
        let id = self.find(from)?;

        if from.is_empty() || to.is_empty() {
            return Err(ErrorKind::ResourceBusy.into());
        } else if is_within(to, from) {
            return Err(ErrorKind::InvalidInput.into());
        } else if is_within(from, to) {
            return Err(ErrorKind::DirectoryNotEmpty.into());
        }

        if let Ok(replaced) = self.find(to) {
            if replaced == id {
                return Ok(());
            } else if self.is_directory(id) && !self.list(to)?.is_empty() {
                return Err(ErrorKind::DirectoryNotEmpty.into());
            } else if !self.is_directory(id) && self.is_directory(replaced) {
                return Err(ErrorKind::IsADirectory.into());
            }

            // ext4 writes a file back before it replaces another: its mount option `auto_da_alloc`.
            if self.write_back.is_some() {
                self.disk.content(id).sync();
            }
        }

        self.commit_resize();
        self.disk.names.move_entry(from, to);
        for (path, id) in self.disk.names.starting_with(to) {
            let has_moved = path == to || is_within(path, to);
            if has_moved && let Some(attributes) = self.attributes.get_mut(id) {
                attributes.name.clone_from(path);
            }
        }
        Ok(())
    }

    pub(super) fn write(&mut self, id: FileId, at: u64, bytes: &[u8]) -> io::Result<()> {
        let end = at.saturating_add(bytes.len() as u64);
        self.disk.quota.check_length(end)?;
        self.take_contents(id)?;

        self.add_stored_bytes(id, self.disk.growth(id, &(at as usize..end as usize)))?;
        self.mark_dirty(id);
        self.disk.write(id, at, bytes)
    }

    /// Counts further data of a file, unless that exceeds the quota.
    pub(super) fn add_stored_bytes(&mut self, id: FileId, growth: u64) -> io::Result<()> {
        let quota = self.disk.quota;
        if self.stored_bytes + growth > quota.max_stored_bytes {
            self.reclaim();
        }
        if self.stored_bytes + growth > quota.max_stored_bytes {
            return Err(self.too_much_data(id));
        }

        self.stored_bytes += growth;
        Ok(())
    }

    fn too_much_data(&self, written: FileId) -> io::Error {
        let files = self.disk.files.keys().copied();
        let largest = files.max_by_key(|id| self.disk.stored_bytes(*id)).unwrap_or(written);
        let name = |id| self.attributes[&id].name.as_str();
        self.disk
            .quota
            .too_much_data(name(written), (name(largest), self.disk.stored_bytes(largest)))
    }

    pub(super) fn set_len(&mut self, id: FileId, length: u64) -> io::Result<()> {
        self.disk.quota.check_length(length)?;
        self.take_contents(id)?;
        if let Some(write_back) = &mut self.write_back
            && self.disk.content(id).file_length() as u64 != length
        {
            write_back.begin_resize(&mut self.disk, id);
        }

        self.mark_dirty(id);
        self.disk.set_len(id, length);
        Ok(())
    }

    /// Keeps the next directory operation from overtaking a resize.
    fn commit_resize(&mut self) {
        if let Some(write_back) = &mut self.write_back {
            write_back.commit_resize(&mut self.disk);
        }
    }

    fn mark_dirty(&mut self, id: FileId) {
        if let Some(write_back) = &mut self.write_back {
            write_back.mark_dirty(&mut self.disk, id);
        }
    }

    /// Returns a name that an inode has at present. That is its latest one, unless it has lost that.
    pub(super) fn current_name(&self, id: FileId) -> Option<&String> {
        let names = self.disk.names.current();
        let latest = names.get_key_value(&self.attributes[&id].name);
        latest.into_iter().chain(names).find(|(_, other)| **other == id).map(|(name, _)| name)
    }

    /// Gives each inode a name that has survived a power failure.
    pub(super) fn restore_names(&mut self) {
        for (path, id) in self.disk.names.current() {
            self.attributes.entry(*id).and_modify(|attributes| attributes.name.clone_from(path));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::util::random::Random;

    /// Returns the lengths of a file of 100 bytes that power failures leave after some changes, and whether it is renamed.
    fn outcomes(
        is_ext4: bool,
        change: impl Fn(&mut Tree, FileId) -> io::Result<()>,
    ) -> BTreeSet<(usize, bool)> {
        let outcome = |seed| {
            let mut tree = Tree::new();
            tree.write_back = is_ext4.then(WriteBack::default);
            let id = tree.create("old", InodeKind::File, 0).unwrap();
            tree.write(id, 0, &[1; 100]).unwrap();
            tree.disk.sync(id).unwrap();
            tree.disk.names.sync();

            change(&mut tree, id).unwrap();
            tree.disk.power_off(&mut Random::new(seed, "power"));
            (tree.disk.content(id).file_length(), tree.find("new").is_ok())
        };
        (0..100).map(outcome).collect()
    }

    #[test]
    fn journal_of_ext4_orders_resizes_and_renames() {
        for length in [0, 4_096] {
            let resize_first = |tree: &mut Tree, id| {
                tree.set_len(id, length as u64).and(tree.rename("old", "new"))
            };
            assert_eq!(outcomes(true, resize_first), [(length, false), (length, true)].into());
            assert!(outcomes(false, resize_first).contains(&(100, true)));

            let rename_first = |tree: &mut Tree, id| {
                tree.rename("old", "new").and(tree.set_len(id, length as u64))
            };
            assert_eq!(outcomes(true, rename_first), [(100, true), (length, true)].into());
            assert!(outcomes(false, rename_first).contains(&(length, false)));
        }
    }
}
