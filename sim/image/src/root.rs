//! The files with which a container starts: those of its image, and over them those of the host that it mounts.

use std::{
    fs::{
        File, Metadata, {self},
    },
    io::{
        Read as _, Seek as _, SeekFrom, {self},
    },
    path::{Path, PathBuf},
    sync::Arc,
};

use harness::guest::{BaseInode, BaseTree, InodeKind, Owner};
use xxhash_rust::xxh3::Xxh3;

use super::{
    Image,
    index::{
        Content, Escape, Index, Inode, Place, {self},
    },
    voidstar,
};
use crate::{
    host::{
        directory_copy::{children, mode_of, text_of},
        generated::is_left_out,
    },
    text::file_name,
};

/// The maximum size of a table of accounts.
const MAX_TEXT_BYTES: u64 = 1 << 20;
/// The maximum size of the host's files in one root, which are read once for its hash, and their maximum depth.
const MAX_MOUNTED_GIBIBYTES: u64 = 4;
const MAX_MOUNTED_DEPTH: usize = 128;
/// The time of the host's files, which is before that of any run. A checkout or a `touch` must not change a run.
const MOUNTED_SECONDS: u64 = 1_600_000_000;

/// The directories in which an image may have a `libvoidstar.so` of its own, which reports nothing.
const LIBRARY_DIRECTORIES: [&str; 5] =
    ["/lib", "/usr/lib64", "/usr/local/lib", "/usr/lib/x86_64-linux-gnu", "/opt/antithesis/lib"];

pub struct Root {
    image: Arc<Image>,
    index: Index,
    /// The hash of all that it has beyond the image.
    additions: Xxh3,
    mounted_bytes: u64,
    /// The paths of the host that no mount shows.
    excluded: Vec<PathBuf>,
}

/// Returns the mode of a mounted file without what the user's umask decides, as Git stores it. A private file stays private.
fn portable_mode(metadata: &Metadata) -> u32 {
    let mode = mode_of(metadata);
    let portable = if metadata.is_dir() || mode & 0o100 != 0 { 0o755 } else { 0o644 };
    match mode & 0o077 {
        0 => portable & 0o700,
        _ if mode & 0o002 != 0 => mode & 0o1777,
        _ => portable,
    }
}

/// Assembly.
impl Root {
    pub(super) fn new(image: &Arc<Image>, excluded: &[PathBuf]) -> Self {
        let index = image.index.clone();
        Self {
            image: image.clone(),
            index,
            additions: Xxh3::new(),
            mounted_bytes: 0,
            excluded: excluded.into(),
        }
    }

    pub(super) fn hash(&self) -> u64 {
        self.additions.digest()
    }

    /// Returns the absolute path without links to which a path leads.
    pub fn resolve(&self, path: &str) -> Result<String, String> {
        Ok(format!("/{}", self.index.resolve(path, Escape::Stay)?.join("/")))
    }

    /// Returns a directory, and creates it if it is missing.
    pub(super) fn make_directory(&mut self, path: &str) -> Result<u32, String> {
        let names = self.index.resolve(path, Escape::Stay)?;
        self.index.make_directories(&names, |_, _| {})
    }

    /// Returns the directory of a path, which it creates, and the last name of that.
    fn make_parent(&mut self, path: &str) -> Result<(u32, String), String> {
        let mut names = self.index.resolve(path, Escape::Stay)?;
        let name = names.pop().ok_or("nothing can be mounted at /")?;
        self.additions.update(path.as_bytes());
        Ok((self.index.make_directories(&names, |_, _| {})?, name))
    }

    /// Gives a path the image's own directory, even if a mount has covered that.
    pub(super) fn restore_directory(&mut self, path: &str) -> Result<(), String> {
        let original = &self.image.index;
        let found = original.find(&original.resolve(path, Escape::Stay)?);
        match found.filter(|number| original.entries(*number).is_some()) {
            Some(number) => {
                let (directory, name) = self.make_parent(path)?;
                self.index.link(directory, &name, number)
            }
            None => self.make_directory(path).map(drop),
        }
    }

