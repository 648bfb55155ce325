//! The target of an indirect jump.

use iced_x86::{Code, Decoder, DecoderOptions, OpKind};

use super::stores::AddressRegisters;

/// Returns the target of the instruction at the start of `code`, if that is an indirect jump. `load` reads a word of memory.
pub(crate) fn indirect_target(
    code: &[u8],
    registers: &AddressRegisters,
    load: impl FnOnce(u64) -> Option<u64>,
) -> Option<u64> {
    let instruction =
        Decoder::with_ip(64, code, registers.instruction, DecoderOptions::AMD).decode();
    if instruction.code() != Code::Jmp_rm64 {
        return None;
    }

    if instruction.op0_kind() == OpKind::Register {
        return registers.value(instruction.op0_register());
    }
    load(instruction.virtual_address(0, 0, |register, _, _| registers.value(register))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_near_indirect_jumps_have_targets() {
        let registers = AddressRegisters {
            instruction: 0x9000,
            general: std::array::from_fn(|number| 0x100 * number as u64),
            fs_base: 0,
            gs_base: 0,
        };
        let target = |code: &[u8]| indirect_target(code, &registers, |address| Some(address + 1));

        // jmp rcx; notrack jmp r9; jmp [rdx + 8 * rcx]; jmp [rip + 16]; call rcx; jmp far [rcx]
        assert_eq!(target(&[0xff, 0xe1]), Some(0x100));
        assert_eq!(target(&[0x3e, 0x41, 0xff, 0xe1]), Some(0x900));
        assert_eq!(target(&[0xff, 0x24, 0xca]), Some(0xa01));
        assert_eq!(target(&[0xff, 0x25, 16, 0, 0, 0]), Some(0x9017));
        assert_eq!(target(&[0xff, 0xd1]), None);
        assert_eq!(target(&[0xff, 0x29]), None);
    }
}
