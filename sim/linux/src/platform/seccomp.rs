//! The seccomp filter, which stops a thread at each call that is not exempt.

use std::mem::offset_of;

use libc::{
    BPF_ABS, BPF_ALU, BPF_AND, BPF_JA, BPF_JEQ, BPF_JMP, BPF_JSET, BPF_K, BPF_LD, BPF_RET, BPF_W,
    ENOSYS, PR_SET_NO_NEW_PRIVS, PROT_EXEC, SECCOMP_RET_ALLOW, SECCOMP_RET_ERRNO,
    SECCOMP_RET_TRACE, SECCOMP_SET_MODE_FILTER, c_int, seccomp_data,
};
use nix::{errno::Errno, sys::ptrace};
use syscalls::Sysno;
use zerocopy::{Immutable, IntoBytes};

use super::ptrace::{RealThread, Registers, SCRATCH, STUB_RETURN};

const X86_64: u32 = 0xc000_003e;

/// The uses of a call that the real kernel runs without a stop. They must never block, and their results must depend
/// only on the thread's earlier calls. Arguments count from zero.
#[derive(Clone, Copy)]
pub(crate) enum Exemption {
    Always,
    /// Those in which the bits `mask` of an argument have this value.
    If {
        argument: usize,
        mask: c_int,
        value: c_int,
    },
    /// The same, if the argument `length` is also below 4 GiB.
    IfShort {
        argument: usize,
        mask: c_int,
        value: c_int,
        length: usize,
    },
    /// Those in which an argument has any other value.
    Unless {
        argument: usize,
        value: c_int,
    },
}

/// An instruction of classic BPF, which has one accumulator. A jump skips a number of instructions.
#[derive(Clone, Copy, PartialEq, Hash, IntoBytes, Immutable)]
#[repr(C)]
struct Instruction {
    code: u16,
    skipped_if_true: u8,
    skipped_if_false: u8,
    operand: u32,
}

const ALLOW: Instruction = statement(BPF_RET | BPF_K, SECCOMP_RET_ALLOW);
const TRAP: Instruction = statement(BPF_RET | BPF_K, SECCOMP_RET_TRACE);
/// The stop at an exempt call that adds code. Only the [traps of instructions](super::instruction_traps) follow those.
const NOTIFY: Instruction = statement(BPF_RET | BPF_K, SECCOMP_RET_TRACE | NOTIFICATION);
/// The message that such a stop has.
const NOTIFICATION: u32 = 1;

/// Returns whether the call at which a thread has stopped is exempt, so that the real kernel must make it.
pub(super) fn is_notification(thread: RealThread) -> bool {
    ptrace::getevent(thread.0) == Ok(NOTIFICATION.into())
}

const fn statement(code: u32, operand: u32) -> Instruction {
    Instruction { code: code as u16, skipped_if_true: 0, skipped_if_false: 0, operand }
}

/// Loads 32 bits of the call's `seccomp_data`.
fn load(offset: usize) -> Instruction {
    statement(BPF_LD | BPF_W | BPF_ABS, offset as u32)
}

fn load_argument(index: usize) -> Instruction {
    load(offset_of!(seccomp_data, args) + index * size_of::<u64>())
}

fn load_upper_half(index: usize) -> Instruction {
    load(offset_of!(seccomp_data, args) + index * size_of::<u64>() + size_of::<u32>())
}

fn skip_if(value: u32, count: u8) -> Instruction {
    Instruction { skipped_if_true: count, ..statement(BPF_JMP | BPF_JEQ | BPF_K, value) }
}

fn skip_unless(value: u32, count: u8) -> Instruction {
    Instruction { skipped_if_false: count, ..statement(BPF_JMP | BPF_JEQ | BPF_K, value) }
}

