//! The events at which a playback stops within a turn, and their place in a thread.

use std::ops::Range;

use crate::platform::{
    breakpoints::{
        CONTROL_REGISTER, Condition, DebugRegisters, INT3, Patch, STATUS_REGISTER, apply_all,
        control_bits, read_debug_register, write_debug_register,
    },
    ptrace::RealThread,
};

/// The number of debug registers for the user's watchpoints and hardware breakpoints. The fourth finds a moment again that an earlier one has named.
pub(crate) const MAX_WATCHPOINTS: usize = 3;

/// The bytes that one debug register covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Watch {
    pub(crate) address: u64,
    pub(crate) bytes: u64,
    pub(crate) includes_reads: bool,
}

impl Watch {
    /// Splits some addresses into aligned parts.
    pub(crate) fn cover(addresses: Range<u64>, includes_reads: bool) -> impl Iterator<Item = Self> {
        let mut address = addresses.start;
        std::iter::from_fn(move || {
            let rest = addresses.end.saturating_sub(address);
            let fits = |bytes: &u64| *bytes <= rest && address.is_multiple_of(*bytes);
            let bytes = [8, 4, 2, 1].into_iter().find(fits)?;
            address += bytes;
            Some(Self { address: address - bytes, bytes, includes_reads })
        })
    }

    pub(crate) fn addresses(self) -> Range<u64> {
        self.address..self.address + self.bytes
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Trigger {
    /// The thread arrives at this instruction.
    Breakpoint(u64),
    /// The same, for code that may change, or an address that may be within an instruction. It takes a debug register, and is left out if none is free.
    Probe(u64),
    /// The thread has made an access.
    Watchpoint(Watch),
}

impl Trigger {
    pub(super) fn instruction(self) -> Option<u64> {
        match self {
            Self::Breakpoint(address) | Self::Probe(address) => Some(address),
            Self::Watchpoint(_) => None,
        }
    }
}

/// The triggers that a thread has. They must be [removed](Self::remove).
pub(super) struct Armed {
    thread: RealThread,
    removals: Vec<Patch>,
    /// The contents of the debug registers.
    registers: Vec<Trigger>,
}

impl Armed {
    /// Arms triggers, and the address in generated code at which the turn ends, if it has one. The error is a lack of debug registers.
    pub(super) fn new(
        thread: RealThread,
        triggers: &[Trigger],
        turn_end: Option<u64>,
    ) -> Result<Self, String> {
        let capacity = DebugRegisters::default().len();
        let mut registers = Vec::from_iter(turn_end.map(Trigger::Probe));
        for trigger in triggers {
            if matches!(trigger, Trigger::Watchpoint(_)) && !registers.contains(trigger) {
                registers.push(*trigger);
            }
        }
        if registers.len() > capacity {
            return Err(
                "a stall in generated code needs a debug register; use fewer watchpoints".into()
            );
        }

        let needed = registers.len();
        for trigger in triggers {
            if matches!(trigger, Trigger::Probe(_)) && !registers.contains(trigger) {
                registers.push(*trigger);
            }
        }
        registers.truncate(capacity);
        if !registers.is_empty() && !write_registers(thread, &registers) && needed > 0 {
            return Err(
                "this host has no hardware watchpoints; try `set can-use-hw-watchpoints 0`".into(),
            );
        }

        let mut removals = Vec::new();
        for trigger in triggers {
            if let Trigger::Breakpoint(address) = *trigger
                && let Some(byte) = thread.read_value(address).ok().filter(|byte| *byte != INT3)
            {
                apply_all(thread, &[Patch { address, from: byte, to: INT3 }]);
                removals.push(Patch { address, from: INT3, to: byte });
            }
        }
        Ok(Self { thread, removals, registers })
    }

    /// Returns the watchpoints that have caused the thread's latest debug exception.
    pub(super) fn fired(&self) -> Vec<Watch> {
        let mut watches = Vec::new();
        if self.registers.is_empty() {
            return watches;
        }

        let status = read_debug_register(self.thread, STATUS_REGISTER).unwrap_or_default();
        for (register, trigger) in self.registers.iter().enumerate() {
            if let Trigger::Watchpoint(watch) = trigger
                && status & 1 << register != 0
            {
                watches.push(*watch);
            }
        }
        watches
    }

    pub(super) fn remove(self) {
        apply_all(self.thread, &self.removals);
        if !self.registers.is_empty() {
            write_debug_register(self.thread, CONTROL_REGISTER, 0);
        }
    }
}

/// Returns whether the host has accepted them.
fn write_registers(thread: RealThread, triggers: &[Trigger]) -> bool {
    let mut control = 0;
    let mut is_accepted = write_debug_register(thread, STATUS_REGISTER, 0);
    for (register, trigger) in triggers.iter().enumerate() {
        let (address, condition, bytes) = match *trigger {
            Trigger::Breakpoint(address) | Trigger::Probe(address) => {
                (address, Condition::Execution, 1)
            }
            Trigger::Watchpoint(Watch { address, bytes, includes_reads }) => {
                (address, if includes_reads { Condition::Access } else { Condition::Write }, bytes)
            }
        };
        is_accepted &= write_debug_register(thread, register, address);
        control |= control_bits(register, condition, bytes);
    }
    is_accepted && write_debug_register(thread, CONTROL_REGISTER, control)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watches_cover_a_range_with_aligned_parts() {
        let parts = Watch::cover(0x1003..0x1012, false).map(Watch::addresses);
        assert_eq!(
            Vec::from_iter(parts),
            [0x1003..0x1004, 0x1004..0x1008, 0x1008..0x1010, 0x1010..0x1012]
        );
    }
}
