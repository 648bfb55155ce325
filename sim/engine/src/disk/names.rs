//! The directory: its current entries, and those that survive a power failure.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use crate::util::{random::Random, sort};

/// A file's identity, independent of its name, like an inode number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FileId(pub(super) u64);

/// A directory operation that is not yet durable.
#[derive(Clone, Debug)]
enum Change {
    Create(String, FileId),
    Rename(String, String),
    Remove(String),
}

impl Change {
    fn apply(&self, names: &mut BTreeMap<String, FileId>) {
        match self {
            Change::Create(name, id) => drop(names.insert(name.clone(), *id)),
            Change::Rename(from, to) => {
                // The paths within a directory lie between these two, because `0` follows `/`.
                let within = format!("{from}/")..format!("{from}0");
                let mut moved: Vec<_> = names.extract_if(within, |_, _| true).collect();
                moved.extend(names.remove_entry(from));
                for (path, id) in moved {
                    names.insert(format!("{to}{}", &path[from.len()..]), id);
                }
            }
            Change::Remove(name) => drop(names.remove(name)),
        }
    }
}

/// A change with the inodes whose fsync makes it durable.
#[derive(Clone, Debug)]
struct Unsynced {
    change: Change,
    directories: [Option<FileId>; 2],
    file: Option<FileId>,
}

/// Returns the path of the directory that holds an entry.
pub(super) fn parent_of(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

/// The entries of a directory, or by their paths those of a tree of directories.
#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    current: BTreeMap<String, FileId>,
    durable: BTreeMap<String, FileId>,
    /// The operations since the last directory fsync, in order.
    changes: Vec<Unsynced>,
    /// For each file of a base that has several names, the number of those that are only in the base so far.
    pub(super) untaken: BTreeMap<FileId, u32>,
}

impl Names {
    /// Returns the current entries.
    pub(super) fn current(&self) -> &BTreeMap<String, FileId> {
        &self.current
    }

    /// Iterates over the current entries whose paths have a prefix.
    pub(super) fn starting_with(&self, prefix: &str) -> impl Iterator<Item = (&String, &FileId)> {
        self.current
            .range(prefix.to_owned()..)
            .take_while(move |(path, _)| path.starts_with(prefix))
    }

    /// Returns the durable entries.
    pub(super) fn durable(&self) -> &BTreeMap<String, FileId> {
        &self.durable
    }

    pub(super) fn get(&self, name: &str) -> io::Result<FileId> {
        self.current.get(name).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Returns a file's name, for logs.
    pub(super) fn name(&self, id: FileId) -> String {
        let mut all = self.current.iter().chain(&self.durable);
        all.find(|(_, file_id)| **file_id == id)
            .map_or_else(|| "an unlinked file".to_string(), |(name, _)| name.clone())
    }

    /// Returns the files that have a name, or could regain one after a power failure.
    pub(super) fn referenced(&self) -> BTreeSet<FileId> {
        let named = self.current.values().chain(self.durable.values()).copied();
        let in_base = self.untaken.iter().filter(|(_, count)| **count > 0).map(|(id, _)| *id);
        named
            .chain(in_base)
            .chain(self.changes.iter().filter_map(|unsynced| unsynced.file))
            .collect()
    }

    fn change(&mut self, change: Change) {
        change.apply(&mut self.current);

        let (first, last) = match &change {
            Change::Create(path, _) | Change::Remove(path) => (path, path),
            Change::Rename(from, to) => (from, to),
        };
        let directories = [first, last].map(|path| self.current.get(parent_of(path)).copied());
        let file = self.current.get(last).copied();
        self.changes.push(Unsynced { change, directories, file });
    }

    /// Returns the number of operations that are not durable.
    pub(super) fn unsynced(&self) -> usize {
        self.changes.len()
    }

    /// Returns the directories that those operations concern.
    pub(super) fn unsynced_directories(&self) -> BTreeSet<FileId> {
        sort::set(self.changes.iter().flat_map(|unsynced| unsynced.directories).flatten())
    }

    /// Describes the operations that are not durable, oldest first.
    pub(super) fn describe_unsynced(&self) -> Vec<String> {
        let describe = |unsynced: &Unsynced| match &unsynced.change {
            Change::Create(path, _) => format!("the creation of {path}"),
            Change::Rename(from, to) => format!("the rename of {from} to {to}"),
            Change::Remove(path) => format!("the removal of {path}"),
        };
        self.changes.iter().map(describe).collect()
    }

    /// Checks that a name is valid and unused.
    pub(super) fn check_available(&self, name: &str) -> io::Result<()> {
        let is_plain = (1..=255).contains(&name.len())
            && ![".", ".."].contains(&name)
            && !name.contains(['/', '\0']);
        match (is_plain, self.current.contains_key(name)) {
            (true, false) => Ok(()),
            (true, true) => Err(io::ErrorKind::AlreadyExists.into()),
            (false, _) => Err(io::ErrorKind::InvalidFilename.into()),
        }
    }

    pub(super) fn link(&mut self, name: &str, id: FileId) {
        self.change(Change::Create(name.to_string(), id));
    }

    /// Adds an entry to a directory as if it had always been there. The directory may have another path after a power failure.
    pub(super) fn link_durably(&mut self, directory: FileId, path: &str, id: FileId) {
        self.current.insert(path.into(), id);

        let parent = parent_of(path);
        let likely = self.durable.get_key_value(parent);
        let found = likely.into_iter().chain(&self.durable).find(|(_, other)| **other == directory);
        if let Some((durable_parent, _)) = found {
            self.durable.insert(format!("{durable_parent}{}", &path[parent.len()..]), id);
        }
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.get(from)?;

        // A rename may replace its target, so only an invalid name is an error.
        if let Err(error) = self.check_available(to)
            && error.kind() != io::ErrorKind::AlreadyExists
        {
            return Err(error);
        }

        if from != to {
            self.move_entry(from, to);
        }
        Ok(())
    }

    /// Renames an entry with all that it holds. The caller has checked both paths.
    pub(super) fn move_entry(&mut self, from: &str, to: &str) {
        self.change(Change::Rename(from.to_string(), to.to_string()));
    }

    pub(super) fn remove(&mut self, name: &str) -> io::Result<()> {
        self.get(name)?;
        self.change(Change::Remove(name.to_string()));
        Ok(())
    }

    pub(super) fn sync(&mut self) {
        self.durable.clone_from(&self.current);
        self.changes.clear();
    }

    /// Makes the operations in one directory durable, with all that precede them.
    pub(super) fn sync_directory(&mut self, id: FileId) {
        self.sync_through(|unsynced| unsynced.directories.contains(&Some(id)));
    }

    /// Makes the names of a file durable, with all operations that precede them.
    pub(super) fn sync_file(&mut self, id: FileId) {
        self.sync_through(|unsynced| unsynced.file == Some(id));
    }

    fn sync_through(&mut self, is_needed: impl Fn(&Unsynced) -> bool) {
        let count = self.changes.iter().rposition(is_needed).map_or(0, |last| last + 1);
        self.commit(count);
    }

    fn commit(&mut self, count: usize) {
        for unsynced in self.changes.drain(..count) {
            unsynced.change.apply(&mut self.durable);
        }
    }

    /// Simulates a power failure, which keeps a random prefix of the unsynced operations. Returns the number lost.
    pub(super) fn power_off(&mut self, random: &mut Random) -> usize {
        let kept = random.random_range(0..=self.changes.len());
        self.commit(kept);
        self.current.clone_from(&self.durable);
        std::mem::take(&mut self.changes).len()
    }
}
