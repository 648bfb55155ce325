//! The instructions that are trapped, because they would reveal the host: RDTSC, RDTSCP and CPUID.

use super::{
    cpuid::cpuid,
    ptrace::{RealThread, Registers},
};

pub(super) enum Emulated {
    Counter,
    Cpuid,
}

/// Emulates the instruction at which a thread has faulted, if it is one that we trap.
pub(super) fn emulate_instruction(
    thread: RealThread,
    registers: &mut Registers,
    counter: u64,
    cores: u32,
) -> Option<Emulated> {
    match thread.read(registers.rip, 3).ok()?[..] {
        // RDTSC.
        [0x0f, 0x31, _] => registers.rip += 2,
        // RDTSCP, which also returns the number of the core.
        [0x0f, 0x01, 0xf9] => {
            registers.rcx = 0;
            registers.rip += 3;
        }
        // CPUID.
        [0x0f, 0xa2, _] => {
            let answer = cpuid(registers.rax as u32, registers.rcx as u32, cores);
            [registers.rax, registers.rbx, registers.rcx, registers.rdx] = answer.map(u64::from);
            registers.rip += 2;
            return Some(Emulated::Cpuid);
        }
        _ => return None,
    }

    registers.rax = counter & 0xffff_ffff;
    registers.rdx = counter >> 32;
    Some(Emulated::Counter)
}
