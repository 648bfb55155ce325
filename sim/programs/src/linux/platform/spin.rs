//! Threads that wait for each other without a system call, as Go's sweeper does.
//!
//! A timer on the program's CPU time interrupts such a thread, at an instruction that depends on real time. The supervisor then
//! steps it. If its registers and its memory repeat, it would loop forever, so neither the moment nor the number of rounds has
//! left a trace. Stepping on to the least state of the cycle makes the preemption deterministic.

use std::{
    collections::BTreeMap,
    ops::Range,
    os::unix::fs::FileExt as _,
    sync::{Mutex, MutexGuard, PoisonError},
};

use nix::{errno::Errno, sys::signal::Signal};
use syscalls::Sysno;
use xxhash_rust::xxh3::xxh3_64_with_seed;
use zerocopy::IntoBytes as _;

use super::{
    breakpoints::breakpoint_kind,
    ptrace::{NO_CALL, RealThread, Registers, SCRATCH, Stop, TICK, lost_control},
};
use crate::linux::abi::{Itimerval, PAGE_BYTES, SECOND_NS, Timeval};

/// The period of the timer, in CPU time.
const TICK_NS: u64 = 4_000_000;
/// The CPU time without a call after which a thread is preempted, even if its state does not repeat.
pub(crate) const MAX_COMPUTING_SECONDS: u64 = 2;
pub(super) const MAX_TICKS: u32 = (MAX_COMPUTING_SECONDS * SECOND_NS / TICK_NS) as u32;
/// The maximum number of instructions in a cycle. Stepping is slow, so only the search at one late tick finds long ones.
const MAX_CYCLE: usize = 1_000;
const MAX_LONG_CYCLE: usize = 20_000;
const LONG_SEARCH_TICK: u32 = 256;
/// The first tick of a turn at which unknown code is searched. The next searches come at the powers of two.
const FIRST_SEARCH_TICK: u32 = 8;
const MAX_KNOWN_INSTRUCTIONS: usize = 16_384;
/// The number of pages that are hashed at once.
const CHUNK_PAGES: u64 = 256;
/// The trap and resume flags. A system call copies the flags to r11, where these would show that the thread was stepped.
pub(super) const STEPPING_FLAGS: u64 = 0x1_0100;

/// Starts the timer of a new process.
pub(super) fn start_ticks(thread: RealThread, base: &Registers) -> Result<(), Errno> {
    let period = Timeval::from_nanos(TICK_NS);
    thread.write(SCRATCH, Itimerval { period, delay: period }.as_bytes())?;
    thread.call(base, Sysno::setitimer, &[libc::ITIMER_VIRTUAL as u64, SCRATCH, 0]).map(drop)
}

/// Executes one instruction and returns the registers after it, unless the thread stops for another reason.
fn step(thread: RealThread) -> Result<Registers, Stop> {
    loop {
        match thread.step() {
            Stop::Signal(Signal::SIGTRAP) if breakpoint_kind(thread.signal_code()).is_none() => {
                break;
            }
            // The timer keeps running while the thread is stepped.
            Stop::Signal(TICK) => {}
            other => return Err(other),
        }
    }

    // An untrapped call has copied the flags to r11.
    let mut registers = thread.registers();
    let has_made_call = registers.orig_rax != NO_CALL;
    if has_made_call {
        registers.r11 &= !STEPPING_FLAGS;
        thread.set_registers(registers);
    }
    Ok(registers)
}

/// Returns the registers by which the states of a loop are compared. The outermost frame is the least.
fn state_of(registers: Registers) -> [u64; 18] {
    const ARITHMETIC_FLAGS: u64 = 0x8d5;
    let Registers { rsp, rip, rax, rbx, rcx, rdx, rsi, rdi, rbp, eflags, .. } = registers;
    let Registers { r8, r9, r10, r11, r12, r13, r14, r15, .. } = registers;

    let frame = !rsp;
    let flags = eflags & ARITHMETIC_FLAGS;
    [frame, rip, rax, rbx, rcx, rdx, rsi, rdi, rbp, r8, r9, r10, r11, r12, r13, r14, r15, flags]
}