    /// Removes a name, without following it.
    pub(super) fn remove(&mut self, directory: &str, name: &str) -> Result<(), String> {
        let directory = self.make_directory(directory)?;
        self.index.remove(directory, name);
        Ok(())
    }

    pub(super) fn add_empty_directory(&mut self, path: &str, owner: Owner) -> Result<(), String> {
        let (directory, name) = self.make_parent(path)?;
        self.index.insert(directory, &name, Inode { owner, ..Inode::directory() }).map(drop)
    }

    pub(super) fn add_file(&mut self, path: &str, bytes: &[u8], mode: u32) -> Result<(), String> {
        let (directory, name) = self.make_parent(path)?;
        self.additions.update(bytes);

        let content =
            Content::File { length: bytes.len() as u64, place: Place::Memory(bytes.into()) };
        self.index.insert(directory, &name, Inode::new(mode, (0, 0), content)).map(drop)
    }

    /// Adds our `libvoidstar.so`, also in place of the image's own.
    pub(super) fn add_sdk_library(&mut self) -> Result<(), String> {
        let mut paths = LIBRARY_DIRECTORIES.map(|it| format!("{it}/{}", voidstar::NAME)).to_vec();
        paths.retain(|path| self.find(path).is_some());
        paths.push(voidstar::PATH.into());

        for path in paths {
            let (directory, name) = self.make_parent(&path)?;
            let place = Place::Stored(voidstar::STORED_PATH.into());
            let content = Content::File { length: voidstar::LIBRARY_BYTES, place };
            self.index.insert(directory, &name, Inode::new(0o755, (0, 0), content))?;
        }
        Ok(())
    }

    /// Puts a file or a directory of the host at a path. As in Docker, one that is missing is an empty directory.
    pub(super) fn mount(&mut self, path: &str, source: &Path, owner: Owner) -> Result<(), String> {
        let source = match source.canonicalize() {
            Ok(source) => source,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if self.find(path).is_some_and(|number| self.index.entries(number).is_none()) {
                    return Err(format!("there is no file {} to put there", file_name(source)));
                }
                return self.add_empty_directory(path, owner);
            }
            Err(error) => return Err(format!("cannot read {}: {error}", file_name(source))),
        };
        if !source.is_file() && !source.is_dir() {
            return Err(format!(
                "{} is a socket or a device, and nothing of the host can answer in a run",
                file_name(&source)
            ));
        }

        let (directory, name) = self.make_parent(path)?;
        let mut pending = vec![(directory, name, source, 0)];
        while let Some((directory, name, source, depth)) = pending.pop() {
            let Some(inode) = self.describe_host_file(&name, &source, owner)? else { continue };
            let is_directory = matches!(inode.content, Content::Directory(_));
            let number = self.index.insert(directory, &name, inode)?;
            if depth > MAX_MOUNTED_DEPTH {
                return Err(format!("a mount has more than {MAX_MOUNTED_DEPTH} levels"));
            }

            for child in if is_directory { children(&source)? } else { Vec::new() } {
                // A commit, or a failure that the test has saved, must not change a run.
                let name = text_of(child.file_name().unwrap_or_default().as_ref())?;
                if name != ".git" && !self.excluded.contains(&child) && !is_left_out(&child) {
                    pending.push((number, name, child, depth + 1));
                }
            }
        }
        Ok(())
    }

    /// Describes a file of the host, and adds it to the hash. A socket, a FIFO or a device is left out.
    fn describe_host_file(
        &mut self,
        name: &str,
        path: &Path,
        owner: Owner,
    ) -> Result<Option<Inode>, String> {
        let unreadable = |error| format!("cannot read {}: {error}", file_name(path));
        let metadata = path.symlink_metadata().map_err(unreadable)?;
        let mode = portable_mode(&metadata);

        let content = if metadata.is_symlink() {
            let target = text_of(&fs::read_link(path).map_err(unreadable)?)?;
            self.additions.update(target.as_bytes());
            Content::Link(target)
        } else if metadata.is_dir() {
            Inode::directory().content
        } else if metadata.is_file() {
            self.mounted_bytes += metadata.len();
            if self.mounted_bytes > MAX_MOUNTED_GIBIBYTES << 30 {
                let path = file_name(path);
                return Err(format!("the mounts exceed {MAX_MOUNTED_GIBIBYTES} GiB, at {path}"));
            }

            let mut file = File::open(path).map_err(unreadable)?.take(metadata.len());
            let mut buffer = [0; 16 << 10];
            while let count @ 1.. = file.read(&mut buffer).map_err(unreadable)? {
                self.additions.update(&buffer[..count]);
            }
            Content::File { length: metadata.len(), place: Place::Host(text_of(path)?) }
        } else {
            return Ok(None);
        };

        self.additions.update(format!("{name} {mode}").as_bytes());
        Ok(Some(Inode { modified: MOUNTED_SECONDS, ..Inode::new(mode, owner, content) }))
    }
}

