//! The code that a process has mapped, with the analyses of its files.

use std::{
    fs::{
        File, {self},
    },
    ops::Range,
    os::unix::fs::{FileExt as _, MetadataExt as _},
    sync::Arc,
};

use sim_image::host::cache::EntryKind;

use super::{
    analyses::{Analyses, read_code_file},
    ptrace::{REGION, REGION_END, RealThread},
    shared_memory::Memories,
};
use crate::{
    abi::PAGE_BYTES,
    code::{Analysis, CodeSegment, is_runtime_library},
};

static POINTS: Analyses<Analysis> = Analyses::new(
    EntryKind { extension: "orrery-code", max_bytes: 256 << 20 },
    Analysis::of,
    Analysis::encode,
    Analysis::decode,
);

/// The name of a library among the node's own files, whose real mapping has no path.
const OWN_LIBRARY: &str = "library";
/// A file is listed if this much of its code has no points. Cryptographic libraries and JavaScript engines have less in assembly.
const MIN_LISTED_PERCENT: u8 = 25;

/// One mapping of the code of an executable or a library. Those of one file share its analysis.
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
    /// The descriptions of the files whose code gets few breakpoints, or none. A runtime's libraries are left out.
    pub(crate) gaps: Vec<String>,
}

/// An executable mapping.
pub(super) struct CodeMapping {
    pub(super) addresses: Range<u64>,
    pub(super) position: u64,
    is_writable: bool,
    pub(super) file: Option<CodeFile>,
}

#[derive(PartialEq)]
pub(super) struct CodeFile {
    pub(super) name: String,
    /// The path by which this process opens it.
    pub(super) path: String,
    /// Whether it is a copy of the process's executable.
    pub(super) is_program: bool,
}

impl CodeMapping {
    /// Returns the address of its file's offset zero.
    pub(super) fn bias(&self, displacement: u64) -> u64 {
        self.addresses.start.wrapping_sub(self.position).wrapping_sub(displacement)
    }

    /// Like [`bias`](Self::bias), for whichever of its file's segments it shows. `mappings` are all those of its process.
    pub(super) fn bias_among(&self, segments: &[CodeSegment], mappings: &[Self]) -> Option<u64> {
        // Two segments can start in one page of the file. Only the true bias then fits both of their mappings.
        let siblings = || mappings.iter().filter(|other| other.file == self.file);
        let fits = |bias: &u64| {
            siblings().filter(|other| other.biases(segments).any(|own| own == *bias)).count()
        };
        self.biases(segments).max_by_key(fits)
    }

    fn biases(&self, segments: &[CodeSegment]) -> impl Iterator<Item = u64> {
        // The loader maps whole pages.
        let shown = segments.iter().filter(|segment| {
            let Range { start, end } = segment.positions();
            (start - start % PAGE_BYTES..end).contains(&self.position)
        });
        shown.map(|segment| self.bias(segment.displacement()))
    }

    /// Reads the code at an address from its file, in which it has no breakpoints.
    pub(super) fn original<const BYTES: usize>(&self, address: u64) -> Option<[u8; BYTES]> {
        let mut code = [0; BYTES];
        self.read_original(address, &mut code).map(|()| code)
    }

    /// Like [`original`](Self::original), for any length.
    pub(super) fn read_original(&self, address: u64, code: &mut [u8]) -> Option<()> {
        let position = self.position + address.checked_sub(self.addresses.start)?;
        File::open(&self.file.as_ref()?.path).ok()?.read_exact_at(code, position).ok()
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
            return Some(CodeFile { name: module_name(executable), path: link, is_program: true });
        }
        let memory =
            memories.values().find(|memory| memory.inode().is_ok_and(|own| own == inode))?;
        Some(CodeFile { name: OWN_LIBRARY.into(), path: memory.path(), is_program: false })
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
                Some(CodeFile { name: module_name(name), path: name.into(), is_program: false })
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

/// Lists the code of a process, if all but ours is private, read-only, and of files that the host still has.
pub(super) fn fixed_code(process: RealThread) -> Option<Vec<CodeMapping>> {
    // The real kernel's own pages are those of `[vdso]` and `[vsyscall]`.
    let is_code = |line: &&str| {
        let fields = Vec::from_iter(line.split_whitespace());
        fields.get(1).is_some_and(|access| access.contains('x'))
            && !line.starts_with(&format!("{REGION:x}-{REGION_END:x} "))
            && !fields.get(5).is_some_and(|name| name.starts_with("[v"))
    };
    let count = process.proc_file("maps").ok()?.lines().filter(is_code).count();

    let mut mappings = code_mappings_with(process, |_| None);
    mappings.retain(|mapping| mapping.file.is_some() && !mapping.is_writable);
    (mappings.len() == count).then_some(mappings)
}

pub(super) fn read_code_map(
    memories: &Memories,
    process: RealThread,
    executable: &str,
    has_runtime: bool,
) -> CodeMap {
    let mut map = CodeMap::default();
    let mappings = code_mappings(memories, process, executable);
    for mapping in &mappings {
        let Some(file) = &mapping.file else {
            map.generated.push(mapping.addresses.clone());
            continue;
        };
        let is_runtime = is_runtime_library(&file.name);
        if is_runtime && !has_runtime {
            continue;
        }

        let gap = match module_of(mapping, file, &mappings) {
            Ok(module) => {
                let percent = module.analysis.rejected_percent;
                map.modules.push(module);
                (percent >= MIN_LISTED_PERCENT).then(|| {
                    format!("{percent}% of {}, which has no unwinding table there, or data among its instructions", file.name)
                })
            }
            Err(reason) => Some(format!("{}, {reason}", file.name)),
        };
        let gap = gap.filter(|_| !is_runtime);
        map.gaps.extend(gap.map(|code| format!("has no stalls at instructions in {code}")));
    }
    map
}

/// Returns the module that a mapping shows, or why it gets no breakpoints.
fn module_of(
    mapping: &CodeMapping,
    file: &CodeFile,
    mappings: &[CodeMapping],
) -> Result<Module, &'static str> {
    if mapping.is_writable {
        return Err("whose code is writable");
    }

    let analysis = POINTS.of(&file.path).ok_or("which is unreadable or too large")?;
    let bias = mapping.bias_among(&analysis.segments, mappings);
    Ok(Module {
        name: file.name.clone(),
        addresses: mapping.addresses.clone(),
        bias: bias.ok_or("whose code is not a segment of ELF")?,
        analysis,
    })
}
