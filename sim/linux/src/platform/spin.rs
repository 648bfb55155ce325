//! Threads that wait for each other without a system call, as Go's sweeper does.
//!
//! A timer on the program's CPU time interrupts such a thread, at an instruction that depends on real time. The supervisor then
//! steps it. If its registers and the memory that it writes repeat, it would loop forever, so neither the moment nor the number of rounds
//! has left a trace. Stepping on to the least state of the cycle makes the preemption deterministic.
//!
//! A loop whose state does not repeat is left to [`loop_heads`](super::loop_heads).

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    ops::Range,
    sync::{Mutex, MutexGuard, PoisonError},
};

use nix::{errno::Errno, sys::signal::Signal};
use syscalls::Sysno;
use zerocopy::IntoBytes as _;

use super::{
    breakpoints::{MAX_INSTRUCTION_BYTES, breakpoint_kind},
    ptrace::{ARITHMETIC_FLAGS, NO_CALL, RealThread, Registers, SCRATCH, Stop, TICK, lost_control},
};
use crate::{
    abi::{Itimerval, PAGE_BYTES, SECOND_NS, Timeval},
    code::{Access, AddressRegisters, Effect, effect, stores},
};

/// The period of the timer, in CPU time.
const TICK_NS: u64 = 4_000_000;
pub(super) const TICKS_PER_SECOND: u32 = (SECOND_NS / TICK_NS) as u32;
/// The maximum number of instructions in a cycle.
const MAX_CYCLE: usize = 1_000;
/// The first tick of a turn at which a search has that length. A tick lasts as long as 200 steps, so searches take about a twentieth of
/// the time of code that only computes.
const FULL_SEARCH_TICK: u32 = 64;
const STEPS_PER_TICK: usize = 16;
const MAX_KNOWN_INSTRUCTIONS: usize = 16_384;
/// The trap and resume flags. A system call copies the flags to r11, where these would show that the thread was stepped.
pub(super) const STEPPING_FLAGS: u64 = 0x1_0100;
/// The opcode that pushes the flags, as the stubs of a JVM do.
const PUSHFQ: u8 = 0x9c;

/// Starts the timer of a new process.
pub(super) fn start_ticks(thread: RealThread, base: &Registers) -> Result<(), Errno> {
    let period = Timeval::from_nanos(TICK_NS);
    thread.write(SCRATCH, Itimerval { period, delay: period }.as_bytes())?;
    thread.call(base, Sysno::setitimer, &[libc::ITIMER_VIRTUAL as u64, SCRATCH, 0]).map(drop)
}

/// Clears the trap flag in the copy of the flags that a step has pushed, if it has. A later `popfq` would raise SIGTRAP with it.
fn hide_pushed_trap_flag(thread: RealThread, before: &Registers, after: &Registers) {
    let is_short_push = after.rip == before.rip + 1 && after.rsp == before.rsp.wrapping_sub(8);
    if is_short_push
        && thread.read_value(before.rip) == Ok(PUSHFQ)
        && let Ok(flags) = thread.read_value::<u64>(after.rsp)
    {
        // The thread has just written there.
        let _ = thread.write(after.rsp, (flags & !STEPPING_FLAGS).as_bytes());
    }
}

/// Executes one instruction and returns the registers after it, unless the thread stops for another reason.
pub(super) fn step(thread: RealThread, before: &Registers) -> Result<Registers, Stop> {
    let mut registers = loop {
        let (stop, registers) = thread.step()?;
        match stop {
            Stop::Signal(Signal::SIGTRAP) if breakpoint_kind(thread.signal_code()).is_none() => {
                break registers;
            }
            // The timer keeps running while the thread is stepped.
            Stop::Signal(TICK) => {}
            other => return Err(other),
        }
    };

    // An untrapped call has copied the flags to r11.
    let has_made_call = registers.orig_rax != NO_CALL;
    if has_made_call {
        registers.r11 &= !STEPPING_FLAGS;
        thread.set_registers(registers);
    }
    hide_pushed_trap_flag(thread, before, &registers);
    Ok(registers)
}

/// Returns the registers by which the states of a loop are compared. The outermost frame is the least.
fn state_of(registers: Registers) -> [u64; 18] {
    let Registers { rsp, rip, rax, rbx, rcx, rdx, rsi, rdi, rbp, eflags, .. } = registers;
    let Registers { r8, r9, r10, r11, r12, r13, r14, r15, .. } = registers;

    let frame = !rsp;
    let flags = eflags & ARITHMETIC_FLAGS;
    [frame, rip, rax, rbx, rcx, rdx, rsi, rdi, rbp, r8, r9, r10, r11, r12, r13, r14, r15, flags]
}

/// Returns the bytes of the thread's next instruction, which may be the last of its mapping.
pub(super) fn next_code(thread: RealThread, address: u64) -> Option<Vec<u8>> {
    let rest_of_page = (PAGE_BYTES - address % PAGE_BYTES) as usize;
    thread.read(address, MAX_INSTRUCTION_BYTES).or_else(|_| thread.read(address, rest_of_page)).ok()
}

pub(super) fn address_registers(registers: Registers) -> AddressRegisters {
    let Registers { rax, rcx, rdx, rbx, rsp, rbp, rsi, rdi, rip, fs_base, gs_base, .. } = registers;
    let Registers { r8, r9, r10, r11, r12, r13, r14, r15, .. } = registers;

    let general = [rax, rcx, rdx, rbx, rsp, rbp, rsi, rdi, r8, r9, r10, r11, r12, r13, r14, r15];
    AddressRegisters { instruction: rip, general, fs_base, gs_base }
}

