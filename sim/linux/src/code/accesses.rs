//! The accesses of one instruction to memory that threads may share.

use std::ops::Range;

use iced_x86::{
    Decoder, DecoderOptions, FlowControl, InstructionInfoFactory, Mnemonic, OpAccess, Register,
};

use super::{points::is_atomic, stores::AddressRegisters};

#[derive(Clone, Copy, Debug, PartialEq, Hash)]
pub(crate) struct Access {
    pub(crate) address: u64,
    pub(crate) bytes: u64,
    pub(crate) is_write: bool,
    pub(crate) is_atomic: bool,
}

impl Access {
    pub(crate) fn addresses(self) -> Range<u64> {
        self.address..self.address.saturating_add(self.bytes)
    }

    pub(crate) fn overlaps(self, addresses: &Range<u64>) -> bool {
        self.address < addresses.end && addresses.start < self.addresses().end
    }

    /// Returns whether the order of two accesses can matter.
    pub(crate) fn conflicts_with(self, other: Self) -> bool {
        (self.is_write || other.is_write) && self.overlaps(&other.addresses())
    }
}

/// The effect of a single step over an instruction.
#[derive(Debug, PartialEq)]
pub(crate) enum Effect {
    /// Pushes, pops and thread-local storage are left out.
    Accesses(Vec<Access>),
    /// It is a call or an indirect jump, so a function may begin next.
    Branch,
    SystemCall,
    /// Its addresses are unknown, or it would reveal that the thread is stepped.
    Opaque,
}

/// Returns the effect of the instruction at the start of `code`.
pub(crate) fn effect(code: &[u8], registers: &AddressRegisters) -> Effect {
    use FlowControl::{Call, IndirectBranch, IndirectCall};

    let instruction =
        Decoder::with_ip(64, code, registers.instruction, DecoderOptions::NONE).decode();
    match instruction.mnemonic() {
        Mnemonic::Syscall => return Effect::SystemCall,
        Mnemonic::INVALID | Mnemonic::Int | Mnemonic::Pushfq | Mnemonic::Popfq => {
            return Effect::Opaque;
        }
        _ if matches!(instruction.flow_control(), Call | IndirectCall | IndirectBranch) => {
            return Effect::Branch;
        }
        _ => {}
    }

    let mut factory = InstructionInfoFactory::new();
    let mut accesses = Vec::new();
    for operand in factory.info(&instruction).used_memory() {
        let is_private = operand.segment() == Register::FS
            || instruction.is_stack_instruction() && operand.base() == Register::RSP;
        if is_private || operand.access() == OpAccess::NoMemAccess {
            continue;
        }

        let Some(address) = operand.virtual_address(0, |register, _, _| registers.value(register))
        else {
            return Effect::Opaque;
        };
        // The operand of a repeated instruction has no size, and a step moves one element.
        let bytes = operand.memory_size().size().max(instruction.memory_size().size()).max(1);
        accesses.push(Access {
            address,
            bytes: bytes as u64,
            is_write: !matches!(operand.access(), OpAccess::Read | OpAccess::CondRead),
            is_atomic: is_atomic(&instruction),
        });
    }
    Effect::Accesses(accesses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn effect_has_the_accesses_that_threads_may_share() {
        let registers = AddressRegisters {
            instruction: 0x9000,
            general: std::array::from_fn(|number| 0x100 * number as u64),
            fs_base: 0x7000,
            gs_base: 0,
        };
        let of = |code: &[u8]| effect(code, &registers);
        let load = Access { address: 0x100, bytes: 8, is_write: false, is_atomic: false };
        let exchange = Access { bytes: 4, is_write: true, is_atomic: true, ..load };

        // mov rax, [rcx]; xchg [rcx], eax; push rax; mov fs:[rcx], rax; call [rcx]; pushf
        assert_eq!(of(&[0x48, 0x8b, 0x01]), Effect::Accesses(vec![load]));
        assert_eq!(of(&[0x87, 0x01]), Effect::Accesses(vec![exchange]));
        assert_eq!(of(&[0x50]), Effect::Accesses(Vec::new()));
        assert_eq!(of(&[0x64, 0x48, 0x89, 0x01]), Effect::Accesses(Vec::new()));
        assert_eq!(of(&[0xff, 0x11]), Effect::Branch);
        assert_eq!(of(&[0x9c]), Effect::Opaque);
    }
}