/// Returns the writable mappings of a thread's process.
fn writable_ranges(thread: RealThread) -> Vec<Range<u64>> {
    let maps = thread.proc_file("maps");
    let maps = maps.unwrap_or_else(|error| lost_control(error));

    let parse = |line: &str| {
        let (addresses, access) = line.split_once(' ')?;
        let (start, end) = addresses.split_once('-')?;
        let range = u64::from_str_radix(start, 16).ok()?..u64::from_str_radix(end, 16).ok()?;
        access.starts_with("rw").then_some(range)
    };
    maps.lines().filter_map(parse).collect()
}

/// Hashes everything but the general registers in which a loop could count: the vector registers, and the writable memory.
fn digest_of(thread: RealThread) -> u64 {
    /// The bits of an entry of `pagemap` that mark a page as resident or swapped out.
    const IN_USE: u64 = 0b11 << 62;
    let pagemap = std::fs::File::open(format!("/proc/{}/pagemap", thread.0)).ok();

    let mut digest = xxh3_64_with_seed(&thread.vector_registers(), 0);
    let mut buffer = vec![0; (CHUNK_PAGES * PAGE_BYTES) as usize];
    for range in writable_ranges(thread) {
        for start in range.clone().step_by((CHUNK_PAGES * PAGE_BYTES) as usize) {
            let pages = CHUNK_PAGES.min((range.end - start) / PAGE_BYTES) as usize;

            // Runtimes reserve far more memory than they use. Without `pagemap` all of it is read.
            let mut entries = vec![u64::MAX; pages];
            if let Some(pagemap) = &pagemap {
                let _ = pagemap.read_exact_at(entries.as_mut_bytes(), 8 * (start / PAGE_BYTES));
            }

            let mut address = start;
            for run in entries.chunk_by(|one, other| (one & IN_USE == 0) == (other & IN_USE == 0)) {
                let bytes = &mut buffer[..run.len() * PAGE_BYTES as usize];
                if run[0] & IN_USE != 0 {
                    // A read that fails midway leaves the same earlier bytes in each digest.
                    let _ = thread.read_into(address, bytes);
                    digest = xxh3_64_with_seed(bytes, digest);
                }
                address += bytes.len() as u64;
            }
        }
    }
    digest
}

/// Steps the thread until its general registers and the top of its stack repeat, and returns the states of that cycle.
fn find_cycle(thread: RealThread, max_length: usize) -> Result<Option<Vec<[u64; 18]>>, Stop> {
    let first = thread.registers();
    // The 128 bytes below the stack pointer are the red zone, in which a leaf function keeps its variables.
    let stack = || thread.read(first.rsp - 128, 512);
    let first_stack = stack();

    let mut states = vec![state_of(first)];
    while states.len() < max_length {
        let next = state_of(step(thread)?);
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
    match tick {
        LONG_SEARCH_TICK => Some(MAX_LONG_CYCLE),
        FIRST_SEARCH_TICK.. => tick.is_power_of_two().then_some(MAX_CYCLE),
        _ => {
            // Only a success restores the entry, so ordinary code at this address is stepped once.
            let address = thread.registers().rip;
            known_cycles().remove(&address).map(|length| length + 1)
        }
    }
}

/// Returns whether the thread's state repeats, and if so moves it to the least of its states. The error is a stop that
/// has ended the search, such as a call.
pub(super) fn settle_in_cycle(thread: RealThread, tick: u32) -> Result<bool, Stop> {
    let Some(max_length) = search_length(thread, tick) else { return Ok(false) };
    let Some(states) = find_cycle(thread, max_length)? else { return Ok(false) };

    // An interpreter's loop repeats its registers too, and counts on the heap. One more round shows that.
    let digest = digest_of(thread);
    for _ in &states {
        step(thread)?;
    }
    if state_of(thread.registers()) != states[0] || digest_of(thread) != digest {
        return Ok(false);
    }

    if states.len() < MAX_CYCLE && known_cycles().len() < MAX_KNOWN_INSTRUCTIONS {
        known_cycles().extend(states.iter().map(|[_, address, ..]| (*address, states.len())));
    }

    // The tick has found the thread anywhere in the cycle, but the least state is the same in every run.
    let least = (0..states.len()).min_by_key(|index| states[*index]).unwrap_or(0);
    for _ in 0..least {
        step(thread)?;
    }
    Ok(true)
}
