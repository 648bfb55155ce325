//! The stack of a stopped thread.
//!
//! A frame leads to its caller by its unwinding table, or else by its frame pointer. musl has neither, so the stack above it is scanned
//! for a return address, as Breakpad does. A stack also has stale ones. So a word counts only if it follows a call in a function with
//! a table, and that table leads to another call, which can have entered the function.

use std::{ops::Range, rc::Rc};

use zerocopy::IntoBytes as _;

use super::{
    code_map::{CodeFile, CodeMapping, code_mappings},
    goroutines::Goroutine,
    live_thread::LiveThread,
    processes::Processes,
    ptrace::Registers,
};
use crate::{
    abi::PAGE_BYTES,
    code::{
        CallTarget, DebugFiles, Frame, FrameRegisters, MAX_CALL_BYTES, Symbols, is_runtime_library,
        is_stub,
    },
};

const WORD_BYTES: u64 = size_of::<u64>() as u64;
const MAX_FRAMES: usize = 64;
/// The number of pages in which the caller of code without an unwinding table is sought. musl's deepest frames take about 10 KiB.
const SKIPPED_PAGES: u64 = 4;
/// A frame pointer is within this distance of its frame's top, unless that has a buffer larger than many stacks.
const MAX_LOCALS_BYTES: u64 = 1 << 20;
/// The number of pages at the top of a stack in which returns to generated code are sought.
const SCANNED_PAGES: u64 = 3;
const MAX_FRAME_BYTES: u64 = 1_024;
const MAX_RETURNS: usize = 16;

/// The files of a process, by their paths in the simulation. Reading them must not change the run.
pub(crate) trait ProcessFiles {
    fn executable(&self) -> &str;

    /// Returns the path of the file that an address maps, unless that is the host's.
    fn path_at(&self, address: u64) -> Option<&str>;

    fn read(&self, path: &str) -> Option<Vec<u8>>;
}

/// An instruction of a mapped file.
struct Site<'a> {
    mapping: &'a CodeMapping,
    file: &'a CodeFile,
    symbols: Rc<Symbols>,
    /// Its address as the file has it.
    offset: u64,
}

pub(super) struct Unwinder<'a> {
    real: &'a Processes,
    thread: &'a LiveThread,
    files: &'a dyn ProcessFiles,
    pub(super) mappings: Vec<CodeMapping>,
}

impl<'a> Unwinder<'a> {
    pub(super) fn new(
        real: &'a Processes,
        thread: &'a LiveThread,
        files: &'a dyn ProcessFiles,
    ) -> Self {
        let mappings = code_mappings(&real.memories, thread.leader, files.executable());
        Self { real, thread, files, mappings }
    }

    /// Returns the frames from the innermost, up to the first whose mapping is not wanted.
    pub(super) fn frames(&self, is_wanted: impl Fn(&CodeMapping) -> bool) -> Vec<Frame> {
        self.frames_at(self.thread.registers, is_wanted)
    }

    /// Like [`frames`](Self::frames), as if the thread had other registers.
    pub(super) fn frames_at(
        &self,
        registers: Registers,
        is_wanted: impl Fn(&CodeMapping) -> bool,
    ) -> Vec<Frame> {
        let Registers { rip, rsp, rbp, .. } = registers;
        let mut frames = Vec::new();
        self.unwind(
            FrameRegisters { instruction: rip, stack: rsp, frame: rbp },
            &is_wanted,
            &mut frames,
        );

        // Go's runtime switches to the stack of the thread for some of a goroutine's work.
        let goroutine =
            Goroutine::of(self.thread).filter(|goroutine| !goroutine.stack.contains(&rsp));
        if let Some(saved) = goroutine.and_then(|goroutine| goroutine.saved) {
            self.unwind(saved, &is_wanted, &mut frames);
        }
        frames
    }

