//! The memory that one instruction writes.

use std::ops::Range;

use iced_x86::{Decoder, DecoderOptions, InstructionInfoFactory, OpAccess, Register};

/// The registers from which an address is computed.
pub(crate) struct AddressRegisters {
    pub(crate) instruction: u64,
    /// In the order of their encoding, from `rax` to `r15`.
    pub(crate) general: [u64; 16],
    pub(crate) fs_base: u64,
    pub(crate) gs_base: u64,
}

impl AddressRegisters {
    pub(super) fn value(&self, register: Register) -> Option<u64> {
        match register {
            Register::FS => Some(self.fs_base),
            Register::GS => Some(self.gs_base),
            _ if register.is_segment_register() => Some(0),
            _ if register.is_gpr() => Some(self.general[register.full_register().number()]),
            _ => None,
        }
    }
}

/// Returns the addresses that the instruction at the start of `code` may write in one step, unless they are unknown.
pub(crate) fn stores(code: &[u8], registers: &AddressRegisters) -> Option<Vec<Range<u64>>> {
    let instruction =
        Decoder::with_ip(64, code, registers.instruction, DecoderOptions::NONE).decode();
    if instruction.is_invalid() {
        return None;
    }

    let mut factory = InstructionInfoFactory::new();
    let mut stores = Vec::new();
    for operand in factory.info(&instruction).used_memory() {
        if matches!(operand.access(), OpAccess::Read | OpAccess::CondRead | OpAccess::NoMemAccess) {
            continue;
        }

        // The operand of a repeated instruction has no size, and a step moves one element.
        let sizes = [operand.memory_size().size(), instruction.memory_size().size()];
        let size = sizes.into_iter().find(|size| *size > 0)?;
        let start = operand.virtual_address(0, |register, _, _| registers.value(register))?;
        stores.push(start..start.checked_add(size as u64)?);
    }
    Some(stores)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stores_cover_explicit_and_implicit_operands() {
        let registers = AddressRegisters {
            instruction: 0x9000,
            general: std::array::from_fn(|number| 0x100 * number as u64),
            fs_base: 0x7000,
            gs_base: 0,
        };
        let written = |code: &[u8]| stores(code, &registers).map(|mut all| all.pop());

        // inc dword [rip + 16]; push rax; rep stosb; mov fs:[rcx], rax; mov rax, [rcx]; xsave [rcx]
        assert_eq!(written(&[0xff, 0x05, 16, 0, 0, 0]), Some(Some(0x9016..0x901a)));
        assert_eq!(written(&[0x50]), Some(Some(0x3f8..0x400)));
        assert_eq!(written(&[0xf3, 0xaa]), Some(Some(0x700..0x701)));
        assert_eq!(written(&[0x64, 0x48, 0x89, 0x01]), Some(Some(0x7100..0x7108)));
        assert_eq!(written(&[0x48, 0x8b, 0x01]), Some(None));
        assert_eq!(written(&[0x0f, 0xae, 0x21]), None);
    }
}
