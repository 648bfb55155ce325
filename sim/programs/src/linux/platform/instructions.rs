//! The instructions that are trapped, because they would reveal the host: RDTSC, RDTSCP and CPUID.

use std::{
    arch::x86_64::__cpuid_count,
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use super::ptrace::{RealThread, Registers};

pub(super) enum Emulated {
    Counter,
    Cpuid,
}

/// Returns this processor's answer, without the number of the core and without the instructions that are not deterministic.
fn cpuid(leaf: u32, subleaf: u32) -> [u32; 4] {
    const APIC_ID: u32 = 0xff << 24;
    const RDRAND: u32 = 1 << 30;
    const HLE_RTM_RDSEED: u32 = 1 << 4 | 1 << 11 | 1 << 18;
    const WAITPKG_RDPID: u32 = 1 << 5 | 1 << 22;
    /// In a virtual machine the real instruction is slow.
    static ANSWERS: Mutex<BTreeMap<(u32, u32), [u32; 4]>> = Mutex::new(BTreeMap::new());

    let execute = || {
        let answer = __cpuid_count(leaf, subleaf);
        let [eax, ebx, ecx, edx] = [answer.eax, answer.ebx, answer.ecx, answer.edx];
        match (leaf, subleaf) {
            (1, _) => [eax, ebx & !APIC_ID, ecx & !RDRAND, edx],
            (7, 0) => [eax, ebx & !HLE_RTM_RDSEED, ecx & !WAITPKG_RDPID, edx],
            // These leaves of the topology have the core's id in `edx`.
            (0xb | 0x1f | 0x8000_0026, _) => [eax, ebx, ecx, 0],
            // These describe the kind and the position of the core.
            (0x1a | 0x8000_001e, _) => [0; 4],
            _ => [eax, ebx, ecx, edx],
        }
    };

    *ANSWERS
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .entry((leaf, subleaf))
        .or_insert_with(execute)
}

/// Emulates the instruction at which a thread has faulted, if it is one that we trap.
pub(super) fn emulate_instruction(
    thread: RealThread,
    registers: &mut Registers,
    counter: u64,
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
            let answer = cpuid(registers.rax as u32, registers.rcx as u32);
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