    /// Adds the frames of one stack.
    fn unwind(
        &self,
        innermost: FrameRegisters,
        is_wanted: impl Fn(&CodeMapping) -> bool,
        frames: &mut Vec<Frame>,
    ) {
        let mut next = Some(innermost);
        while let Some(registers) = next.filter(|_| frames.len() < MAX_FRAMES) {
            // A return address may belong to the line after the call.
            let address = registers.instruction.wrapping_sub((!frames.is_empty()).into());
            let Some(mapping) = self.mapping_at(address).filter(|mapping| is_wanted(mapping))
            else {
                break;
            };

            next = if let Some(site) = self.site(address) {
                // The frames of the engine are the same for all JavaScript. Only those of a native addon, above them, are the user's.
                if site.symbols.is_node {
                    frames.retain(|frame: &Frame| frame.line().is_some() && !frame.is_runtime());
                    break;
                }

                frames.extend(self.with_debug_files(mapping, site.file, |files| {
                    site.symbols.frames(&site.file.name, site.offset, files)
                }));
                let scanned = self.needs_scan(&site).then(|| self.scan(registers)).flatten();
                scanned.or_else(|| self.caller(&site, registers))
            } else {
                let module = mapping.file.as_ref().map_or("generated code", |file| &file.name);
                frames.push(Frame::without_symbols(module, address - mapping.addresses.start));
                registers.caller_by_pointer(&|address| self.word(address))
            };
            next = next.filter(|caller| caller.stack > registers.stack);
        }
    }

    fn word(&self, address: u64) -> Option<u64> {
        self.thread.thread.read_value(address).ok()
    }

    fn mapping_at(&self, address: u64) -> Option<&CodeMapping> {
        self.mappings.iter().find(|mapping| mapping.addresses.contains(&address))
    }

    fn site(&self, address: u64) -> Option<Site<'_>> {
        let mapping = self.mapping_at(address)?;
        let file = mapping.file.as_ref()?;

        let load = || {
            let bytes = file.read().unwrap_or_default();
            Rc::new(self.with_debug_files(mapping, file, |files| Symbols::of(&bytes, files)))
        };
        let key = (self.path_of(mapping, file).to_owned(), mapping.addresses.start);
        let symbols = self.real.symbols.borrow_mut().entry(key).or_insert_with(load).clone();

        let bias = mapping.bias_among(&symbols.segments, &self.mappings)?;
        Some(Site { mapping, file, symbols, offset: address.wrapping_sub(bias) })
    }

    fn path_of<'b>(&'b self, mapping: &CodeMapping, file: &'b CodeFile) -> &'b str {
        let other = if file.is_program { self.files.executable() } else { &file.path };
        self.files.path_at(mapping.addresses.start).unwrap_or(other)
    }

    fn with_debug_files<T>(
        &self,
        mapping: &CodeMapping,
        file: &CodeFile,
        operation: impl FnOnce(DebugFiles<'_>) -> T,
    ) -> T {
        // A report skips the runtime's frames, and the debug package of glibc takes longer to load than most runs.
        if is_runtime_library(&file.name) {
            return operation(DebugFiles::NONE);
        }
        operation(DebugFiles {
            path: self.path_of(mapping, file),
            read: &|path| self.files.read(path),
        })
    }

    fn caller(&self, site: &Site<'_>, registers: FrameRegisters) -> Option<FrameRegisters> {
        site.symbols.caller(site.offset, registers, &|address| self.word(address))
    }
}

/// The variables of the process.
impl Unwinder<'_> {
    /// Returns the id and the frames of each goroutine that has no thread.
    pub(super) fn parked_goroutines(&self) -> Vec<(u64, Vec<Frame>)> {
        let goroutines = self.find_in_modules(|symbols, bias| {
            let mut variables = symbols.goroutine_variables().iter();
            variables.find_map(|offset| {
                Goroutine::parked(self.thread.thread, bias.wrapping_add(*offset))
            })
        });

        let with_frames = |goroutine: Goroutine| {
            let mut frames = Vec::new();
            self.unwind(goroutine.saved?, |_| true, &mut frames);
            Some((goroutine.id, frames))
        };
        goroutines.into_iter().flatten().filter_map(with_frames).collect()
    }

    pub(super) fn variable_name(&self, address: u64) -> Option<String> {
        self.find_in_modules(|symbols, bias| symbols.variable_name(address.wrapping_sub(bias)))
    }

    /// Searches the modules that a stack has shown so far. `find` gets the symbols of each, and the address of its offset zero.
    fn find_in_modules<T>(&self, find: impl Fn(&Symbols, u64) -> Option<T>) -> Option<T> {
        let cache = self.real.symbols.borrow();
        self.mappings.iter().find_map(|mapping| {
            let path = self.path_of(mapping, mapping.file.as_ref()?);
            let symbols = cache.get(&(path.to_owned(), mapping.addresses.start))?;
            find(symbols, mapping.bias_among(&symbols.segments, &self.mappings)?)
        })
    }
}