impl Exemption {
    /// Returns the instructions that decide on a call whose number has matched.
    fn decision(self) -> Vec<Instruction> {
        match self {
            Self::Always => vec![ALLOW],
            Self::If { argument, mask, value } => {
                let masking = statement(BPF_ALU | BPF_AND | BPF_K, mask as u32);
                vec![load_argument(argument), masking, skip_unless(value as u32, 1), ALLOW, TRAP]
            }
            Self::IfShort { argument, mask, value, length } => {
                let mut code = vec![load_upper_half(length), skip_if(0, 1), TRAP];
                code.extend(Self::If { argument, mask, value }.decision());
                code
            }
            Self::Unless { argument, value } => {
                vec![load_argument(argument), skip_if(value as u32, 1), ALLOW, TRAP]
            }
        }
    }
}

/// Extends the decision on `mmap` or `mprotect`, so that a call which it allows notifies the supervisor if it adds code.
fn notifying(mut decision: Vec<Instruction>) -> Vec<Instruction> {
    for (rest, instruction) in (0..).zip(decision.iter_mut().rev()) {
        if *instruction == ALLOW {
            *instruction = statement(BPF_JMP | BPF_JA, rest);
        }
    }

    let test = statement(BPF_JMP | BPF_JSET | BPF_K, PROT_EXEC as u32);
    decision.extend([load_argument(2), Instruction { skipped_if_false: 1, ..test }, NOTIFY, ALLOW]);
    decision
}

#[derive(Hash)]
pub(crate) struct Filter(Vec<Instruction>);

impl Filter {
    pub(crate) fn new(exemptions: impl Iterator<Item = (Sysno, Exemption)>) -> Self {
        let decisions = exemptions.map(|(call, exemption)| match call {
            Sysno::mmap | Sysno::mprotect => (call, notifying(exemption.decision())),
            _ => (call, exemption.decision()),
        });
        Self::build(decisions, TRAP)
    }

    pub(super) fn without_notifications(mut self) -> Self {
        for instruction in self.0.iter_mut().filter(|instruction| **instruction == NOTIFY) {
            *instruction = ALLOW;
        }
        self
    }

    pub(super) fn has_notifications(&self) -> bool {
        self.0.contains(&NOTIFY)
    }

    /// Creates a filter that stops only one call. Of several filters, the strictest decides.
    pub(super) fn of_one_call(call: Sysno, exemption: Exemption) -> Self {
        Self::build(std::iter::once((call, exemption.decision())), ALLOW)
    }

    fn build(
        decisions: impl Iterator<Item = (Sysno, Vec<Instruction>)>,
        otherwise: Instruction,
    ) -> Self {
        // The calls of another architecture have other numbers, which the table would misread.
        let refusal = statement(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | ENOSYS as u32);
        let mut code = vec![load(offset_of!(seccomp_data, arch)), skip_if(X86_64, 1), refusal];

        // The stub's first call is known by its address, which is compared in two halves.
        let address = offset_of!(seccomp_data, instruction_pointer);
        code.extend([load(address), skip_unless(STUB_RETURN as u32, 3)]);
        code.extend([load(address + size_of::<u32>()), skip_unless(0, 1), ALLOW]);

        code.push(load(offset_of!(seccomp_data, nr)));
        for (call, decision) in decisions {
            code.push(skip_unless(call as u32, decision.len() as u8));
            code.extend(decision);
        }

        code.push(otherwise);
        Self(code)
    }

    /// Returns the argument of `seccomp`, for the address [`SCRATCH`].
    pub(super) fn program(&self) -> Vec<u8> {
        // A `sock_fprog` has the number of instructions and their address.
        let header = [self.0.len() as u64, SCRATCH + size_of::<libc::sock_fprog>() as u64];
        [header.as_bytes(), self.0.as_bytes()].concat()
    }

    /// Installs it. The stub stops only under a filter, so the calls are made in place.
    pub(super) fn install(&self, thread: RealThread, base: &Registers) -> Result<(), Errno> {
        thread.write(SCRATCH, &self.program())?;

        // Without root, a filter needs `NO_NEW_PRIVS`.
        thread.call_in_place(base, Sysno::prctl, &[PR_SET_NO_NEW_PRIVS as u64, 1])?;
        thread.call_in_place(
            base,
            Sysno::seccomp,
            &[SECCOMP_SET_MODE_FILTER.into(), 0, SCRATCH],
        )?;
        Ok(())
    }
}
