//! Threads that wait for each other without a system call, as Go's sweeper does.
//!
//! A timer on the program's CPU time interrupts such a thread, at an instruction that depends on real time. The supervisor then
//! steps it. If its state repeats, it would loop forever, so neither the moment nor the number of rounds has left a trace.
//! Stepping on to the least state of the cycle makes the preemption deterministic.

use nix::{errno::Errno, sys::signal::Signal};

use super::{
    bytes::words,
    tracee::{Registers, SCRATCH, Stop, Tracee},
};

/// The signal of the timer, which the program never sees, and its period in microseconds of CPU time.
pub(super) const TICK: Signal = Signal::SIGVTALRM;
pub(super) const TICK_US: u64 = 20_000;
/// The maximum number of instructions in a cycle.
const MAX_CYCLE: usize = 1_000;

/// Starts the timer of a new process.
pub(super) fn start_ticks(tracee: Tracee, base: &Registers) -> Result<(), Errno> {
    tracee.write(SCRATCH, &words(&[0, TICK_US, 0, TICK_US]))?;
    tracee.call(base, libc::SYS_setitimer, &[libc::ITIMER_VIRTUAL as u64, SCRATCH, 0]).map(drop)
}

/// Executes one instruction, unless the thread stops for another reason.
fn step(tracee: Tracee) -> Result<(), Stop> {
    loop {
        match tracee.step() {
            Stop::Signal(Signal::SIGTRAP) => return Ok(()),
            Stop::Signal(TICK) => {}
            other => return Err(other),
        }
    }
}

/// Returns the registers by which the states of a loop are compared. The outermost frame is the least.
fn state_of(tracee: Tracee) -> [u64; 18] {
    const ARITHMETIC_FLAGS: u64 = 0x8d5;
    let Registers {
        rsp,
        rip,
        rax,
        rbx,
        rcx,
        rdx,
        rsi,
        rdi,
        rbp,
        r8,
        r9,
        r10,
        r11,
        r12,
        r13,
        r14,
        r15,
        eflags,
        ..
    } = tracee.registers();
    [
        !rsp,
        rip,
        rax,
        rbx,
        rcx,
        rdx,
        rsi,
        rdi,
        rbp,
        r8,
        r9,
        r10,
        r11,
        r12,
        r13,
        r14,
        r15,
        eflags & ARITHMETIC_FLAGS,
    ]
}

/// Returns whether the thread's registers and the top of its stack repeat, and if so moves it to the least of its states.
/// A loop that counts only in other memory is mistaken for a cycle, which the determinism check detects.
pub(super) fn settle_in_cycle(tracee: Tracee) -> Result<bool, Stop> {
    let stack = || tracee.read(tracee.registers().rsp - 128, 512);
    let first_stack = stack();
    let mut states = vec![state_of(tracee)];

    while states.len() < MAX_CYCLE {
        step(tracee)?;
        let next = state_of(tracee);
        if next == states[0] && stack() == first_stack {
            let least = (0..states.len()).min_by_key(|index| states[*index]).unwrap_or(0);
            for _ in 0..least {
                step(tracee)?;
            }
            return Ok(true);
        }
        states.push(next);
    }
    Ok(false)
}
