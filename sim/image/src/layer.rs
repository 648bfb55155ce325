//! The merging of layers, by the section "Image Layer Filesystem Changeset" of the OCI image specification.
//!
//! An entry replaces what has its path, except that a directory keeps the entries of one beneath it. A *whiteout* `.wh.NAME`
//! removes a name, and an opaque one all names of its directory. Both hide only what lower layers have brought, wherever they
//! stand in their own. Devices are left out, because a node has its own `/dev`.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    fs::{
        File, {self},
    },
    io::{
        BufWriter, Read, Seek, SeekFrom, Write as _, {self},
    },
    path::Path,
};

use harness::low_level::text::excerpt;
use tar::{Entries, Entry, EntryType};

use super::index::{Content, Escape, Index, Inode, Place, ROOT, components};
use crate::text::path::path_text;

/// The maximum size of the files in all layers.
pub(super) const MAX_GIBIBYTES: u64 = 16;
/// The maximum size of the headers of one entry, which the reader holds in memory.
const MAX_HEADER_BYTES: u64 = 1 << 20;
const MAX_PATH_BYTES: usize = 4_096;

const WHITEOUT_PREFIX: &str = ".wh.";
const OPAQUE_WHITEOUT: &str = ".wh..wh..opq";

const ELF_MAGIC: &[u8] = b"\x7fELF";
const WRITE_BUFFER_BYTES: usize = 128 << 10;

/// A reader that fails once it has used up an allowance of bytes.
pub(super) struct Metered<'a, R> {
    source: R,
    allowance: &'a Cell<u64>,
}

impl<'a, R> Metered<'a, R> {
    pub(super) fn new(source: R, allowance: &'a Cell<u64>) -> Self {
        Self { source, allowance }
    }
}

impl<R: Read> Read for Metered<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(buffer)?;
        let rest = self.allowance.get().checked_sub(count as u64);
        self.allowance.set(rest.ok_or_else(|| {
            io::Error::other(format!("an entry's headers exceed {} MiB", MAX_HEADER_BYTES >> 20))
        })?);
        Ok(count)
    }
}

impl<R: Seek> Seek for Metered<'_, R> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.source.seek(to)
    }
}

/// Reads the headers of the next entry within the limit, and then lets its data pass.
pub(super) fn next_entry<'a, R: Read>(
    entries: &mut Entries<'a, R>,
    allowance: &Cell<u64>,
) -> io::Result<Option<Entry<'a, R>>> {
    allowance.set(MAX_HEADER_BYTES);
    let entry = entries.next().transpose();
    allowance.set(u64::MAX);
    entry
}

#[allow(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
pub(super) fn damaged(error: io::Error) -> String {
    format!("it is truncated or damaged: {}", excerpt(error.to_string().as_bytes()))
}

/// Creates a file that the real kernel may execute.
pub(super) fn create_stored(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o755);
    options.write(true).create_new(true).open(path)
}

/// Returns the name under which stacks and stalls show a program or a library. No name can lead to another directory.
fn module_name(name: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._+-".contains(letter);
    name.replace(|letter| !is_plain(letter), "_")
}

/// The layers so far.
pub(super) struct Merger<'a> {
    pub(super) index: Index,
    /// Where the contents go. Without it they are dropped.
    directory: Option<&'a Path>,
    files: u64,
    bytes: u64,
    /// The names that the present layer has, each with its directory.
    upper: BTreeSet<(u32, String)>,
}

impl<'a> Merger<'a> {
    pub(super) fn new(directory: Option<&'a Path>) -> Self {
        Self { index: Index::new(), directory, files: 0, bytes: 0, upper: BTreeSet::new() }
    }

    /// Applies a layer that is not compressed, and reads its source to the end.
    pub(super) fn apply(&mut self, layer: impl Read) -> Result<(), String> {
        self.upper.clear();
        let allowance = Cell::new(0);
        let mut archive = tar::Archive::new(Metered::new(layer, &allowance));

        let mut entries = archive.entries().map_err(damaged)?;
        while let Some(mut entry) = next_entry(&mut entries, &allowance).map_err(damaged)? {
            self.add_bytes(entry.size())?;
            self.apply_entry(&mut entry)?;
            io::copy(&mut entry, &mut io::sink()).map_err(damaged)?;
        }

        // Only padding may follow.
        allowance.set(MAX_HEADER_BYTES);
        io::copy(&mut archive.into_inner(), &mut io::sink()).map(drop).map_err(damaged)
    }