/// Returns the addresses that the thread's next instruction writes, unless they are unknown.
pub(super) fn next_stores(thread: RealThread, registers: Registers) -> Option<Vec<Range<u64>>> {
    stores(&next_code(thread, registers.rip)?, &address_registers(registers))
}

/// Steps the thread through a round of `length` instructions, and returns whether that has left its registers and its memory as they were.
fn is_round_idle(thread: RealThread, length: usize) -> Result<bool, Stop> {
    let first = thread.registers();
    let vectors = thread.vector_registers();

    // The first value of each byte that the round writes.
    let mut originals = BTreeMap::new();
    let mut registers = first;
    for _ in 0..length {
        let Some(stores) = next_stores(thread, registers) else { return Ok(false) };
        for store in stores {
            let bytes = thread.read(store.start, (store.end - store.start) as usize);
            for (address, byte) in store.zip(bytes.unwrap_or_default()) {
                originals.entry(address).or_insert(byte);
            }
        }
        registers = step(thread, &registers)?;
    }

    Ok(state_of(registers) == state_of(first)
        && thread.vector_registers() == vectors
        && originals.into_iter().all(|(address, byte)| thread.read_value(address) == Ok(byte)))
}

/// Steps the thread until its general registers and the top of its stack repeat, and returns the states of that cycle.
fn find_cycle(thread: RealThread, max_length: usize) -> Result<Option<Vec<[u64; 18]>>, Stop> {
    let first = thread.registers();
    // The 128 bytes below the stack pointer are the red zone, in which a leaf function keeps its variables.
    let stack = || thread.read(first.rsp - 128, 512);
    let first_stack = stack();

    let mut states = vec![state_of(first)];
    let mut registers = first;
    while states.len() < max_length {
        registers = step(thread, &registers)?;
        let next = state_of(registers);
        if next == states[0] && stack() == first_stack {
            return Ok(Some(states));
        }
        states.push(next);
    }
    Ok(None)
}

/// Returns the lengths of the cycles that any thread has spun in, by the addresses of their instructions. They only make a search
/// come sooner, which no run can observe.
fn known_cycles() -> MutexGuard<'static, BTreeMap<u64, usize>> {
    static LENGTHS: Mutex<BTreeMap<u64, usize>> = Mutex::new(BTreeMap::new());
    LENGTHS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the number of steps that are worth a search at this tick of a turn, if any.
fn search_length(thread: RealThread, tick: u32) -> Option<usize> {
    if tick >= FULL_SEARCH_TICK && tick.is_power_of_two() {
        return Some(MAX_CYCLE);
    }

    // Only a success restores the entry, so ordinary code at this address is stepped once.
    let known = known_cycles().remove(&thread.registers().rip).map(|length| length + 1);
    known.max(matches!(tick, 2 | 8).then_some(tick as usize * STEPS_PER_TICK))
}

/// Returns whether the thread's state repeats, and if so moves it to the least of its states. The error is a stop that
/// has ended the search, such as a call.
pub(super) fn settle_in_cycle(thread: RealThread, tick: u32) -> Result<bool, Stop> {
    let Some(max_length) = search_length(thread, tick) else { return Ok(false) };
    let Some(states) = find_cycle(thread, max_length)? else { return Ok(false) };

    // An interpreter's loop repeats its registers too, and counts on the heap. One more round shows that.
    if !is_round_idle(thread, states.len())? {
        return Ok(false);
    }

    if known_cycles().len() < MAX_KNOWN_INSTRUCTIONS {
        known_cycles().extend(states.iter().map(|[_, address, ..]| (*address, states.len())));
    }

    // The tick has found the thread anywhere in the cycle, but the least state is the same in every run.
    let least = (0..states.len()).min_by_key(|index| states[*index]).unwrap_or(0);
    let mut registers = thread.registers();
    for _ in 0..least {
        registers = step(thread, &registers)?;
    }
    Ok(true)
}

/// All that a spinning thread depends on. A thread in this state never leaves the cycle, so a playback needs no tick to find it.
#[derive(Clone, Hash)]
pub(super) struct SpinState {
    registers: [u64; 18],
    vectors: Vec<u8>,
    /// The bytes that a round reads or writes, by their addresses.
    memory: BTreeMap<u64, u8>,
}

impl SpinState {
    /// Steps a thread that has settled in a cycle through one more round, which leaves it as it is.
    pub(super) fn of(thread: RealThread) -> Self {
        let first = thread.registers();
        let mut addresses = BTreeSet::new();
        let mut registers = first;
        for _ in 0..MAX_CYCLE {
            let code = next_code(thread, registers.rip).unwrap_or_default();
            if let Effect::Accesses(accesses) = effect(&code, &address_registers(registers)) {
                addresses.extend(accesses.into_iter().flat_map(Access::addresses));
            }

            registers = step(thread, &registers).unwrap_or_else(|stop| {
                lost_control(format_args!("a spin has ended with {stop:?}"))
            });
            if state_of(registers) == state_of(first) {
                break;
            }
        }

        let byte_at = |address| Some((address, thread.read_value(address).ok()?));
        Self {
            registers: state_of(first),
            vectors: thread.vector_registers(),
            memory: addresses.into_iter().filter_map(byte_at).collect(),
        }
    }

    /// Returns a number that differs between two states. It may also differ between hosts, so it must not join the hash of a run.
    pub(super) fn fingerprint(&self) -> u64 {
        BuildHasherDefault::<DefaultHasher>::default().hash_one(self)
    }

    pub(super) fn is_reached(&self, thread: RealThread, registers: Registers) -> bool {
        state_of(registers) == self.registers
            && thread.vector_registers() == self.vectors
            && self.memory.iter().all(|(address, byte)| thread.read_value(*address) == Ok(*byte))
    }
}
