//! The code that a process has mapped, with the analyses of its files.

use std::{fs, ops::Range, os::unix::fs::MetadataExt as _, sync::Arc};

use super::{
    analyses::{Analyses, read_code_file},
    ptrace::{REGION, RealThread},
    shared_memory::Memories,
};
use crate::{
    host::cache::EntryKind,
    linux::code::{Analysis, is_runtime_library},
};

static POINTS: Analyses<Analysis> = Analyses::new(
    EntryKind { extension: "orrery-code", max_bytes: 256 << 20 },
    Analysis::of,
    Analysis::encode,
    Analysis::decode,
);

/// The name of a library among the node's own files, whose real mapping has no path.
const OWN_LIBRARY: &str = "library";

/// The code of an executable or a library in a process.
#[derive(Clone)]
pub(crate) struct Module {
    pub(crate) name: String,
    pub(crate) addresses: Range<u64>,
    /// The address of its offset zero.
    pub(crate) bias: u64,
    pub(crate) analysis: Arc<Analysis>,
}

impl PartialEq for Module {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.addresses == other.addresses && self.bias == other.bias
    }
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct CodeMap {
    pub(crate) modules: Vec<Module>,
    /// The executable memory that has no file.
    pub(crate) generated: Vec<Range<u64>>,
}

/// An executable mapping.
pub(super) struct CodeMapping {
    pub(super) addresses: Range<u64>,
    pub(super) position: u64,
    is_writable: bool,
    pub(super) file: Option<CodeFile>,
}

pub(super) struct CodeFile {
    pub(super) name: String,
    /// The path by which this process opens it.
    pub(super) path: String,
}

impl CodeMapping {
    /// Returns the address of its file's offset zero.
    pub(super) fn bias(&self, displacement: u64) -> u64 {
        self.addresses.start.wrapping_sub(self.position).wrapping_sub(displacement)
    }
}

impl CodeFile {
    pub(super) fn read(&self) -> Option<Vec<u8>> {
        read_code_file(&self.path)
    }
}

/// Returns the last part of a path, as one word.
fn module_name(path: &str) -> String {
    let name = path.rsplit('/').next().unwrap_or(path);
    name.replace(|letter: char| !letter.is_ascii_alphanumeric() && !"._+-".contains(letter), "_")
}

/// Lists the code of a process, whose program has this path in the simulation. Ours, and that of deleted files, is left out.
pub(super) fn code_mappings(
    memories: &Memories,
    process: RealThread,
    executable: &str,
) -> Vec<CodeMapping> {
    code_mappings_with(process, |inode| {
        let link = format!("/proc/{}/exe", process.0);
        if fs::metadata(&link).is_ok_and(|metadata| metadata.ino() == inode) {
            return Some(CodeFile { name: module_name(executable), path: link });
        }
        let memory =
            memories.values().find(|memory| memory.inode().is_ok_and(|own| own == inode))?;
        Some(CodeFile { name: OWN_LIBRARY.into(), path: memory.path() })
    })
}

/// Lists the code of a process. `own_file` finds one of the node's own files by the number of its real inode.
pub(super) fn code_mappings_with(
    process: RealThread,
    own_file: impl Fn(u64) -> Option<CodeFile>,
) -> Vec<CodeMapping> {
    let parse = |line: &str| {
        let mut fields = line.splitn(6, ' ').map(str::trim);
        let (start, end) = fields.next()?.split_once('-')?;
        let access = fields.next().filter(|access| access.ends_with("xp"))?;
        let [start, end, position] =
            [start, end, fields.next()?].map(|text| u64::from_str_radix(text, 16).ok());
        let inode = fields.nth(1)?.parse().ok()?;

        let file = match fields.next().unwrap_or_default() {
            "" if start != Some(REGION) => None,
            name if name.starts_with("/memfd:") => Some(own_file(inode)?),
            name if name.starts_with('/') && !name.ends_with(" (deleted)") => {
                Some(CodeFile { name: module_name(name), path: name.into() })
            }
            _ => return None,
        };
        Some(CodeMapping {
            addresses: start?..end?,
            position: position?,
            is_writable: access.contains('w'),
            file,
        })
    };
    process.proc_file("maps").unwrap_or_default().lines().filter_map(parse).collect()
}

pub(super) fn read_code_map(
    memories: &Memories,
    process: RealThread,
    executable: &str,
    has_runtime: bool,
) -> CodeMap {
    let mut map = CodeMap::default();
    for mapping in code_mappings(memories, process, executable) {
        let Some(file) = &mapping.file else {
            map.generated.push(mapping.addresses);
            continue;
        };

        if !mapping.is_writable
            && (has_runtime || !is_runtime_library(&file.name))
            && let Some(analysis) = POINTS.of(&file.path)
        {
            let bias = mapping.bias(analysis.displacement);
            map.modules.push(Module {
                name: file.name.clone(),
                addresses: mapping.addresses,
                bias,
                analysis,
            });
        }
    }
    map
}