/// The scan.
impl Unwinder<'_> {
    /// The stubs that a compiler of generated code brings along have no table, but they keep a frame pointer, as that code does.
    fn needs_scan(&self, site: &Site<'_>) -> bool {
        let has_generated = || self.mappings.iter().any(|mapping| mapping.file.is_none());
        !site.symbols.can_unwind(site.offset)
            && (is_runtime_library(&site.file.name) || !has_generated())
    }

    /// Returns the nearest frame above this one that has an unwinding table.
    fn scan(&self, registers: FrameRegisters) -> Option<FrameRegisters> {
        let top = registers.stack & !(WORD_BYTES - 1);
        let words = read_stack(self.thread, top, SKIPPED_PAGES);

        words.iter().enumerate().find_map(|(index, &instruction)| {
            let site = self.site(instruction.wrapping_sub(1))?;
            site.symbols.function_start(site.offset)?;
            call_before(&site, instruction).filter(|_| !is_runtime_library(&site.file.name))?;

            // The skipped code has kept that frame's pointer in its register, or saved it. Those of outer frames are higher.
            let stack = top + (index as u64 + 1) * WORD_BYTES;
            let saved = words[..index].iter().copied().chain([registers.frame]);
            let mut pointers = Vec::from_iter(
                saved.filter(|word| (stack..stack + MAX_LOCALS_BYTES).contains(word)),
            );
            pointers.sort_unstable();
            pointers.push(registers.frame);

            let mut candidates =
                pointers.into_iter().map(|frame| FrameRegisters { instruction, stack, frame });
            candidates.find(|candidate| {
                let caller = self.caller(&site, *candidate);
                caller.and_then(|caller| self.can_enter(caller.instruction, &site)) == Some(true)
            })
        })
    }

    /// Returns whether the call before a return address can have entered the function of a site.
    fn can_enter(&self, return_address: u64, callee: &Site<'_>) -> Option<bool> {
        let caller = self.site(return_address.wrapping_sub(1))?;
        let CallTarget::Direct(address) = call_before(&caller, return_address)? else {
            return Some(true);
        };

        let target = self.site(address)?;
        if is_stub(&target.mapping.original(address)?) {
            return Some(caller.file != callee.file);
        }

        // The target need not be that function, because a tail call leaves no frame.
        let is_listed = target.symbols.function_start(target.offset) == Some(target.offset);
        Some(target.file == callee.file && is_listed)
    }
}

fn call_before(site: &Site<'_>, return_address: u64) -> Option<CallTarget> {
    let code = site.mapping.original(return_address.checked_sub(MAX_CALL_BYTES as u64)?)?;
    CallTarget::before(&code, return_address)
}

/// Reads the words of a stack, which may end at any page, from an aligned address.
fn read_stack(thread: &LiveThread, top: u64, pages: u64) -> Vec<u64> {
    let mut words = Vec::new();
    let mut end = top;
    for _ in 0..pages {
        let mut page = vec![0_u64; ((PAGE_BYTES - end % PAGE_BYTES) / WORD_BYTES) as usize];
        if thread.thread.read_into(end, page.as_mut_bytes()).is_err() {
            break;
        }
        end += size_of_val(&*page) as u64;
        words.append(&mut page);
    }
    words
}

/// Returns the return addresses near the top of a thread's stack that lead to generated code.
pub(super) fn generated_returns(thread: &LiveThread, generated: &[Range<u64>]) -> Vec<u64> {
    let top = thread.registers.rsp & !(WORD_BYTES - 1);
    let words = read_stack(thread, top, SCANNED_PAGES);

    // A frame begins with the caller's frame pointer, and then the return address.
    let mut returns = Vec::new();
    for (pair, address) in words.windows(2).zip((top..).step_by(size_of::<u64>())) {
        if (address..address + MAX_FRAME_BYTES).contains(&pair[0])
            && generated.iter().any(|range| range.contains(&pair[1]))
        {
            returns.push(pair[1]);
        }
    }
    returns.truncate(MAX_RETURNS);
    returns
}
