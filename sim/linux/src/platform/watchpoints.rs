//! Watchpoints, which stop a thread after an access that conflicts with a listed one. The program cannot notice them.
//!
//! While steps are left, the thread is stepped and each instruction is decoded, which covers any number of addresses. It then runs at full
//! speed, and the debug registers cover four. On a host without those, nothing more is seen.

use nix::sys::signal::Signal;

use super::{
    breakpoints::{
        BreakpointKind, CONTROL_REGISTER, Condition, DebugRegisters, STATUS_REGISTER,
        breakpoint_kind, control_bits, read_debug_register, step_over, write_debug_register,
    },
    ptrace::{NO_CALL, RealThread, Registers, Stop},
    spin::{address_registers, next_code, step},
};
use crate::code::{Access, Effect, effect, indirect_target};

#[derive(Clone, Default, Hash)]
pub(crate) struct Watchlist {
    /// The first get the debug registers.
    pub(crate) accesses: Vec<Access>,
    pub(crate) steps: u32,
}

/// An access that a thread has just made.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Hit {
    /// An address within its instruction.
    pub(crate) instruction: u64,
    pub(crate) access: Access,
}

/// The watchpoints of a thread during one request.
pub(super) struct Watchpoints<'a> {
    thread: RealThread,
    accesses: &'a [Access],
    max_steps: u32,
    steps: u32,
    may_use_registers: bool,
    /// The accesses in the debug registers, with the bytes that each had then.
    armed: Vec<(Access, Vec<u8>)>,
}

/// Returns the first part of an access that a debug register can cover, which must be aligned and at most a word.
fn aligned_part(access: Access) -> Access {
    let fits = |bytes: &u64| *bytes <= access.bytes && access.address.is_multiple_of(*bytes);
    Access { bytes: [8, 4, 2].into_iter().find(fits).unwrap_or(1), ..access }
}

impl<'a> Watchpoints<'a> {
    /// The stalls in generated code keep the debug registers, if they have any.
    pub(super) fn new(thread: RealThread, taken: DebugRegisters, list: &'a Watchlist) -> Self {
        Self {
            thread,
            accesses: &list.accesses,
            max_steps: list.steps,
            steps: 0,
            may_use_registers: taken == DebugRegisters::default(),
            armed: Vec::new(),
        }
    }

    /// Runs the instruction under a breakpoint, whose first byte is `original`. Returns its hit or its fault, if it has one.
    pub(super) fn step_over(
        &self,
        registers: Registers,
        original: u8,
    ) -> Option<Result<Hit, Stop>> {
        let hit = self.hit_under_breakpoint(registers, original);

        // Most passes are of an interpreter's jumps, and a step would double their cost.
        if let Some(target) = self.jump_under_breakpoint(registers, original) {
            self.thread.set_registers(Registers { rip: target, ..registers });
            return hit.map(Ok);
        }
        step_over(self.thread, registers.rip, original).map(|()| hit).transpose()
    }

    /// Returns the target of the instruction under a breakpoint, if that is an indirect jump which cannot fault.
    fn jump_under_breakpoint(&self, registers: Registers, original: u8) -> Option<u64> {
        /// A jump to a higher address may fault before it arrives.
        const END_OF_USER_SPACE: u64 = 1 << 47;

        // A call that the kernel has yet to make could change the operand.
        if registers.orig_rax != NO_CALL {
            return None;
        }

        let mut code = next_code(self.thread, registers.rip)?;
        code[0] = original;
        let load = |address| self.thread.read_value(address).ok();
        let target = indirect_target(&code, &address_registers(registers), load)?;
        (target < END_OF_USER_SPACE).then_some(target)
    }

    fn hit_under_breakpoint(&self, registers: Registers, original: u8) -> Option<Hit> {
        if self.accesses.is_empty() {
            return None;
        }

        let mut code = next_code(self.thread, registers.rip)?;
        code[0] = original;
        self.hit_of(registers.rip, effect(&code, &address_registers(registers)))
    }

