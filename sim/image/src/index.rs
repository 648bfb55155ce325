//! The tree of an image's files, without their contents.

use std::{collections::BTreeMap, sync::Arc};

use harness::{guest::Owner, low_level::text::excerpt};
use serde::{Deserialize, Serialize};

/// The number of the root directory.
pub(super) const ROOT: u32 = 0;

const MAX_ENTRIES: usize = 500_000;
/// The maximum size of all names and targets of links.
const MAX_TEXT_MEBIBYTES: usize = 32;
const MAX_NAME_BYTES: usize = 255;
const MAX_DEPTH: usize = 256;
/// The maximum number of symbolic links in a path, as on Linux.
const MAX_LINKS: usize = 40;

/// Where the bytes of a file are.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Place {
    /// At this path within the image's directory of the cache.
    Stored(String),
    Host(String),
    Memory(Vec<u8>),
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Content {
    Directory(BTreeMap<String, u32>),
    File { length: u64, place: Place },
    Link(String),
    Fifo,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Inode {
    pub(super) mode: u32,
    pub(super) owner: Owner,
    /// The time of its last change, in seconds since the Unix epoch.
    pub(super) modified: u64,
    pub(super) links: u32,
    pub(super) content: Content,
}

impl Inode {
    pub(super) fn new(mode: u32, owner: Owner, content: Content) -> Self {
        Self { mode, owner, modified: 0, links: 1, content }
    }

    /// Returns a directory that only the paths of its entries imply.
    pub(super) fn directory() -> Self {
        Self::new(0o755, (0, 0), Content::Directory(BTreeMap::new()))
    }
}

/// The treatment of a `..` at the root.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Escape {
    /// It is the root again, as for a program.
    Stay,
    Refuse,
}

/// Clones share the inodes that they do not change.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Index {
    inodes: Vec<Arc<Inode>>,
    entries: usize,
    text_bytes: usize,
}

fn leaves_root(path: &str) -> String {
    format!("the path {:?} leaves the root", excerpt(path.as_bytes()))
}

/// Splits a path into its names, without `.` and `..`.
pub(super) fn components(path: &str) -> Result<Vec<&str>, String> {
    let mut names = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => _ = names.pop().ok_or_else(|| leaves_root(path))?,
            _ => names.push(name),
        }
    }
    Ok(names)
}

impl Index {
    pub(super) fn new() -> Self {
        Self { inodes: vec![Arc::new(Inode::directory())], entries: 0, text_bytes: 0 }
    }

    pub(super) fn inode(&self, number: u32) -> &Inode {
        &self.inodes[number as usize]
    }

    pub(super) fn inode_mut(&mut self, number: u32) -> &mut Inode {
        Arc::make_mut(&mut self.inodes[number as usize])
    }

    pub(super) fn entries(&self, directory: u32) -> Option<&BTreeMap<String, u32>> {
        match &self.inode(directory).content {
            Content::Directory(entries) => Some(entries),
            _ => None,
        }
    }

    pub(super) fn entry(&self, directory: u32, name: &str) -> Option<u32> {
        self.entries(directory)?.get(name).copied()
    }

    /// Returns the inode at a path that passes through no link.
    pub(super) fn find(&self, names: &[impl AsRef<str>]) -> Option<u32> {
        names.iter().try_fold(ROOT, |directory, name| self.entry(directory, name.as_ref()))
    }

