//! The Python frames of a stopped thread, from the memory of CPython 3.9 to 3.14.
//!
//! `_PyRuntime` lists the interpreters, and each of those its threads. A thread has a list of frames, of which each has a code
//! object and a position in that. The code object has the names of its function and its file, and a table of lines.
//!
//! Nothing is written, and nothing runs in the process. Its memory is not trusted: each list and each length has a limit, and a stack
//! that does not read cleanly has no frames.

mod interpreter;
mod layout;
mod line_table;
mod origin;

use std::fs::File;

use object::ReadCache;

use self::{interpreter::PythonInterpreter, layout::PythonLayout, origin::is_standard_library};
use super::{
    backtrace::{ProcessFiles, Unwinder},
    code_map::CodeMapping,
    live_thread::LiveThread,
    processes::Processes,
    ptrace::RealThread,
};
use crate::code::{Frame, PythonExports, PythonVersion};

/// Returns the frames of a thread, from the innermost, or none if it runs no Python. Those of a native extension come first.
pub(super) fn python_stack(
    real: &Processes,
    thread: &LiveThread,
    files: &dyn ProcessFiles,
) -> Vec<Frame> {
    let unwinder = Unwinder::new(real, thread, files);
    let found = unwinder.mappings.iter().find_map(|mapping| {
        let interpreter = interpreter_in(real, thread.thread, mapping)?;
        Some((interpreter, mapping.file.as_ref()?.path.clone()))
    });
    let Some((interpreter, own_path)) = found else { return Vec::new() };

    // The id of a POSIX thread is the address of its control block, in glibc and in musl.
    let python_frames = interpreter.frames(thread.registers.fs_base);
    if python_frames.is_empty() {
        return python_frames;
    }

    // The unwinding ends at CPython's own code, which also saves the loading of its symbols.
    let mut frames = unwinder.frames(|mapping| {
        let file = mapping.file.as_ref();
        file.is_some_and(|file| file.path != own_path && !is_standard_library(&file.path))
    });
    frames.retain(|frame| frame.line().is_some() && !frame.is_runtime());
    frames.extend(python_frames);
    frames
}

/// Returns the interpreter whose code a mapping has, if its version is known.
fn interpreter_in(
    real: &Processes,
    memory: RealThread,
    mapping: &CodeMapping,
) -> Option<PythonInterpreter> {
    let file = mapping.file.as_ref()?;
    let load = || PythonExports::of(&ReadCache::new(File::open(&file.path).ok()?));
    let key = (file.path.clone(), file.name.clone());
    let exports = (*real.python_exports.borrow_mut().entry(key).or_insert_with(load))?;

    let bias = mapping.bias(exports.displacement);
    if !mapping.addresses.contains(&bias.wrapping_add(exports.function)) {
        return None;
    }

    let minor = match exports.version {
        PythonVersion::Minor(minor) => minor,
        PythonVersion::At(address) => {
            let [_level, _micro, minor, major]: [u8; 4] =
                memory.read_value(bias.wrapping_add(address)).ok()?;
            (major == 3).then_some(minor)?
        }
    };
    let runtime = bias.wrapping_add(exports.runtime);
    let layout =
        PythonLayout::of(minor, |offset| memory.read_value(runtime.wrapping_add(offset)).ok())?;
    Some(PythonInterpreter { memory, runtime, layout })
}