/// Reading.
impl Root {
    /// The number of `/`.
    pub const TOP: u32 = index::ROOT;

    /// Returns the inode to which a path leads.
    pub fn find(&self, path: &str) -> Option<u32> {
        self.index.find(&self.index.resolve(path, Escape::Stay).ok()?)
    }

    /// Returns the inode at a path from the top that is relative, and passes through no link.
    pub fn find_without_links(&self, path: &str) -> Option<u32> {
        self.index.find(&path.split('/').collect::<Vec<_>>())
    }

    /// Returns the start of a text file, which is empty if there is none.
    pub(super) fn read_text(&self, path: &str) -> String {
        let read = |file| {
            let mut bytes = vec![0; self.inode(file).length.min(MAX_TEXT_BYTES) as usize];
            self.read_at(file, 0, &mut bytes).ok().map(|()| bytes)
        };
        String::from_utf8_lossy(&self.find(path).and_then(read).unwrap_or_default()).into()
    }

    fn place(&self, file: u32) -> Option<&Place> {
        match &self.index.inode(file).content {
            Content::File { place, .. } => Some(place),
            _ => None,
        }
    }

    /// Returns the path of a file's contents on the host, unless they are in memory.
    pub fn real_path(&self, file: u32) -> Option<String> {
        match self.place(file)? {
            Place::Stored(path) => Some(format!("{}/{path}", self.image.directory.display())),
            Place::Host(path) => Some(path.clone()),
            Place::Memory(_) => None,
        }
    }

    /// Returns where the cache may keep a changed copy of one of the image's programs, under the same name.
    pub fn path_for_copy(&self, file: u32) -> Option<String> {
        let Place::Stored(path) = self.place(file)? else { return None };
        let (number, name) = path.split_once('/')?;
        Some(format!("{}/{number}.copy/{name}", self.image.directory.display()))
    }
}

impl BaseTree for Root {
    fn inode(&self, number: u32) -> BaseInode {
        let Inode { mode, owner, modified, links, content } = self.index.inode(number);
        let (kind, length) = match content {
            Content::Directory(_) => (InodeKind::Directory, 0),
            Content::File { length, .. } => (InodeKind::File, *length),
            Content::Link(target) => (InodeKind::Symlink(target.clone()), 0),
            Content::Fifo => (InodeKind::File, 0),
        };

        let mut inode = BaseInode::new(kind, *mode);
        inode.is_fifo = matches!(content, Content::Fifo);
        inode.owner = *owner;
        inode.modified = modified.saturating_mul(1_000_000_000).try_into().unwrap_or(i64::MAX);
        inode.length = length;
        inode.links = *links;
        inode
    }

    fn entry(&self, directory: u32, name: &str) -> Option<u32> {
        self.index.entry(directory, name)
    }

    fn names(&self, directory: u32) -> Vec<String> {
        self.index.entries(directory).into_iter().flat_map(|it| it.keys().cloned()).collect()
    }

    fn read_at(&self, file: u32, at: u64, buffer: &mut [u8]) -> io::Result<()> {
        if let Some(Place::Memory(bytes)) = self.place(file) {
            return bytes.get(at as usize..).unwrap_or_default().read_exact(buffer);
        }

        let mut file = File::open(self.real_path(file).ok_or(io::ErrorKind::InvalidInput)?)?;
        if at > 0 {
            file.seek(SeekFrom::Start(at))?;
        }
        file.read_exact(buffer)
    }
}
