//! The instructions that are trapped or [patched](super::leak_patches), because they would reveal the host: RDTSC, RDTSCP, CPUID, RDRAND and
//! RDSEED.

use std::ops::RangeInclusive;

use super::{
    cpuid::cpuid,
    ptrace::{ARITHMETIC_FLAGS, RealThread, Registers},
    spin::next_code,
};

/// The opcode of CLTS, which replaces that of CPUID.
pub(super) const PATCHED_CPUID: u8 = 0x06;
/// The opcode of INVD, which replaces that of RDRAND and RDSEED.
pub(super) const PATCHED_RANDOM: u8 = 0x08;
/// The opcodes of WBINVD and WRMSR, which replace those of RDTSC and RDTSCP.
pub(super) const PATCHED_RDTSC: u8 = 0x09;
pub(super) const PATCHED_RDTSCP: u8 = 0x30;

const OPERAND_SIZE_PREFIX: u8 = 0x66;
/// The prefixes of segments, address sizes and repetitions, which mean nothing here. An assembler may add some as padding.
const IDLE_PREFIXES: [u8; 9] = [0x26, 0x2e, 0x36, 0x3e, 0x64, 0x65, 0x67, 0xf2, 0xf3];
const REX: RangeInclusive<u8> = 0x40..=0x4f;
/// The bits of a REX prefix for an operand of 64 bits, and for the registers from r8 on.
const REX_WIDE: u8 = 0b1000;
const REX_UPPER: u8 = 0b0001;
const CARRY_FLAG: u64 = 1;

pub(super) enum Emulated {
    Counter,
    Cpuid,
    /// The instruction has succeeded, but its number is yet to be stored.
    Random(Destination),
}

/// The register that receives a random number.
#[derive(Clone, Copy, PartialEq, Hash)]
pub(crate) struct Destination {
    /// The number by which instructions encode it.
    register: u8,
    bits: u8,
}

impl Destination {
    /// Decodes the operand of RDRAND or RDSEED, from the byte after its opcode.
    fn of(prefixes: &[u8], operand: u8) -> Self {
        // A REX prefix counts only as the last.
        let rex = prefixes.last().copied().filter(|prefix| REX.contains(prefix)).unwrap_or(0);
        let narrow_bits = if prefixes.contains(&OPERAND_SIZE_PREFIX) { 16 } else { 32 };
        Self {
            register: (rex & REX_UPPER) << 3 | operand & 0b111,
            bits: if rex & REX_WIDE == 0 { narrow_bits } else { 64 },
        }
    }

    pub(super) fn store(self, registers: &mut Registers, number: u64) {
        let Registers {
            rax,
            rcx,
            rdx,
            rbx,
            rsp,
            rbp,
            rsi,
            rdi,
            r8,
            r9,
            r10,
            r11,
            r12,
            r13,
            r14,
            r15,
            ..
        } = registers;
        let general =
            [rax, rcx, rdx, rbx, rsp, rbp, rsi, rdi, r8, r9, r10, r11, r12, r13, r14, r15];
        let register = &mut *general[usize::from(self.register)];

        // Only a write of 16 bits keeps the rest of a register.
        let kept = if self.bits == 16 { *register & !0xffff } else { 0 };
        *register = kept | number >> (64 - self.bits);
    }
}

/// Emulates the instruction at which a thread has faulted, if it is one that we trap.
pub(super) fn emulate_instruction(
    thread: RealThread,
    registers: &mut Registers,
    counter: u64,
    cores: u32,
) -> Option<Emulated> {
    let code = next_code(thread, registers.rip)?;
    let is_prefix = |byte: &u8| {
        *byte == OPERAND_SIZE_PREFIX || IDLE_PREFIXES.contains(byte) || REX.contains(byte)
    };
    let (prefixes, unprefixed) = code.split_at(code.iter().position(|byte| !is_prefix(byte))?);

    let (emulated, length) = match *unprefixed {
        // RDTSC.
        [0x0f, 0x31 | PATCHED_RDTSC, ..] => (Emulated::Counter, 2),
        // RDTSCP, which also returns the number of the core.
        [0x0f, 0x01 | PATCHED_RDTSCP, 0xf9, ..] => {
            registers.rcx = 0;
            (Emulated::Counter, 3)
        }
        [0x0f, 0xa2 | PATCHED_CPUID, ..] => {
            let answer = cpuid(registers.rax as u32, registers.rcx as u32, cores);
            [registers.rax, registers.rbx, registers.rcx, registers.rdx] = answer.map(u64::from);
            (Emulated::Cpuid, 2)
        }
        [0x0f, PATCHED_RANDOM, operand @ 0xf0..=0xff, ..] => {
            registers.eflags = registers.eflags & !ARITHMETIC_FLAGS | CARRY_FLAG;
            (Emulated::Random(Destination::of(prefixes, operand)), 3)
        }
        _ => return None,
    };

    if matches!(emulated, Emulated::Counter) {
        registers.rax = counter & 0xffff_ffff;
        registers.rdx = counter >> 32;
    }
    registers.rip += (prefixes.len() + length) as u64;
    Some(emulated)
}
