//! A copy of a directory of the host, from which each run's disk starts.

use std::{
    fs::{
        Metadata, {self},
    },
    io,
    path::{Path, PathBuf},
};

use harness::low_level::sort;

use super::{
    aliases::Aliases,
    file_tree::{Content, FileTree},
    generated::{is_left_out, is_read_in_place},
};

/// The limits of a copy. They leave the command a good part of a node's disk.
const MAX_ENTRIES: usize = 3_000;
const MAX_MEBIBYTES: u64 = 128;

#[derive(Debug, Default)]
pub struct DirectoryCopy {
    /// Its names are sorted, so the host's order has no effect.
    pub tree: FileTree,
    bytes: u64,
    /// The absolute paths to which the copy may refer: the original, and the parts that it links to.
    pub shown: Vec<String>,
    /// The sockets, FIFOs and devices, which are left out.
    pub omitted: Vec<String>,
}

/// The reason for which a directory has no copy.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error("{0}")]
    TooLarge(String),
    #[error("{0}")]
    Unreadable(String),
}

impl From<String> for CopyError {
    fn from(cause: String) -> Self {
        Self::Unreadable(cause)
    }
}

impl CopyError {
    pub fn with_advice(self) -> String {
        match self {
            Self::TooLarge(cause) => format!(
                "{cause}. Start in a smaller directory, or name its large parts with --read-only (`read_only` in Rust, `code` in a role)"
            ),
            Self::Unreadable(cause) => cause,
        }
    }
}

/// A directory of the host and its read-only parts, as absolute paths without links.
pub struct Source {
    pub root: PathBuf,
    pub read_only: Vec<PathBuf>,
}

impl Source {
    /// The paths of `read_only` are relative to the directory.
    pub fn resolve(directory: &Path, read_only: &[PathBuf]) -> Result<Self, String> {
        let root = canonical(directory)?;
        let resolve = |path: &PathBuf| match root.join(path).canonicalize() {
            Ok(resolved) if resolved.starts_with(&root) && resolved != root => Ok(resolved),
            Ok(_) => Err(format!("{} is not below {}", path.display(), root.display())),
            Err(error) => Err(unreadable(path, &error)),
        };
        let read_only = read_only.iter().map(resolve).collect::<Result<_, _>>()?;
        Ok(Self { root, read_only })
    }
}

impl DirectoryCopy {
    pub fn read(directory: &Path, aliases: &Aliases) -> Result<Self, String> {
        Self::of(&Source::resolve(directory, &[])?, aliases).map_err(CopyError::with_advice)
    }

    pub fn of(Source { root, read_only }: &Source, aliases: &Aliases) -> Result<Self, CopyError> {
        let mut copy = Self { shown: vec![text_of(root)?], ..Self::default() };
        let mut pending = children(root)?;
        while let Some(source) = pending.pop() {
            let path = text_of(source.strip_prefix(root).expect("it is below the root"))?;
            let unreadable = |error| unreadable(&source, &error);
            let metadata = source.symlink_metadata().map_err(unreadable)?;

            let content = if metadata.is_symlink() {
                Content::Link(aliases.shown(&text_of(&source.read_link().map_err(unreadable)?)?))
            } else if read_only.contains(&source) || is_read_in_place(&source) {
                copy.shown.push(text_of(&source)?);
                Content::Link(aliases.shown(&text_of(&source)?))
            } else if is_left_out(&source) || aliases.is_unlisted(&source) {
                continue;
            } else if metadata.is_dir() {
                pending.extend(children(&source)?);
                Content::Directory
            } else if metadata.is_file() {
                copy.bytes += metadata.len();
                copy.check_size(root, &path)?;
                copy.tree.store(&fs::read(&source).map_err(unreadable)?)
            } else {
                copy.omitted.push(path);
                continue;
            };

            copy.check_size(root, &path)?;
            copy.tree.add(path, without_umask(mode_of(&metadata)), content);
        }
        Ok(copy)
    }

    /// Checks that the entry at `path` still fits.
    fn check_size(&self, root: &Path, path: &str) -> Result<(), CopyError> {
        let limit = if self.tree.len() >= MAX_ENTRIES {
            format!("{MAX_ENTRIES} files and directories")
        } else if self.bytes > MAX_MEBIBYTES << 20 {
            format!("{MAX_MEBIBYTES} MiB")
        } else {
            return Ok(());
        };
        Err(CopyError::TooLarge(format!(
            "{} is too large to copy: it exceeds {limit} at {path:?}",
            root.display()
        )))
    }
}

/// Returns a mode as the umask 022 leaves it, if it is one that the umask 002 leaves. Git records neither.
pub fn without_umask(mode: u32) -> u32 {
    if matches!(mode & 0o777, 0o664 | 0o775) { mode & !0o020 } else { mode }
}

pub fn canonical(path: &Path) -> Result<PathBuf, String> {
    path.canonicalize().map_err(|error| unreadable(path, &error))
}

/// Lists a directory, with the first name last.
pub fn children(directory: &Path) -> Result<Vec<PathBuf>, String> {
    let listed = fs::read_dir(directory)
        .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> = listed.map_err(|error| unreadable(directory, &error))?;
    sort::by(&mut paths, |one, other| other.cmp(one));
    Ok(paths)
}

fn unreadable(path: &Path, error: &io::Error) -> String {
    format!("cannot read {}: {error}", path.display())
}

pub fn text_of(path: &Path) -> Result<String, String> {
    path.to_str().map(str::to_owned).ok_or_else(|| format!("the path {path:?} is not UTF-8"))
}

#[cfg(unix)]
pub fn mode_of(metadata: &Metadata) -> u32 {
    std::os::unix::fs::MetadataExt::mode(metadata) & 0o7777
}

#[cfg(not(unix))]
pub(crate) fn mode_of(_: &Metadata) -> u32 {
    0o755
}
