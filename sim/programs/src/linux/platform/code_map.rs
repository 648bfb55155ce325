//! The code that a process has mapped, with the analyses of its files.

use std::{
    collections::BTreeMap,
    fs,
    ops::Range,
    os::unix::fs::MetadataExt as _,
    sync::{Arc, Mutex, PoisonError},
};

use xxhash_rust::xxh3::xxh3_64;

use super::{
    processes::Processes,
    ptrace::{REGION, RealThread},
};
use crate::{
    host::cache::{CacheEntry, EntryKind},
    linux::code::{Analysis, is_runtime_library},
};

const ANALYSIS: EntryKind = EntryKind { extension: "orrery-code", max_bytes: 256 << 20 };
/// The maximum size of a file that is analyzed, and the number of analyses that stay in memory.
const MAX_FILE_BYTES: u64 = 1 << 30;
const MAX_ANALYSES: usize = 512;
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
    position: u64,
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
        fs::metadata(&self.path).ok().filter(|metadata| metadata.len() <= MAX_FILE_BYTES)?;
        fs::read(&self.path).ok()
    }
}

/// Returns the last part of a path, as one word.
fn module_name(path: &str) -> String {
    let name = path.rsplit('/').next().unwrap_or(path);
    name.replace(|letter: char| !letter.is_ascii_alphanumeric() && !"._+-".contains(letter), "_")
}

/// Lists the code of a process, whose program has this path in the simulation. Ours, and that of deleted files, is left out.
pub(super) fn code_mappings(
    real: &Processes,
    process: RealThread,
    executable: &str,
) -> Vec<CodeMapping> {
    let own_file = |inode: u64| {
        let link = format!("/proc/{}/exe", process.0);
        if fs::metadata(&link).is_ok_and(|metadata| metadata.ino() == inode) {
            return Some(CodeFile { name: module_name(executable), path: link });
        }
        let memory =
            real.memories.values().find(|memory| memory.inode().is_ok_and(|own| own == inode))?;
        Some(CodeFile { name: OWN_LIBRARY.into(), path: memory.path() })
    };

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
    real: &Processes,
    process: RealThread,
    executable: &str,
    has_runtime: bool,
) -> CodeMap {
    let mut map = CodeMap::default();
    for mapping in code_mappings(real, process, executable) {
        let Some(file) = &mapping.file else {
            map.generated.push(mapping.addresses);
            continue;
        };

        if !mapping.is_writable
            && (has_runtime || !is_runtime_library(&file.name))
            && let Some(analysis) = analysis_of(file)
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

/// The identity of a file's content, as far as its status shows that.
type Version = (u64, u64, u64, i64, i64);

#[derive(Default)]
struct Analyses {
    hashes: BTreeMap<Version, u64>,
    by_hash: BTreeMap<u64, Arc<Analysis>>,
}

/// Returns the analysis of a file from memory or from the disk, or else makes it. Other runs wait meanwhile, because they need it too.
fn analysis_of(file: &CodeFile) -> Option<Arc<Analysis>> {
    static ANALYSES: Mutex<Option<Analyses>> = Mutex::new(None);
    let mut analyses = ANALYSES.lock().unwrap_or_else(PoisonError::into_inner);
    analyses.take_if(|known| known.hashes.len().max(known.by_hash.len()) >= MAX_ANALYSES);
    let Analyses { hashes, by_hash } = analyses.get_or_insert_default();

    let status = fs::metadata(&file.path).ok()?;
    let version = (status.dev(), status.ino(), status.len(), status.ctime(), status.ctime_nsec());
    if let Some(hash) = hashes.get(&version) {
        return by_hash.get(hash).cloned();
    }

    // One of the node's own files has no link, and is new in each run.
    let bytes = file.read()?;
    let hash = xxh3_64(&bytes);
    if status.nlink() > 0 {
        hashes.insert(version, hash);
    }
    Some(by_hash.entry(hash).or_insert_with(|| Arc::new(load_or_analyze(&bytes, hash))).clone())
}

fn load_or_analyze(bytes: &[u8], hash: u64) -> Analysis {
    let entry = CacheEntry::open(ANALYSIS, hash);
    if let Some(analysis) = entry.as_ref().and_then(|entry| Analysis::decode(&entry.load()?)) {
        return analysis;
    }

    // A cache that cannot be written only costs time.
    let analysis = Analysis::of(bytes);
    if let Some(entry) = entry {
        let _ = entry.store(&analysis.encode());
    }
    analysis
}
