//! The traps of CPUID and of the time-stamp counter, and their lifting from a process whose code is all patched.
//!
//! Each trap is a register of the processor, which Linux rewrites at every switch between a program and the supervisor. In a virtual
//! machine those writes can cost four times as much as the rest of a stop. So a process that has mapped no code for a while gets
//! [patches](super::leak_patches) instead, and gets the traps back before any new code can run.
//!
//! A patched instruction has the same result as a trapped one. So no run depends on whether this happens, or when.

use std::{
    cell::Cell,
    rc::Rc,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use libc::{
    MAP_ANONYMOUS, MAP_SHARED, PR_SET_TSC, PR_TSC_ENABLE, PR_TSC_SIGSEGV, PROT_EXEC, SHM_EXEC,
};
use nix::errno::Errno;
use sim_image::host::cache::EntryKind;
use syscalls::Sysno;

use super::{
    analyses::Analyses,
    breakpoints::{Patch, apply_all},
    code_map::{CodeMapping, fixed_code},
    instructions::{PATCHED_RDTSC, PATCHED_RDTSCP},
    leak_patches::{cpuid_patches, lacks_trap, set_trap},
    ptrace::{RealThread, Registers, lost_control},
};
use crate::code::CounterReads;

/// The turns without new code after which a process is patched. They cost about as much as that, and outlast the check that a library may
/// make of its own code as it is loaded.
const QUIET_TURNS: u32 = 200;
/// The turns of all programs before any is patched. They cost about a second, as the first analyses of their files do.
const MIN_TOTAL_TURNS: u64 = 50_000;

static TOTAL_TURNS: AtomicU64 = AtomicU64::new(0);

/// An entry has a few bytes, so this keeps those of some thousand files.
static COUNTER_READS: Analyses<CounterReads> = Analyses::new(
    EntryKind { extension: "orrery-counter", max_bytes: 64 << 10 },
    CounterReads::of,
    CounterReads::encode,
    CounterReads::decode,
);

/// A choice among the two traps.
#[derive(Clone, Copy, PartialEq)]
struct Traps {
    cpuid: bool,
    counter: bool,
}

impl Traps {
    const ALL: Self = Self { cpuid: true, counter: true };
}

/// The code of an address space.
#[derive(Clone, Copy, PartialEq)]
enum AddressSpaceCode {
    /// Some may be generated, changed or beyond the analysis.
    Unpatchable,
    Unpatched {
        turns_left: u32,
    },
    /// These traps are for the instructions whose patches are incomplete.
    Patched {
        needed: Traps,
    },
}

impl AddressSpaceCode {
    const NEW: Self = Self::Unpatched { turns_left: QUIET_TURNS };

    /// Returns the code that a call makes executable, if any.
    fn added_by(number: u64, arguments: &[u64]) -> Option<Self> {
        let has =
            |index, bits: i32| arguments.get(index).is_some_and(|word| word & bits as u64 != 0);

        match Sysno::new(number as usize)? {
            Sysno::mmap if !has(3, MAP_ANONYMOUS | MAP_SHARED) => {
                has(2, PROT_EXEC).then_some(Self::NEW)
            }
            Sysno::mmap | Sysno::mprotect => has(2, PROT_EXEC).then_some(Self::Unpatchable),
            Sysno::shmat => has(2, SHM_EXEC).then_some(Self::Unpatchable),
            _ => None,
        }
    }
}

/// Returns whether a call makes memory executable.
pub(super) fn adds_code(number: u64, arguments: &[u64]) -> bool {
    AddressSpaceCode::added_by(number, arguments).is_some()
}

fn counter_patches(path: &str, mapping: &CodeMapping) -> Option<Vec<Patch>> {
    let reads = COUNTER_READS.of(path)?;
    let patches = reads.0.as_ref()?.iter().filter_map(|read| {
        let address = mapping.addresses.start + read.position.checked_sub(mapping.position)?;
        let to = if read.is_rdtscp { PATCHED_RDTSCP } else { PATCHED_RDTSC };
        mapping.addresses.contains(&address).then_some(Patch { address, from: read.opcode(), to })
    });
    Some(patches.collect())
}

/// Patches one kind of instruction in all the code of a process, or in none of it. Returns whether it has.
fn patch_all(
    thread: RealThread,
    mappings: &[CodeMapping],
    patches_of: fn(&str, &CodeMapping) -> Option<Vec<Patch>>,
) -> bool {
    let of_mapping = |mapping: &CodeMapping| patches_of(&mapping.file.as_ref()?.path, mapping);
    let Some(patches) = mappings.iter().map(of_mapping).collect::<Option<Vec<_>>>() else {
        return false;
    };

    // A kernel may forbid writes to code.
    let patches = patches.concat();
    apply_all(thread, &patches);
    patches.iter().all(|patch| thread.read_value(patch.address) == Ok(patch.to))
}

fn patch_process(thread: RealThread) -> AddressSpaceCode {
    let Some(mappings) = fixed_code(thread) else { return AddressSpaceCode::Unpatchable };
    let cpuid = lacks_trap() || !patch_all(thread, &mappings, cpuid_patches);
    let counter = !patch_all(thread, &mappings, counter_patches);

    // More code cannot complete the patches, so a further attempt would be wasted.
    match (Traps { cpuid, counter }) {
        Traps::ALL => AddressSpaceCode::Unpatchable,
        needed => AddressSpaceCode::Patched { needed },
    }
}

/// The traps of one thread.
#[derive(Clone)]
pub(super) struct InstructionTraps {
    /// Whether its filter stops it at each call that adds code.
    may_lift: bool,
    /// On a host without the trap of CPUID, that counts as set.
    set: Traps,
    code: Rc<Cell<AddressSpaceCode>>,
}

/// Their state, from which that of a forked process starts.
#[derive(Clone, Copy)]
pub(super) struct SavedTraps {
    may_lift: bool,
    set: Traps,
    code: AddressSpaceCode,
}

impl SavedTraps {
    pub(super) fn restore(self) -> InstructionTraps {
        let Self { may_lift, set, code } = self;
        InstructionTraps { may_lift, set, code: Rc::new(Cell::new(code)) }
    }
}

impl InstructionTraps {
    /// Returns those of a process which has yet to execute a program.
    pub(super) fn new(may_lift: bool) -> Self {
        Self { may_lift, set: Traps::ALL, code: Rc::new(Cell::new(AddressSpaceCode::Unpatchable)) }
    }

    pub(super) fn save(&self) -> SavedTraps {
        SavedTraps { may_lift: self.may_lift, set: self.set, code: self.code.get() }
    }

    /// Notes that another real thread takes over, whose traps may be lifted.
    pub(super) fn note_other_thread(&mut self) {
        if self.may_lift {
            self.set = Traps { cpuid: lacks_trap(), counter: false };
        }
    }

    /// Notes that the thread has a new program, for which the trap of CPUID has been set. That of the counter is as before.
    pub(super) fn note_execution(&mut self) {
        self.set.cpuid = true;
        self.code = Rc::new(Cell::new(if self.may_lift {
            AddressSpaceCode::NEW
        } else {
            AddressSpaceCode::Unpatchable
        }));
    }

    /// Notes a call that the real kernel makes before any thread of the process runs again.
    pub(super) fn note_call(&self, number: u64, arguments: &[u64]) {
        if self.code.get() != AddressSpaceCode::Unpatchable
            && let Some(code) = AddressSpaceCode::added_by(number, arguments)
        {
            self.code.set(code);
        }
    }

    /// Sets or lifts them for a turn of the thread. Returns whether that has overwritten the thread's registers.
    pub(super) fn adjust(&mut self, thread: RealThread, base: &Registers) -> bool {
        if let AddressSpaceCode::Unpatched { turns_left } = self.code.get() {
            let is_worthwhile = TOTAL_TURNS.fetch_add(1, Relaxed) >= MIN_TOTAL_TURNS;
            self.code.set(if turns_left == 0 && is_worthwhile {
                patch_process(thread)
            } else {
                AddressSpaceCode::Unpatched { turns_left: turns_left.saturating_sub(1) }
            });
        }

        let needed = match self.code.get() {
            AddressSpaceCode::Patched { needed } => needed,
            AddressSpaceCode::Unpatchable | AddressSpaceCode::Unpatched { .. } => Traps::ALL,
        };
        if needed == self.set {
            return false;
        }

        if let Err(error) = self.change(thread, base, needed) {
            lost_control(format_args!("changing its traps failed with {error}"));
        }
        true
    }

    fn change(&mut self, thread: RealThread, base: &Registers, needed: Traps) -> Result<(), Errno> {
        if needed.cpuid != self.set.cpuid {
            set_trap(thread, base, needed.cpuid)?;
        }
        if needed.counter != self.set.counter {
            let mode = if needed.counter { PR_TSC_SIGSEGV } else { PR_TSC_ENABLE };
            thread.call(base, Sysno::prctl, &[PR_SET_TSC as u64, mode as u64])?;
        }
        self.set = needed;
        Ok(())
    }
}