    fn hit_of(&self, instruction: u64, effect: Effect) -> Option<Hit> {
        let Effect::Accesses(accesses) = effect else { return None };
        let conflicts = |own: &Access| self.accesses.iter().any(|other| own.conflicts_with(*other));
        accesses.into_iter().find(conflicts).map(|access| Hit { instruction, access })
    }

    /// Runs the thread up to its next hit. The error is any other stop.
    pub(super) fn resume(&mut self) -> Result<Hit, Stop> {
        if self.accesses.is_empty() {
            return Err(self.thread.resume(None));
        }
        if self.armed.is_empty()
            && let Some(hit) = self.step_to_hit()?
        {
            return Ok(hit);
        }

        if std::mem::take(&mut self.may_use_registers) {
            self.arm();
        }
        let stop = self.thread.resume(None);
        self.hit_in_registers(stop).ok_or(stop)
    }

    fn step_to_hit(&mut self) -> Result<Option<Hit>, Stop> {
        let mut registers = self.thread.registers();
        while self.steps < self.max_steps {
            let code = next_code(self.thread, registers.rip).unwrap_or_default();
            let effect = effect(&code, &address_registers(registers));
            if effect == Effect::Opaque {
                break;
            }

            self.steps += 1;
            let before = registers;
            registers = step(self.thread, &before)?;

            // The end of a call stops the thread too, before its next instruction.
            let has_run = registers.rip != before.rip || registers.rcx != before.rcx;
            if let Some(hit) = self.hit_of(before.rip, effect).filter(|_| has_run) {
                return Ok(Some(hit));
            }
        }
        Ok(None)
    }

    fn arm(&mut self) {
        let mut chosen: Vec<Access> = Vec::new();
        for access in self.accesses.iter().copied().map(aligned_part) {
            if let Some(same) = chosen.iter_mut().find(|same| same.address == access.address) {
                same.is_write |= access.is_write;
            } else if chosen.len() < DebugRegisters::default().len() {
                chosen.push(access);
            }
        }

        let mut control = 0;
        for (register, access) in chosen.into_iter().enumerate() {
            if write_debug_register(self.thread, register, access.address) {
                // A write conflicts with reads too.
                let condition = if access.is_write { Condition::Access } else { Condition::Write };
                control |= control_bits(register, condition, access.bytes);
            }
            self.armed.push((access, self.bytes_of(access)));
        }
        write_debug_register(self.thread, CONTROL_REGISTER, control);
    }

    fn bytes_of(&self, access: Access) -> Vec<u8> {
        self.thread.read(access.address, access.bytes as usize).unwrap_or_default()
    }

    fn hit_in_registers(&self, stop: Stop) -> Option<Hit> {
        let is_hit = !self.armed.is_empty()
            && stop == Stop::Signal(Signal::SIGTRAP)
            && breakpoint_kind(self.thread.signal_code()) == Some(BreakpointKind::Hardware);
        if !is_hit {
            return None;
        }

        // The stop is ours even if the status does not say which register has caused it.
        let status = read_debug_register(self.thread, STATUS_REGISTER).unwrap_or_default();
        let register = (0..self.armed.len()).find(|register| status & 1 << register != 0);
        let (watched, earlier_bytes) = &self.armed[register.unwrap_or(0)];

        // The processor stops after the instruction, and does not say whether that has written.
        let is_write = !watched.is_write || self.bytes_of(*watched) != *earlier_bytes;
        let instruction = self.thread.registers().rip - 1;
        Some(Hit { instruction, access: Access { is_write, ..*watched } })
    }

    /// Clears the debug registers, and returns the number of steps that it has taken.
    pub(super) fn finish(self) -> u32 {
        if !self.armed.is_empty() {
            write_debug_register(self.thread, CONTROL_REGISTER, 0);
        }
        self.steps
    }
}