    fn add_bytes(&mut self, bytes: u64) -> Result<(), String> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes > MAX_GIBIBYTES << 30 {
            return Err(format!("the files exceed {MAX_GIBIBYTES} GiB"));
        }
        Ok(())
    }

    fn apply_entry(&mut self, entry: &mut Entry<'_, impl Read>) -> Result<(), String> {
        let path = path_text(&entry.path_bytes());
        let target = path_text(&entry.link_name_bytes().unwrap_or_default());
        if path.len().max(target.len()) > MAX_PATH_BYTES {
            let path = excerpt(path.as_bytes());
            return Err(format!("the path or the link {path:?} exceeds {MAX_PATH_BYTES} bytes"));
        }

        let kind = entry.header().entry_type();
        let names = components(&path)?;
        let Some((name, parents)) = names.split_last().filter(|_| !kind.is_pax_global_extensions())
        else {
            if kind.is_dir() {
                self.update_directory(ROOT, &describe(entry, Content::Fifo)?);
            }
            return self.index.count_entry("");
        };

        let parents = self.index.resolve(&parents.join("/"), Escape::Refuse)?;
        if let Some(hidden) = name.strip_prefix(WHITEOUT_PREFIX) {
            self.apply_whiteout(&parents, (*name != OPAQUE_WHITEOUT).then_some(hidden));
            return self.index.count_entry(hidden);
        }

        let upper = &mut self.upper;
        let mut mark = |directory, name: &str| _ = upper.insert((directory, name.into()));
        let directory = self.index.make_directories(&parents, &mut mark)?;
        mark(directory, name);

        let content = match kind {
            EntryType::Directory => Content::Directory(BTreeMap::new()),
            EntryType::Symlink => Content::Link(target),
            EntryType::Fifo => Content::Fifo,
            EntryType::Link => return self.add_hard_link(directory, name, &target),
            EntryType::Char | EntryType::Block => {
                self.index.remove(directory, name);
                return self.index.count_entry(name);
            }
            _ => self.store(name, entry)?,
        };

        let inode = describe(entry, content)?;
        match self.index.entry(directory, name) {
            Some(lower) if kind.is_dir() && self.index.entries(lower).is_some() => {
                self.update_directory(lower, &inode);
                self.index.count_entry(name)
            }
            _ => self.index.insert(directory, name, inode).map(drop),
        }
    }

    fn update_directory(&mut self, number: u32, new: &Inode) {
        let inode = self.index.inode_mut(number);
        inode.mode = new.mode;
        inode.owner = new.owner;
        inode.modified = new.modified;
    }

    fn add_hard_link(&mut self, directory: u32, name: &str, target: &str) -> Result<(), String> {
        let mut names = components(target)?;
        let last = names.pop().unwrap_or_default();
        let parent = self.index.find(&self.index.resolve(&names.join("/"), Escape::Refuse)?);

        let original = parent.and_then(|parent| self.index.entry(parent, last));
        let Some(original) = original.filter(|number| self.index.entries(*number).is_none()) else {
            let [name, target] = [name, target].map(|text| excerpt(text.as_bytes()));
            return Err(format!("the hard link {name:?} leads to {target:?}, which is no file"));
        };
        self.index.link(directory, name, original)
    }

    /// Hides one name of a directory, or all.
    fn apply_whiteout(&mut self, directory: &[String], name: Option<&str>) {
        let Some(directory) = self.index.find(directory) else { return };
        match name {
            Some(name) => self.hide(directory, name),
            None => self.hide_entries(directory),
        }
    }

    fn hide(&mut self, directory: u32, name: &str) {
        if !self.upper.contains(&(directory, name.into())) {
            self.index.remove(directory, name);
        } else if let Some(kept) = self.index.entry(directory, name) {
            self.hide_entries(kept);
        }
    }

    fn hide_entries(&mut self, directory: u32) {
        for name in self.index.entries(directory).cloned().unwrap_or_default().keys() {
            self.hide(directory, name);
        }
    }

    /// Stores the contents of a file under the next number.
    fn store(&mut self, name: &str, entry: &mut Entry<'_, impl Read>) -> Result<Content, String> {
        let length = entry.size();
        let mut start = Vec::new();
        entry.take(ELF_MAGIC.len() as u64).read_to_end(&mut start).map_err(damaged)?;
        if length == 0 {
            return Ok(Content::File { length, place: Place::Memory(Vec::new()) });
        }

        self.files += 1;
        let mut path = self.files.to_string();
        if start == ELF_MAGIC {
            path = format!("{path}/{}", module_name(name));
        }

        let mut contents = start.chain(entry);
        let count = match self.directory {
            Some(directory) => write_stored(&directory.join(&path), &mut contents)?,
            None => io::copy(&mut contents, &mut io::sink()).map_err(damaged)?,
        };
        if count < length {
            let name = excerpt(name.as_bytes());
            return Err(format!("it is truncated: {name:?} has {count} of {length} bytes"));
        }
        Ok(Content::File { length, place: Place::Stored(path) })
    }

    /// Ends the merging, and removes the contents that upper layers have replaced.
    pub(super) fn finish(mut self) -> Index {
        for place in self.index.count_links() {
            if let (Place::Stored(path), Some(directory)) = (place, self.directory) {
                // A file that stays only takes space.
                let _ = fs::remove_file(directory.join(path));
            }
        }
        self.index
    }
}

/// Copies contents to a new file, and returns their length.
pub(super) fn write_stored(path: &Path, contents: &mut impl Read) -> Result<u64, String> {
    let unwritable = |error| format!("cannot write to the cache, at {}: {error}", path.display());
    let file = create_stored(path).or_else(|_| {
        fs::create_dir_all(path.parent().unwrap_or(path))?;
        create_stored(path)
    });

    let mut file = BufWriter::with_capacity(WRITE_BUFFER_BYTES, file.map_err(unwritable)?);
    let mut buffer = [0; 16 << 10];
    let mut length = 0;
    while let count @ 1.. = contents.read(&mut buffer).map_err(damaged)? {
        file.write_all(&buffer[..count]).map_err(unwritable)?;
        length += count as u64;
    }
    file.flush().map_err(unwritable)?;
    Ok(length)
}

fn describe(entry: &Entry<'_, impl Read>, content: Content) -> Result<Inode, String> {
    let header = entry.header();
    // Some tools leave a number blank for zero.
    let id = |id: io::Result<u64>| {
        u32::try_from(id.unwrap_or(0)).map_err(|_| "the id of an owner exceeds 32 bits")
    };

    let mode = match content {
        Content::Link(_) => 0o777,
        _ => header.mode().map_err(damaged)? & 0o7777,
    };
    let inode = Inode::new(mode, (id(header.uid())?, id(header.gid())?), content);
    Ok(Inode { modified: header.mtime().unwrap_or(0), ..inode })
}
