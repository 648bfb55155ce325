//! The functions and the source lines of a file's instructions: from DWARF, or else from Go's table, or else from the symbols.

use std::ops::Range;

use object::{Object as _, ObjectSymbol as _, SymbolKind};

use super::{
    debug_info::{DebugFiles, DebugInfo},
    elf::{CodeSegment, Elf},
    frame::{Frame, Origin},
    functions::{UnwindTable, containing},
    go_frames::GoFrames,
    runtime::{is_dependency, is_generated_by_go, is_go_runtime, is_native_runtime},
    unwind::{FrameRegisters, ReadWord},
    variables::Variables,
};

#[derive(Default)]
pub(crate) struct Symbols {
    pub(crate) segments: Vec<CodeSegment>,
    /// Whether it is Node.js, with V8 and libuv.
    pub(crate) is_node: bool,
    dwarf: Option<DebugInfo>,
    go: Option<GoFrames>,
    variables: Variables,
    names: Vec<(Range<u64>, String)>,
    unwinding: UnwindTable,
}

/// The mangled names of C++ and Rust start with an underscore. Any other, such as a function `f` of C, may read as a mangled type.
fn demangled(name: &str) -> String {
    if name.starts_with('_') {
        addr2line::demangle_auto(name.into(), None).into()
    } else {
        name.into()
    }
}

impl Symbols {
    /// Reads a file. One that is malformed has no symbols.
    pub(crate) fn of(bytes: &[u8], files: DebugFiles<'_>) -> Self {
        let Ok(elf) = Elf::parse(bytes) else { return Self::default() };

        // A separate file has the DWARF and the symbols, but not the contents of the other sections.
        let separate = files.separate(&elf);
        let separate = separate.as_deref().and_then(|bytes| Elf::parse(bytes).ok());
        let debug = separate.as_ref().unwrap_or(&elf);

        let mut names = Vec::new();
        for symbol in debug.symbols().chain(elf.dynamic_symbols()) {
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
            segments: CodeSegment::all(&elf),
            is_node: names.iter().any(|(_, name)| name == "node_module_register"),
            dwarf: DebugInfo::of(debug),
            go: GoFrames::read(&elf),
            variables: Variables::read(&elf),
            names,
            unwinding: UnwindTable::read(&elf),
        }
    }

    /// Returns the start of the function that has an instruction, if the unwinding table lists that.
    pub(crate) fn function_start(&self, offset: u64) -> Option<u64> {
        containing(&self.unwinding.functions, offset).map(|(addresses, _)| addresses.start)
    }

    /// Returns whether [`caller`](Self::caller) is more than a guess. Go always keeps a frame pointer.
    pub(crate) fn can_unwind(&self, offset: u64) -> bool {
        self.function_start(offset).is_some()
            || self.go.as_ref().is_some_and(|go| go.contains(offset))
    }

    pub(crate) fn caller(
        &self,
        offset: u64,
        registers: FrameRegisters,
        read: ReadWord<'_>,
    ) -> Option<FrameRegisters> {
        match self.go.as_ref().filter(|go| go.has_frame_size(offset)) {
            Some(go) => go.caller(offset, registers, read),
            None => self.unwinding.caller(offset, registers, read),
        }
    }

    pub(crate) fn variable_name(&self, offset: u64) -> Option<String> {
        self.variables.name(offset)
    }

    /// Returns the offsets of some variables, of which one lists the goroutines.
    pub(crate) fn goroutine_variables(&self) -> &[u64] {
        self.go.as_ref().map_or(&[], |go| &go.goroutine_variables)
    }

    /// Returns the frames of an instruction of this module, from the innermost function that is inlined there.
    pub(crate) fn frames(&self, module: &str, offset: u64, files: DebugFiles<'_>) -> Vec<Frame> {
        let in_go = self.go.as_ref().map(|go| go.lines(offset)).filter(|lines| !lines.is_empty());
        let frame = |function: Option<String>, line: Option<(&str, u32)>| {
            let unnamed = Frame::without_symbols(module, offset);
            let is_runtime = match in_go {
                Some(_) => {
                    function.as_deref().is_none_or(is_go_runtime)
                        || line.is_some_and(|(file, _)| is_generated_by_go(file))
                }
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

        let symbol = || {
            let (_, name) = containing(&self.names, offset)?;
            Some(demangled(name))
        };

        // Go's table is the same with and without DWARF, and so is a report.
        let has_go_frames =
            in_go.is_some() && self.go.as_ref().is_some_and(GoFrames::has_inlined_calls);
        let dwarf = self.dwarf.as_ref().filter(|_| !has_go_frames);
        let mut frames = Vec::new();
        if let Some(mut inlined) = dwarf.and_then(|dwarf| dwarf.frames(offset, files)) {
            while let Ok(Some(addr2line::Frame { function, location, .. })) = inlined.next() {
                let name = match function {
                    Some(function) => function.raw_name().ok().map(|name| demangled(&name)),
                    None => symbol(),
                };
                frames.push(frame(
                    name,
                    location.and_then(|location| location.file.zip(location.line)),
                ));
            }
        }
        if !frames.is_empty() {
            return frames;
        }

        if let Some(lines) = &in_go {
            let go_frame = |&(function, file, line): &(&str, &str, u32)| {
                frame(Some(function.into()), Some((file, line)))
            };
            return lines.iter().map(go_frame).collect();
        }
        vec![frame(symbol(), None)]
    }
}
