//! The search for a thread's next atomic instruction, by single steps.
//!
//! Locks and lock-free code synchronize there, without a system call. Breakpoints would be faster, but only a disassembly of
//! all code, generated code too, could place them safely.

use std::collections::BTreeMap;

use nix::sys::signal::Signal;

use super::{
    ptrace::{RealThread, Registers, Stop},
    spin::TICK,
};

const LOCK: u8 = 0xf0;

/// A repeated string instruction takes a step for each round, so a longer one ends the search.
const MAX_REPETITIONS: u64 = 256;

/// The end of a search.
#[derive(Clone, PartialEq)]
pub(crate) struct Search {
    pub(crate) steps: u32,
    pub(crate) is_at_atomic: bool,
}

#[derive(Clone, Copy)]
enum Instruction {
    Atomic,
    String,
    /// It traps, or would show the program that it is being stepped.
    Unsteppable,
    Other,
}

fn classify(code: &[u8]) -> Instruction {
    let prefixes = code
        .iter()
        .take_while(|byte| matches!(byte, 0x40..=0x4f | 0x64..=0x67 | 0xf2 | 0xf3))
        .count();
    match code[prefixes..] {
        // An exchange with memory needs no prefix.
        [LOCK, ..] | [0x86 | 0x87, 0..=0xbf, ..] => Instruction::Atomic,
        [0xa4..=0xa7 | 0xaa..=0xaf, ..] => Instruction::String,
        // SYSCALL, PUSHF, POPF, the interrupts, and a jump to itself.
        [0x0f, 0x05, ..] | [0x9c | 0x9d | 0xcc | 0xcd, ..] | [0xeb, 0xfe, ..] | [] => {
            Instruction::Unsteppable
        }
        _ => Instruction::Other,
    }
}

pub(super) fn find_atomic(thread: RealThread, mut skipped: u64, limit: u32) -> Search {
    let mut known = BTreeMap::new();
    let mut registers = thread.registers();

    for steps in 0..limit {
        let address = registers.rip;
        let read = || classify(&thread.read(address, 6).unwrap_or_default());
        let can_step = match *known.entry(address).or_insert_with(read) {
            Instruction::Atomic if skipped == 0 => return Search { steps, is_at_atomic: true },
            Instruction::Atomic => {
                skipped -= 1;
                true
            }
            Instruction::String => registers.rcx <= MAX_REPETITIONS,
            Instruction::Unsteppable => false,
            Instruction::Other => true,
        };

        match can_step.then(|| step_past(thread, address)).flatten() {
            Some(next) => registers = next,
            None => return Search { steps, is_at_atomic: false },
        }
    }
    Search { steps: limit, is_at_atomic: false }
}

/// Runs one entire instruction. If it faults instead, it does so again when the thread resumes.
fn step_past(thread: RealThread, address: u64) -> Option<Registers> {
    // Only a new address counts as progress, because ticks and the end of a call stop the thread too.
    for _ in 0..2 * MAX_REPETITIONS {
        if !matches!(thread.step(), Stop::Signal(Signal::SIGTRAP | TICK)) {
            return None;
        }
        let registers = thread.registers();
        if registers.rip != address {
            return Some(registers);
        }
    }
    None
}
