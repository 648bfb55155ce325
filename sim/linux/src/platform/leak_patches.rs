//! The patches that make CPUID, RDRAND and RDSEED fault on a host that cannot trap CPUID. On another, those of CPUID
//! [replace the trap](super::instruction_traps).
//!
//! The opcode of each [leak](Leaks) becomes that of a privileged instruction which no program has a use for. So its fault shows what
//! to [emulate](super::instructions), and no list must follow forks and snapshots. A file is patched as it is mapped, before any of its code
//! runs. The patches are private to the process, and leave no trace in the event log.

use std::{
    fs::{
        File, {self},
    },
    io::Read as _,
    ops::Range,
    os::unix::fs::MetadataExt as _,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use libc::{MAP_ANONYMOUS, MAP_SHARED, PROT_EXEC};
use nix::errno::Errno;
use object::elf::ELFMAG;
use sim_image::host::cache::EntryKind;
use syscalls::Sysno;

use super::{
    analyses::Analyses,
    breakpoints::{Patch, apply_all},
    code_map::{CodeFile, CodeMapping, code_mappings_with},
    instructions::{PATCHED_CPUID, PATCHED_RANDOM},
    launch::LOADER_DESCRIPTOR,
    ptrace::{RealThread, Registers},
};
use crate::{
    abi::PAGE_BYTES,
    code::{Leak, LeakKind, Leaks},
};

const ARCH_SET_CPUID: u64 = 0x1012;

/// An entry has a few bytes, so this keeps those of some thousand files. Each store lists them all.
static LEAKS: Analyses<Leaks> = Analyses::new(
    EntryKind { extension: "orrery-leaks", max_bytes: 64 << 10 },
    Leaks::of,
    Leaks::encode,
    Leaks::decode,
);

/// Whether the host has refused to trap CPUID. That shows at the first execution, before any program maps a file.
static NEEDS_PATCHES: AtomicBool = AtomicBool::new(false);

/// Code may still reveal the host's processor.
pub(super) struct Unpatched;

pub(super) fn lacks_trap() -> bool {
    NEEDS_PATCHES.load(Relaxed)
}

/// Sets whether CPUID faults in a thread. The caller must restore its registers afterwards.
pub(super) fn set_trap(thread: RealThread, base: &Registers, is_set: bool) -> Result<(), Errno> {
    thread.call(base, Sysno::arch_prctl, &[ARCH_SET_CPUID, u64::from(!is_set)]).map(drop)
}

/// Returns the patches of CPUID in a mapping of a file, if the analysis of that is complete.
pub(super) fn cpuid_patches(path: &str, mapping: &CodeMapping) -> Option<Vec<Patch>> {
    let (mut patches, is_incomplete) =
        patches_for(path, mapping.addresses.clone(), mapping.position).ok()?;

    // A patched RDRAND would draw from the seed, and so change the run.
    patches.retain(|patch| patch.to == PATCHED_CPUID);
    (!is_incomplete).then_some(patches)
}

/// Hides the processor from a program that the kernel has just loaded, and from its dynamic loader.
pub(super) fn hide_processor(thread: RealThread, base: &Registers) -> Result<(), Unpatched> {
    // `execve` has turned the trap off.
    if set_trap(thread, base, true).is_ok() {
        return Ok(());
    }
    NEEDS_PATCHES.store(true, Relaxed);

    let own_file = |inode| {
        let links = ["exe".to_owned(), format!("fd/{LOADER_DESCRIPTOR}")];
        let mut paths = links.into_iter().map(|link| format!("/proc/{}/{link}", thread.0));
        let path =
            paths.find(|path| fs::metadata(path).is_ok_and(|status| status.ino() == inode))?;
        Some(CodeFile { name: String::new(), path, is_program: false })
    };

    let mut result = Ok(());
    for mapping in code_mappings_with(thread, own_file) {
        if let Some(file) = mapping.file {
            result = patch(thread, &file.path, mapping.addresses, mapping.position).and(result);
        }
    }
    result
}

/// A call of `mmap` for code of a file that needs patches.
pub(super) struct NewCode {
    length: u64,
    is_shared: bool,
    descriptor: u64,
    position: u64,
}

impl NewCode {
    /// Recognizes a call that the real kernel is about to make.
    pub(super) fn of(number: u64, arguments: &[u64]) -> Option<Self> {
        let &[_, length, access, flags, descriptor, position] = arguments else { return None };
        let is_code = number == Sysno::mmap as u64
            && access & PROT_EXEC as u64 != 0
            && flags & MAP_ANONYMOUS as u64 == 0;

        let is_shared = flags & MAP_SHARED as u64 != 0;
        (is_code && lacks_trap()).then_some(Self { length, is_shared, descriptor, position })
    }

    /// Patches the mapping, which the call has put at `start`.
    pub(super) fn patch(self, thread: RealThread, start: u64) -> Result<(), Unpatched> {
        let path = format!("/proc/{}/fd/{}", thread.0, self.descriptor as u32);
        let addresses = start..start + self.length.next_multiple_of(PAGE_BYTES);
        if !self.is_shared {
            return patch(thread, &path, addresses, self.position);
        }

        // A patch would reach the file.
        let (patches, is_incomplete) = patches_for(&path, addresses, self.position)?;
        if is_incomplete || !patches.is_empty() { Err(Unpatched) } else { Ok(()) }
    }
}

/// Patches a private mapping of a file, which begins at a position in that.
fn patch(
    thread: RealThread,
    path: &str,
    addresses: Range<u64>,
    position: u64,
) -> Result<(), Unpatched> {
    let (patches, is_incomplete) = patches_for(path, addresses, position)?;
    apply_all(thread, &patches);

    // A kernel that forbids writes to code forbids them all.
    let is_refused =
        patches.first().is_some_and(|first| thread.read_value(first.address) == Ok(first.from));
    if is_incomplete || is_refused { Err(Unpatched) } else { Ok(()) }
}

/// Returns the patches of a mapping, and whether its file may need further ones.
fn patches_for(
    path: &str,
    addresses: Range<u64>,
    position: u64,
) -> Result<(Vec<Patch>, bool), Unpatched> {
    // A compiler at run time may keep its code in a file, which is huge and changes.
    let mut magic = Vec::new();
    let file = File::open(path).or(Err(Unpatched))?;
    file.take(ELFMAG.len() as u64).read_to_end(&mut magic).or(Err(Unpatched))?;
    if magic != ELFMAG {
        return Ok((Vec::new(), false));
    }

    let leaks = LEAKS.of(path).ok_or(Unpatched)?;
    let patch = |leak: &Leak| {
        let address = addresses.start.checked_add(leak.position.checked_sub(position)?)?;
        let to = match leak.kind {
            LeakKind::Cpuid => PATCHED_CPUID,
            LeakKind::Random => PATCHED_RANDOM,
        };
        addresses.contains(&address).then_some(Patch { address, from: leak.kind.opcode(), to })
    };
    Ok((leaks.certain.iter().filter_map(patch).collect(), leaks.is_incomplete))
}
