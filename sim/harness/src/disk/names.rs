//! The directory: its current entries, and those that survive a power failure.

use std::{collections::BTreeMap, io};

use crate::util::random::Random;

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
                if let Some(id) = names.remove(from) {
                    names.insert(to.clone(), id);
                }
            }
            Change::Remove(name) => drop(names.remove(name)),
        }
    }
}

/// The entries of a directory.
#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    current: BTreeMap<String, FileId>,
    durable: BTreeMap<String, FileId>,
    /// The operations since the last directory fsync, in order.
    changes: Vec<Change>,
}

impl Names {
    /// Returns the current entries.
    pub(super) fn current(&self) -> &BTreeMap<String, FileId> {
        &self.current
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

    /// Returns whether a file has a name, or could regain one after a power failure.
    pub(super) fn references(&self, id: FileId) -> bool {
        let given =
            |change: &Change| matches!(change, Change::Create(_, file_id) if *file_id == id);
        self.current.values().chain(self.durable.values()).any(|file_id| *file_id == id)
            || self.changes.iter().any(given)
    }

    fn change(&mut self, change: Change) {
        change.apply(&mut self.current);
        self.changes.push(change);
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

    pub(super) fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.get(from)?;
        match self.check_available(to) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            Ok(()) | Err(_) => {}
        }
        if from != to {
            self.change(Change::Rename(from.to_string(), to.to_string()));
        }
        Ok(())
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

    /// Simulates a power failure, which keeps a random prefix of the unsynced operations. Returns the number lost.
    pub(super) fn power_off(&mut self, random: &mut Random) -> usize {
        let kept = random.random_range(0..=self.changes.len());
        self.changes[..kept].iter().for_each(|change| change.apply(&mut self.durable));
        self.current.clone_from(&self.durable);
        std::mem::take(&mut self.changes).len() - kept
    }
}