    /// Follows the links of a path, which need not exist, and returns its names.
    pub(super) fn resolve(&self, path: &str, escape: Escape) -> Result<Vec<String>, String> {
        let mut resolved: Vec<(&str, Option<u32>)> = Vec::new();
        let mut remaining: Vec<&str> = path.rsplit('/').collect();
        let mut links = 0;

        while let Some(name) = remaining.pop() {
            if name == ".." && resolved.pop().is_none() && escape == Escape::Refuse {
                return Err(format!("{}, through a link", leaves_root(path)));
            }
            if ["", ".", ".."].contains(&name) {
                continue;
            }

            let directory = resolved.last().map_or(Some(ROOT), |(_, number)| *number);
            let number = directory.and_then(|directory| self.entry(directory, name));
            if let Some(Content::Link(target)) = number.map(|number| &self.inode(number).content) {
                links += 1;
                resolved.truncate(if target.starts_with('/') { 0 } else { usize::MAX });
                remaining.extend(target.rsplit('/'));
            } else {
                resolved.push((name, number));
            }

            if links > MAX_LINKS || resolved.len() > MAX_DEPTH {
                return Err(format!(
                    "the path {:?} has more than {MAX_LINKS} links or {MAX_DEPTH} levels",
                    excerpt(path.as_bytes())
                ));
            }
        }
        Ok(resolved.into_iter().map(|(name, _)| name.into()).collect())
    }

    /// Returns the directory at a resolved path, and creates what is missing. `visit` gets each step.
    pub(super) fn make_directories(
        &mut self,
        names: &[String],
        mut visit: impl FnMut(u32, &str),
    ) -> Result<u32, String> {
        let mut directory = ROOT;
        for name in names {
            visit(directory, name);
            directory = match self.entry(directory, name) {
                Some(next) if self.entries(next).is_some() => next,
                Some(_) => {
                    let path = excerpt(names.join("/").as_bytes());
                    return Err(format!("the path {path:?} is not a directory"));
                }
                None => self.insert(directory, name, Inode::directory())?,
            };
        }
        Ok(directory)
    }

    /// Adds an inode to a directory, in place of any with that name.
    pub(super) fn insert(
        &mut self,
        directory: u32,
        name: &str,
        inode: Inode,
    ) -> Result<u32, String> {
        if let Content::Link(target) = &inode.content {
            self.text_bytes += target.len();
        }

        let number = self.inodes.len() as u32;
        self.link(directory, name, number)?;
        self.inodes.push(Arc::new(inode));
        Ok(number)
    }

    /// Gives an inode a name in a directory, in place of any other with that name.
    pub(super) fn link(&mut self, directory: u32, name: &str, number: u32) -> Result<(), String> {
        self.count_entry(name)?;
        if let Content::Directory(entries) = &mut self.inode_mut(directory).content {
            entries.insert(name.into(), number);
        }
        Ok(())
    }

    /// Counts an entry against the limits. One that is later replaced still counts.
    pub(super) fn count_entry(&mut self, name: &str) -> Result<(), String> {
        self.entries += 1;
        self.text_bytes += name.len();

        if name.len() > MAX_NAME_BYTES || name.contains('\0') {
            let name = excerpt(name.as_bytes());
            Err(format!("the name {name:?} exceeds {MAX_NAME_BYTES} bytes, or has a zero byte"))
        } else if self.entries > MAX_ENTRIES {
            Err(format!("there are more than {MAX_ENTRIES} files and directories"))
        } else if self.text_bytes > MAX_TEXT_MEBIBYTES << 20 {
            Err(format!("the names and links exceed {MAX_TEXT_MEBIBYTES} MiB"))
        } else {
            Ok(())
        }
    }

    pub(super) fn remove(&mut self, directory: u32, name: &str) {
        if let Content::Directory(entries) = &mut self.inode_mut(directory).content {
            entries.remove(name);
        }
    }

    /// Counts the names of each inode, and empties those that have none. Returns the places of their contents.
    pub(super) fn count_links(&mut self) -> Vec<Place> {
        let mut links = vec![0; self.inodes.len()];
        let mut pending = vec![ROOT];
        while let Some(number) = pending.pop() {
            links[number as usize] += 1;
            pending.extend(self.entries(number).into_iter().flat_map(BTreeMap::values));
        }

        let mut unused = Vec::new();
        for (number, links) in (0..).zip(links) {
            let inode = self.inode_mut(number);
            inode.links = links;
            if links == 0
                && let Content::File { place, .. } =
                    std::mem::replace(&mut inode.content, Content::Fifo)
            {
                unused.push(place);
            }
        }
        unused
    }
}
