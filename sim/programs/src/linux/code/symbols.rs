//! The functions and the source lines of a file's instructions: from DWARF, or else from Go's table, or else from the symbols.

use std::{io::Read as _, ops::Range, rc::Rc};

use flate2::read::ZlibDecoder;
use gimli::{Dwarf, EndianRcSlice, LittleEndian};
use object::{CompressionFormat, Object as _, ObjectSection as _, ObjectSymbol as _, SymbolKind};

use super::{
    elf::{Elf, displacement, text_segment},
    frame::{Frame, Origin},
    functions::{UnwindTable, containing},
    go::GoTable,
    runtime::{is_dependency, is_go_runtime, is_native_runtime},
    unwind::{FrameRegisters, ReadWord},
};

/// The maximum size of a section of debug information, once it is decompressed.
const MAX_SECTION_BYTES: u64 = 1 << 30;

#[derive(Default)]
pub(crate) struct Symbols {
    /// The address of the executable segment, minus its position in the file.
    pub(crate) displacement: u64,
    dwarf: Option<addr2line::Context<EndianRcSlice<LittleEndian>>>,
    go: Option<GoTable>,
    names: Vec<(Range<u64>, String)>,
    unwinding: UnwindTable,
}

fn debug_section(elf: &Elf<'_>, name: &str) -> Option<Vec<u8>> {
    let section = elf.section_by_name(name)?.compressed_data().ok()?;
    match section.format {
        CompressionFormat::None => Some(section.data.to_vec()),
        CompressionFormat::Zlib => {
            let mut bytes = Vec::new();
            ZlibDecoder::new(section.data).take(MAX_SECTION_BYTES).read_to_end(&mut bytes).ok()?;
            Some(bytes)
        }
        _ => None,
    }
}

impl Symbols {
    /// Reads a file. One that is malformed has no symbols.
    pub(crate) fn of(bytes: &[u8]) -> Self {
        let Ok(elf) = Elf::parse(bytes) else { return Self::default() };

        let dwarf = Dwarf::load(|section| {
            let bytes = debug_section(&elf, section.name()).unwrap_or_default();
            Ok(EndianRcSlice::new(Rc::from(bytes), LittleEndian))
        });

        let mut names = Vec::new();
        for symbol in elf.symbols().chain(elf.dynamic_symbols()) {
            if let (SymbolKind::Text, 1.., Ok(name)) = (symbol.kind(), symbol.size(), symbol.name())
            {
                names.push((
                    symbol.address()..symbol.address().saturating_add(symbol.size()),
                    name.to_owned(),
                ));
            }
        }
        names.sort_by_key(|(addresses, _)| addresses.start);

        Self {
            displacement: text_segment(&elf).map_or(0, displacement),
            dwarf: dwarf.and_then(addr2line::Context::from_dwarf).ok(),
            go: GoTable::read(&elf),
            names,
            unwinding: UnwindTable::read(&elf),
        }
    }

    pub(crate) fn caller(
        &self,
        offset: u64,
        registers: FrameRegisters,
        read: ReadWord<'_>,
    ) -> Option<FrameRegisters> {
        self.unwinding.caller(offset, registers, read)
    }

    /// Returns the frames of an instruction of this module, from the innermost function that is inlined there.
    pub(crate) fn frames(&self, module: &str, offset: u64) -> Vec<Frame> {
        let in_go = self.go.as_ref().and_then(|go| go.locate(offset));
        let frame = |function: Option<String>, line: Option<(&str, u32)>| {
            let unnamed = Frame::without_symbols(module, offset);
            let is_runtime = match in_go {
                Some(_) => function.as_deref().is_none_or(is_go_runtime),
                None => {
                    unnamed.is_runtime()
                        || is_native_runtime(function.as_deref(), line.map(|(file, _)| file))
                }
            };
            let origin = match line {
                _ if is_runtime => Origin::Runtime,
                Some((file, _)) if is_dependency(file) => Origin::Dependency,
                _ => Origin::Project,
            };
            match line {
                Some((file, number)) => Frame::at_line(function, file, number, origin),
                None => Frame { function, origin, ..unnamed },
            }
        };

        let mut frames = Vec::new();
        if let Some(Ok(mut inlined)) =
            self.dwarf.as_ref().map(|dwarf| dwarf.find_frames(offset).skip_all_loads())
        {
            while let Ok(Some(addr2line::Frame { function, location, .. })) = inlined.next() {
                let name =
                    function.and_then(|function| Some(function.demangle().ok()?.into_owned()));
                frames.push(frame(
                    name,
                    location.and_then(|location| location.file.zip(location.line)),
                ));
            }
        }
        if !frames.is_empty() {
            return frames;
        }

        if let Some((function, file, line)) = in_go {
            return vec![frame(Some(function.into()), Some((file, line)))];
        }
        let symbol = containing(&self.names, offset);
        vec![frame(
            symbol.map(|(_, name)| addr2line::demangle_auto(name.into(), None).into_owned()),
            None,
        )]
    }
}
