//! What a program can learn without a system call: the auxiliary vector, and the instructions RDTSC and CPUID.

use std::{
    arch::x86_64::__cpuid_count,
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use libc::*;
use nix::errno::Errno;

use super::{
    bytes::{u64_at, words},
    state::{State, Supervisor, USER_ID},
    tracee::{NO_CALL, REGION, Registers},
    vdso,
};

const ARCH_SET_CPUID: u64 = 0x1012;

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

impl Supervisor {
    /// Takes control of a program that the kernel has just loaded, before its first instruction.
    pub(super) fn prepare_image(&mut self) -> Result<(), Errno> {
        // The thread has stopped within `execve`, and must leave it before it can make a call for us.
        let tracee = self.tracee();
        tracee.advance();
        let registers = Registers { orig_rax: NO_CALL, ..tracee.registers() };
        let thread = self.thread();
        thread.registers = registers;
        thread.is_dirty = true;
        thread.state = State::Resuming;

        // `execve` has discarded our region, and has turned the trap of CPUID off.
        tracee.map_region(&registers)?;
        tracee.write(REGION, &vdso::image())?;
        self.rewrite_auxiliary_vector(registers.rsp)?;
        if self.real_call(SYS_arch_prctl, &[ARCH_SET_CPUID, 0]).is_err() {
            self.report("this processor cannot trap CPUID, so a program may find and use RDRAND");
        }

        let executable = std::fs::read_link(format!("/proc/{}/exe", tracee.0)).unwrap_or_default();
        let process = self.process();
        process.executable = executable.to_string_lossy().into();
        process.initial_stack = registers.rsp;
        process.published = None;
        Ok(())
    }

    /// Replaces what the kernel passes to a new program: the address of the vDSO, the user, and 16 random bytes.
    fn rewrite_auxiliary_vector(&mut self, stack: u64) -> Result<(), Errno> {
        // The stack holds the number of arguments, their list, that of the environment, and the auxiliary vector.
        let tracee = self.tracee();
        let mut at = stack + 8 * (tracee.read_word(stack)? + 2);
        while tracee.read_word(at)? != 0 {
            at += 8;
        }

        for entry in (at + 8..).step_by(16) {
            let pair = tracee.read(entry, 16)?;
            match u64_at(&pair, 0) {
                AT_NULL => break,
                AT_SYSINFO_EHDR => tracee.write(entry + 8, &words(&[REGION]))?,
                AT_UID | AT_EUID | AT_GID | AT_EGID => {
                    tracee.write(entry + 8, &words(&[USER_ID]))?
                }
                AT_RANDOM => tracee.write(u64_at(&pair, 8), &self.random_bytes(16))?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Emulates the instruction at which the current thread has faulted, if it is one that we trap. Returns whether it has read
    /// the clock.
    pub(super) fn emulate_instruction(&mut self, registers: &mut Registers) -> Option<bool> {
        let counter = self.now;
        let (length, reads_clock) = match self.tracee().read(registers.rip, 3).ok()?[..] {
            // RDTSC.
            [0x0f, 0x31, _] => (2, true),
            // RDTSCP, which also returns the number of the core.
            [0x0f, 0x01, 0xf9] => {
                registers.rcx = 0;
                (3, true)
            }
            // CPUID.
            [0x0f, 0xa2, _] => {
                let answer = cpuid(registers.rax as u32, registers.rcx as u32);
                [registers.rax, registers.rbx, registers.rcx, registers.rdx] =
                    answer.map(u64::from);
                (2, false)
            }
            _ => return None,
        };

        // The counter ticks once in each simulated nanosecond.
        if reads_clock {
            registers.rax = counter & 0xffff_ffff;
            registers.rdx = counter >> 32;
        }
        registers.rip += length;
        Some(reads_clock)
    }
}
