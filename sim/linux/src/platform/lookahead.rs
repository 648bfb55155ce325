//! The memory that a stopped thread would use next.
//!
//! A fork of its process is stepped and then killed, so the thread itself does not move. The copy makes no system call, and ends before it
//! would write to memory that it shares with the original.

use std::ops::Range;

use libc::{FUTEX_CMD_MASK, FUTEX_WAKE};
use litemap::LiteMap;
use syscalls::Sysno;

use super::{
    backtrace::{ProcessFiles, Unwinder},
    code_map::code_mappings_with,
    goroutines::Goroutine,
    live_thread::LiveThread,
    processes::Processes,
    ptrace::{NO_CALL, REGION, REGION_END, Registers, SYSCALL},
    spin::{address_registers, next_code, step},
};
use crate::{
    abi::{CloneFlags, UserPtr},
    code::{Access, Effect, Frame, effect},
};

/// The instructions that a copy runs. They cover a few calls of a channel without optimization, and take about 0.1 CPU seconds.
const MAX_STEPS: usize = 10_000;
/// The distinct accesses after which it ends. Each costs the unwinding of a stack, which takes as long as twenty steps.
const MAX_ACCESSES: usize = 400;
/// The bytes below the stack pointer in which a leaf function keeps its variables.
const RED_ZONE_BYTES: u64 = 128;
/// The bytes above the stack pointer that count as a thread's own frames, if the bounds of its stack are unknown.
const OWN_FRAMES_BYTES: u64 = 16 << 10;

/// An access that a thread would make.
#[derive(Clone, PartialEq)]
pub(crate) struct Foreseen {
    pub(crate) access: Access,
    pub(crate) frames: Vec<Frame>,
    pub(crate) goroutine: Option<u64>,
    /// The global variable that has the address.
    pub(crate) variable: Option<String>,
    pub(crate) region: Region,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Region {
    /// The thread's own stack, which another uses only if it has been lent a variable.
    Stack,
    Private,
    /// Other processes may have it too.
    Shared,
}

/// Returns the number of bytes that a function allocates, given the registers at its start.
type RequestedBytes = fn(&Registers) -> u64;

fn allocator(function: &str) -> Option<RequestedBytes> {
    Some(match function.trim_start_matches("__libc_") {
        "malloc" => |registers| registers.rdi,
        "calloc" => |registers| registers.rdi.saturating_mul(registers.rsi),
        "realloc" | "memalign" | "aligned_alloc" => |registers| registers.rsi,
        "runtime.mallocgc" => |registers| registers.rax,
        _ => return None,
    })
}

/// A call of an allocator that has not returned.
struct Allocation {
    stack: u64,
    bytes: u64,
}

struct Lookahead<'a> {
    copy: &'a LiveThread,
    unwinder: Unwinder<'a>,
    registers: Registers,
    /// The writable mappings, and whether each is shared.
    mappings: Vec<(Range<u64>, bool)>,
    /// The highest stack pointer so far. Lower frames are newer than the stall, so no other thread knows them.
    outermost_frame: u64,
    /// By the address of a function.
    allocators: LiteMap<u64, Option<RequestedBytes>>,
    allocation: Option<Allocation>,
    /// The memory that the copy has allocated. In the real process, another thread may get the same.
    allocated: Vec<Range<u64>>,
    foreseen: Vec<Foreseen>,
}

/// Returns a copy of a thread, in a process of its own. The original must have no breakpoint.
pub(super) fn fork(thread: &mut LiveThread) -> Option<LiveThread> {
    // A process with generated code is a virtual machine. It is costly to copy, and its accesses have no lines of the user's.
    if code_mappings_with(thread.leader, |_| None).iter().any(|mapping| mapping.file.is_none()) {
        return None;
    }

    let mut copy = thread.spawn(CloneFlags::SIGNALS_PARENT, UserPtr::NULL, UserPtr::NULL).ok()?;
    copy.registers = Registers { orig_rax: NO_CALL, ..thread.registers };
    copy.thread.set_registers(copy.registers);
    Some(copy)
}

/// Returns the first read and the first write of each address in their order, and kills the copy.
pub(super) fn look_ahead(
    real: &Processes,
    copy: LiveThread,
    files: &dyn ProcessFiles,
) -> Vec<Foreseen> {
    let mut lookahead = Lookahead {
        copy: &copy,
        unwinder: Unwinder::new(real, &copy, files),
        registers: copy.registers,
        mappings: writable_mappings(&copy).unwrap_or_default(),
        outermost_frame: copy.registers.rsp,
        allocators: LiteMap::new(),
        allocation: None,
        allocated: Vec::new(),
        foreseen: Vec::new(),
    };
    for _ in 0..MAX_STEPS {
        if lookahead.foreseen.len() >= MAX_ACCESSES || lookahead.advance().is_none() {
            break;
        }
    }

    let foreseen = lookahead.foreseen;
    LiveThread::kill_process(&[copy]);
    foreseen
}

