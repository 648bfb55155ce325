//! The functions that the unwinding table of an ELF file lists.

use std::ops::Range;

use gimli::{
    BaseAddresses, CieOrFde, EhFrame, EhFrameOffset, EndianSlice, LittleEndian, UnwindSection as _,
};
use object::{Object as _, ObjectSection as _};

use super::elf::Elf;

/// A copy of `.eh_frame`, with an index.
#[derive(Default)]
pub(super) struct UnwindTable {
    bytes: Vec<u8>,
    pub(super) bases: BaseAddresses,
    /// The addresses of each function in ascending order, and the place of its entry.
    pub(super) functions: Vec<(Range<u64>, EhFrameOffset)>,
}

impl UnwindTable {
    /// Reads the entries up to the first that is malformed.
    pub(super) fn read(elf: &Elf<'_>) -> Self {
        let Some(section) = elf.section_by_name(".eh_frame") else { return Self::default() };
        let mut table = Self {
            bytes: section.data().unwrap_or_default().to_vec(),
            bases: BaseAddresses::default().set_eh_frame(section.address()),
            functions: Vec::new(),
        };

        let mut functions = Vec::new();
        let section = table.section();
        let mut entries = section.entries(&table.bases);
        while let Ok(Some(entry)) = entries.next() {
            // The trampoline of a signal claims the byte before it, and unwinders recognize it by its code.
            if let CieOrFde::Fde(partial) = entry
                && let Ok(entry) = partial.parse(EhFrame::cie_from_offset)
                && !entry.is_signal_trampoline()
            {
                functions
                    .push((entry.initial_address()..entry.end_address(), entry.offset().into()));
            }
        }

        functions.sort_by_key(|(addresses, _)| addresses.start);
        table.functions = functions;
        table
    }

    pub(super) fn section(&self) -> EhFrame<EndianSlice<'_, LittleEndian>> {
        EhFrame::new(&self.bytes, LittleEndian)
    }
}

/// Returns the entry whose addresses contain one, of a list in ascending order.
pub(super) fn containing<T>(entries: &[(Range<u64>, T)], address: u64) -> Option<&(Range<u64>, T)> {
    let after = entries.partition_point(|(addresses, _)| addresses.start <= address);
    entries[..after].last().filter(|(addresses, _)| addresses.contains(&address))
}
