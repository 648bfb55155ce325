//! The names of a file's global variables.

use std::ops::Range;

use object::{Object as _, ObjectSymbol as _, SymbolKind};

use super::{elf::Elf, functions::containing};

/// The addresses of each in ascending order, and its symbol.
#[derive(Default)]
pub(super) struct Variables(Vec<(Range<u64>, String)>);

impl Variables {
    pub(super) fn read(elf: &Elf<'_>) -> Self {
        let mut variables = Vec::new();
        for symbol in elf.symbols().chain(elf.dynamic_symbols()) {
            if let (SymbolKind::Data, 1.., Ok(name)) = (symbol.kind(), symbol.size(), symbol.name())
            {
                let end = symbol.address().saturating_add(symbol.size());
                variables.push((symbol.address()..end, name.to_owned()));
            }
        }

        variables.sort_by_key(|(addresses, _)| addresses.start);
        Self(variables)
    }

    pub(super) fn name(&self, offset: u64) -> Option<String> {
        let (_, symbol) = containing(&self.0, offset)?;
        let name = addr2line::demangle_auto(symbol.into(), None);

        // Compilers number the static variables of functions, and the parts of one that they have split.
        let is_suffix = |letter: char| letter.is_ascii_digit() || letter == '.';
        let suffix = name.trim_end_matches(is_suffix).len();
        let end = name[suffix..].find('.').map_or(name.len(), |dot| suffix + dot);
        Some(name[..end].into())
    }
}
