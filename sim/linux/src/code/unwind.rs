//! The step from a frame to that of its caller.

use gimli::{CfaRule, EhFrame, RegisterRule, UnwindContext, UnwindSection as _, X86_64};

use super::functions::{UnwindTable, containing};

/// The registers that identify a frame.
#[derive(Clone, Copy)]
pub(crate) struct FrameRegisters {
    pub(crate) instruction: u64,
    pub(crate) stack: u64,
    pub(crate) frame: u64,
}

/// Reads a word of the stack.
pub(super) type ReadWord<'a> = &'a dyn Fn(u64) -> Option<u64>;

impl FrameRegisters {
    /// Follows the frame pointer, which Go and most generated code keep.
    pub(crate) fn caller_by_pointer(self, read: ReadWord<'_>) -> Option<Self> {
        Some(Self {
            instruction: read(self.frame.checked_add(8)?)?,
            stack: self.frame.checked_add(16)?,
            frame: read(self.frame)?,
        })
    }
}

impl UnwindTable {
    /// Unwinds a frame whose instruction has this offset in the file.
    pub(super) fn caller(
        &self,
        offset: u64,
        registers: FrameRegisters,
        read: ReadWord<'_>,
    ) -> Option<FrameRegisters> {
        let Some((_, entry)) = containing(&self.functions, offset) else {
            return registers.caller_by_pointer(read);
        };

        let section = self.section();
        let entry = section.fde_from_offset(&self.bases, *entry, EhFrame::cie_from_offset).ok()?;
        let mut context = UnwindContext::new();
        let row =
            entry.unwind_info_for_address(&section, &self.bases, &mut context, offset).ok()?;

        // The rules are relative to the caller's stack pointer.
        let stack = match *row.cfa() {
            CfaRule::RegisterAndOffset { register: X86_64::RSP, offset } => {
                registers.stack.checked_add_signed(offset)?
            }
            CfaRule::RegisterAndOffset { register: X86_64::RBP, offset } => {
                registers.frame.checked_add_signed(offset)?
            }
            _ => return registers.caller_by_pointer(read),
        };
        let saved = |register| match row.register(register)? {
            RegisterRule::Offset(offset) => read(stack.checked_add_signed(offset)?),
            _ => None,
        };
        Some(FrameRegisters {
            instruction: saved(X86_64::RA)?,
            stack,
            frame: saved(X86_64::RBP).unwrap_or(registers.frame),
        })
    }
}
