//! The walk from `_PyRuntime` to the frames of one thread.

use std::iter::successors;

use zerocopy::{FromBytes, IntoBytes};

use super::{
    layout::{PositionFormat, PythonLayout},
    line_table::{
        UNIT_BYTES, {self},
    },
    origin::origin_of,
};
use crate::{code::Frame, platform::ptrace::RealThread};

/// The file name under which `tracer.py` runs.
const TRACER: &str = "<orrery-sim>";
/// A longer list of threads has a cycle: no simulated process has that many.
const MAX_THREADS: usize = 1 << 16;
/// Python's default limit on recursion is 1,000. A deeper stack loses its outermost frames.
const MAX_FRAMES: usize = 1_024;
/// Linux has no longer path.
const MAX_NAME_CHARS: u64 = 4_096;
/// The table of a generated module of 100,000 lines still fits.
const MAX_TABLE_BYTES: u64 = 4 << 20;
/// The owners from this one on are the interpreter and the C stack, whose frames have no code of the program.
const FIRST_INTERNAL_OWNER: u8 = 3;
/// Since 3.14, the low bits of a frame's pointer to its code say how that reference is counted.
const TAG_BITS: u64 = 3;
/// In the state of a string, the width of a character is followed by two flags: the characters are inline, and they are ASCII.
const WIDTH_BITS: u32 = 0b111;
const IS_COMPACT: u32 = 1 << 3;
const IS_ASCII: u32 = 1 << 4;
/// A `_PyCodeArray` has its length, and then a pointer to each copy.
const POINTER_BYTES: u64 = 8;

/// CPython in a stopped process.
pub(super) struct PythonInterpreter {
    pub(super) memory: RealThread,
    /// The address of `_PyRuntime`.
    pub(super) runtime: u64,
    pub(super) layout: PythonLayout,
}

impl PythonInterpreter {
    /// Returns the frames of the thread with this POSIX id, from the innermost.
    pub(super) fn frames(&self, id: u64) -> Vec<Frame> {
        let layout = &self.layout;
        let threads = self
            .list(self.pointer(self.runtime, layout.runtime_interpreters), layout.interpreter_next)
            .take(MAX_THREADS)
            .flat_map(|interpreter| {
                self.list(self.pointer(interpreter, layout.interpreter_threads), layout.thread_next)
            });

        // A thread that has not started may have its creator's id, but it has no frame.
        let innermost = threads
            .take(MAX_THREADS)
            .filter(|thread| self.field(*thread, layout.thread_id) == Some(id))
            .find_map(|thread| self.innermost_frame(thread));

        let addresses = self.list(innermost, layout.frame_previous).take(MAX_FRAMES);
        let frames: Option<Vec<_>> = addresses
            .filter(|frame| !self.is_internal(*frame))
            .map(|frame| self.frame(frame))
            .collect();

        // The code that CPython itself puts between two frames has no line.
        let mut frames = frames.unwrap_or_default();
        frames.retain(|frame| {
            frame.line().is_some_and(|line| line.number > 0 && line.file != TRACER)
        });
        frames
    }

    fn innermost_frame(&self, thread: u64) -> Option<u64> {
        let target = self.pointer(thread, self.layout.thread_frame)?;
        self.layout.cframe_frame.map_or(Some(target), |offset| self.pointer(target, offset))
    }

    fn is_internal(&self, frame: u64) -> bool {
        let owner = self.layout.frame_owner.and_then(|offset| self.field::<u8>(frame, offset));
        owner.is_some_and(|owner| owner >= FIRST_INTERNAL_OWNER)
    }

    fn frame(&self, frame: u64) -> Option<Frame> {
        let code = self.pointer(frame, self.layout.frame_code)? & !TAG_BITS;
        if !self.is_code(code) {
            return None;
        }

        let function = self.string(self.pointer(code, self.layout.code_name)?)?;
        let file = self.string(self.pointer(code, self.layout.code_file)?)?;
        Some(Frame::at_line(Some(function), &file, self.line(frame, code)?, origin_of(&file)))
    }

    fn line(&self, frame: u64, code: u64) -> Option<u32> {
        let layout = &self.layout;
        let table = self.bytes(self.pointer(code, layout.code_lines)?)?;

        // A frame that has not started is before its first bytecode.
        let index = || Some(self.field::<i32>(frame, layout.frame_position)?.max(0) as u64);
        let past =
            |start: u64| Some(self.pointer(frame, layout.frame_position)?.saturating_sub(start));
        let distance = match layout.position {
            PositionFormat::Bytes => line_table::in_lnotab(&table, index()?),
            PositionFormat::Units => line_table::in_ranges(&table, index()? * UNIT_BYTES),
            PositionFormat::Pointer { code_bytecodes } => {
                line_table::in_locations(&table, past(code.wrapping_add(code_bytecodes))?)?
            }
            PositionFormat::PointerToCopy { code_copies, frame_copy } => {
                let copies = self.pointer(code, code_copies)?;
                let copy = u64::from(self.field::<u32>(frame, frame_copy)?);
                let start = self.pointer(copies, (1 + copy) * POINTER_BYTES)?;
                line_table::in_locations(&table, past(start)?)?
            }
        };

        let first: i32 = self.field(code, layout.code_first_line)?;
        u32::try_from(i64::from(first) + distance).ok()
    }
}

/// Objects.
impl PythonInterpreter {
    fn field<T: FromBytes + IntoBytes>(&self, base: u64, offset: u64) -> Option<T> {
        self.memory.read_value(base.checked_add(offset)?).ok()
    }

    /// Reads a pointer that is not null.
    fn pointer(&self, base: u64, offset: u64) -> Option<u64> {
        self.field(base, offset).filter(|pointer| *pointer != 0)
    }

    /// Follows a linked list, which need not end.
    fn list(&self, head: Option<u64>, next: u64) -> impl Iterator<Item = u64> {
        successors(head, move |node| self.pointer(*node, next))
    }

    fn is_code(&self, object: u64) -> bool {
        let objects = &self.layout.objects;
        let class = self.pointer(object, objects.object_type);
        let name = class.and_then(|class| self.pointer(class, objects.type_name));
        name.and_then(|name| self.field(name, 0)) == Some(*b"code\0")
    }

    fn bytes(&self, object: u64) -> Option<Vec<u8>> {
        let objects = &self.layout.objects;
        let length = self.field(object, objects.bytes_length);
        let length: u64 = length.filter(|length| *length <= MAX_TABLE_BYTES)?;
        self.memory.read(object.checked_add(objects.bytes_data)?, length as usize).ok()
    }

    fn string(&self, object: u64) -> Option<String> {
        let objects = &self.layout.objects;
        let length: u64 = self.field(object, objects.string_length)?;
        let state = self.field::<u32>(object, objects.string_state)? >> objects.width_shift;
        let width = (state & WIDTH_BITS) as usize;
        if length > MAX_NAME_CHARS || state & IS_COMPACT == 0 || ![1, 2, 4].contains(&width) {
            return None;
        }

        let header_bytes = if state & IS_ASCII == 0 { objects.wide_header_bytes } else { 0 };
        let start = object.checked_add(objects.ascii_data)?.checked_add(header_bytes)?;
        let bytes = self.memory.read(start, length as usize * width).ok()?;
        let characters = bytes.chunks(width).map(|bytes| {
            let point = bytes.iter().rfold(0, |point, byte| point << u8::BITS | u32::from(*byte));
            char::from_u32(point).unwrap_or(char::REPLACEMENT_CHARACTER)
        });
        Some(characters.collect())
    }
}