fn writable_mappings(thread: &LiveThread) -> Option<Vec<(Range<u64>, bool)>> {
    let parse = |line: &str| {
        let mut fields = line.split(' ');
        let (start, end) = fields.next()?.split_once('-')?;
        let access = fields.next().filter(|access| access.contains('w'))?;
        let [start, end] = [start, end].map(|text| u64::from_str_radix(text, 16).ok());
        Some((start?..end?, access.ends_with('s')))
    };
    Some(thread.leader.proc_file("maps").ok()?.lines().filter_map(parse).collect())
}

impl Lookahead<'_> {
    /// Runs one instruction, unless the copy must end there.
    fn advance(&mut self) -> Option<()> {
        // Pushes are not listed as accesses, so the stack must be known to be private.
        let registers = self.registers;
        let stack = registers.rsp.saturating_sub(RED_ZONE_BYTES)..registers.rsp;
        let is_stack =
            |addresses: &Range<u64>| addresses.start < stack.end && stack.start < addresses.end;
        if self.mappings.is_empty() || self.shared().any(is_stack) {
            return None;
        }

        let code = next_code(self.copy.thread, registers.rip)?;
        let effect = effect(&code, &address_registers(registers));
        match &effect {
            Effect::Opaque => return None,
            Effect::SystemCall => return self.skip_call(),
            Effect::Branch => {}
            Effect::Accesses(accesses) => {
                for access in accesses {
                    self.note(*access);
                    if access.is_write && self.shared().any(|addresses| access.overlaps(addresses))
                    {
                        return None;
                    }
                }
            }
        }

        self.registers = step(self.copy.thread, &self.registers).ok()?;
        self.follow_frames(effect == Effect::Branch);
        Some(())
    }

    fn shared(&self) -> impl Iterator<Item = &Range<u64>> {
        self.mappings.iter().filter(|(_, is_shared)| *is_shared).map(|(addresses, _)| addresses)
    }

    /// Pretends that a call has succeeded, if the thread would go on without another's help.
    fn skip_call(&mut self) -> Option<()> {
        let registers = &mut self.registers;
        registers.rax = match Sysno::new(registers.rax as usize)? {
            Sysno::futex if registers.rsi as i32 & FUTEX_CMD_MASK == FUTEX_WAKE => 0,
            Sysno::sched_yield | Sysno::nanosleep | Sysno::clock_nanosleep => 0,
            Sysno::write => registers.rdx,
            _ => return None,
        };
        registers.rip += SYSCALL.len() as u64;
        self.copy.thread.set_registers(*registers);
        Some(())
    }

    /// Notes the start or the end of a function, after a step.
    fn follow_frames(&mut self, has_branched: bool) {
        let registers = self.registers;
        if registers.rsp.wrapping_sub(self.outermost_frame) < OWN_FRAMES_BYTES {
            self.outermost_frame = registers.rsp;
        }

        if let Some(Allocation { stack, bytes }) = self.allocation {
            if registers.rsp == stack + size_of::<u64>() as u64 {
                self.allocated.push(registers.rax..registers.rax.saturating_add(bytes));
                self.allocation = None;
            }
        } else if has_branched {
            let identify = || {
                let frames = self.unwinder.frames_at(self.registers, |_| true);
                allocator(frames.first()?.function.as_ref()?)
            };
            let requested = *self.allocators.entry(registers.rip).or_insert_with(identify);
            self.allocation = requested
                .map(|requested| Allocation { stack: registers.rsp, bytes: requested(&registers) });
        }
    }

    /// Records an access, if it is new and another thread could make a conflicting one.
    fn note(&mut self, access: Access) {
        let stack = self.registers.rsp;
        let is_on_same_stack = self.outermost_frame.wrapping_sub(stack) < OWN_FRAMES_BYTES;
        let new_frames_end = if is_on_same_stack { self.outermost_frame } else { stack };
        let new_frames = stack.saturating_sub(RED_ZONE_BYTES)..new_frames_end;

        let mut unknown_to_others =
            [&new_frames, &(REGION..REGION_END)].into_iter().chain(&self.allocated);
        let mapping = self.mappings.iter().find(|(addresses, _)| access.overlaps(addresses));
        let Some((_, is_shared)) = mapping else { return };
        if self.allocation.is_some()
            || unknown_to_others.any(|addresses| access.overlaps(addresses))
            || self.foreseen.iter().any(|earlier| earlier.access == access)
        {
            return;
        }

        // Go moves a variable to the heap if another goroutine can reach it.
        let goroutine = Goroutine::of(self.copy);
        let is_own = |own: &Goroutine| access.overlaps(&own.header) || access.overlaps(&own.stack);
        if goroutine.as_ref().is_some_and(is_own) {
            return;
        }

        let own_frames = stack..stack.saturating_add(OWN_FRAMES_BYTES);
        let region = if *is_shared {
            Region::Shared
        } else if goroutine.is_none() && access.overlaps(&own_frames) {
            Region::Stack
        } else {
            Region::Private
        };
        self.foreseen.push(Foreseen {
            access,
            frames: self.unwinder.frames_at(self.registers, |_| true),
            goroutine: goroutine.map(|goroutine| goroutine.id),
            variable: self.unwinder.variable_name(access.address),
            region,
        });
    }
}
