//! The offsets of the fields that lead to a frame's line, on x86-64.
//!
//! Up to 3.12 they are those of each version's headers, which its patch releases keep. Later versions list them at the start of
//! `_PyRuntime`, in `_Py_DebugOffsets`. Only the layout of that list then depends on the version.

/// The first word of `_Py_DebugOffsets`.
const COOKIE: u64 = u64::from_le_bytes(*b"xdebugpy");

/// Each field is named after the structure that has it.
#[derive(Clone, Copy)]
pub(super) struct PythonLayout {
    pub(super) runtime_interpreters: u64,
    pub(super) interpreter_next: u64,
    pub(super) interpreter_threads: u64,
    pub(super) thread_next: u64,
    pub(super) thread_id: u64,
    pub(super) thread_frame: u64,
    /// In 3.11 and 3.12, a thread points to a `_PyCFrame`, which has the frame at this offset.
    pub(super) cframe_frame: Option<u64>,
    pub(super) frame_previous: u64,
    pub(super) frame_code: u64,
    /// Since 3.12, a frame's owner shows whether it only marks an entry from C.
    pub(super) frame_owner: Option<u64>,
    pub(super) frame_position: u64,
    pub(super) position: PositionFormat,
    pub(super) code_file: u64,
    pub(super) code_name: u64,
    pub(super) code_first_line: u64,
    pub(super) code_lines: u64,
    pub(super) objects: Objects,
}

/// The form of a frame's position in its code. Each comes with its own [table of lines](super::line_table).
#[derive(Clone, Copy)]
pub(super) enum PositionFormat {
    /// 3.9 has a number of bytes.
    Bytes,
    /// 3.10 has a number of code units.
    Units,
    /// Later versions point into the bytecodes, which are at this offset of the code object.
    Pointer { code_bytecodes: u64 },
    /// Without the lock, 3.14 points into one of several copies of them.
    PointerToCopy { code_copies: u64, frame_copy: u64 },
}

/// The layout of types, bytes and strings.
#[derive(Clone, Copy)]
pub(super) struct Objects {
    pub(super) object_type: u64,
    pub(super) type_name: u64,
    pub(super) bytes_length: u64,
    pub(super) bytes_data: u64,
    pub(super) string_length: u64,
    pub(super) string_state: u64,
    /// The first bit of the width of a character, within that state.
    pub(super) width_shift: u32,
    pub(super) ascii_data: u64,
    /// The offset of the characters, less `ascii_data`, in a string that is not ASCII.
    pub(super) wide_header_bytes: u64,
}

const V3_9: PythonLayout = PythonLayout {
    runtime_interpreters: 32,
    interpreter_next: 0,
    interpreter_threads: 8,
    thread_next: 8,
    thread_id: 176,
    thread_frame: 24,
    cframe_frame: None,
    frame_previous: 24,
    frame_code: 32,
    frame_owner: None,
    frame_position: 104,
    position: PositionFormat::Bytes,
    code_file: 104,
    code_name: 112,
    code_first_line: 40,
    code_lines: 120,
    objects: Objects {
        object_type: 8,
        type_name: 24,
        bytes_length: 16,
        bytes_data: 32,
        string_length: 16,
        string_state: 32,
        width_shift: 2,
        ascii_data: 48,
        wide_header_bytes: 24,
    },
};

const V3_10: PythonLayout =
    PythonLayout { frame_position: 96, position: PositionFormat::Units, ..V3_9 };

const V3_11: PythonLayout = PythonLayout {
    runtime_interpreters: 40,
    interpreter_threads: 16,
    thread_id: 152,
    thread_frame: 56,
    cframe_frame: Some(8),
    frame_previous: 48,
    frame_position: 56,
    position: PositionFormat::Pointer { code_bytecodes: 184 },
    code_file: 112,
    code_name: 120,
    code_first_line: 72,
    code_lines: 136,
    ..V3_10
};

const V3_12: PythonLayout = PythonLayout {
    interpreter_threads: 72,
    thread_id: 136,
    cframe_frame: Some(0),
    frame_previous: 8,
    frame_code: 0,
    frame_owner: Some(70),
    position: PositionFormat::Pointer { code_bytecodes: 192 },
    code_first_line: 68,
    objects: Objects { ascii_data: 40, wide_header_bytes: 16, ..V3_11.objects },
    ..V3_11
};

/// The offsets of the parts of `_Py_DebugOffsets` that differ between versions. Each part describes one structure.
struct Parts {
    thread: u64,
    frame: u64,
    code: u64,
    object: u64,
    type_object: u64,
    bytes: u64,
    string: u64,
    /// Whether a build without the lock copies bytecodes for each thread, and has a whole byte for the interning of a string.
    has_copies: bool,
}

const PARTS_3_13: Parts = Parts {
    thread: 152,
    frame: 224,
    code: 272,
    object: 352,
    type_object: 368,
    bytes: 512,
    string: 536,
    has_copies: false,
};

const PARTS_3_14: Parts = Parts {
    thread: 176,
    frame: 248,
    code: 312,
    object: 400,
    type_object: 416,
    bytes: 592,
    string: 616,
    has_copies: true,
};

impl PythonLayout {
    /// Returns that of a minor version, if it is known. `word` reads at an offset of `_PyRuntime`.
    pub(super) fn of(minor: u8, word: impl Fn(u64) -> Option<u64>) -> Option<Self> {
        match minor {
            9 => Some(V3_9),
            10 => Some(V3_10),
            11 => Some(V3_11),
            12 => Some(V3_12),
            13 => Self::described(&PARTS_3_13, word),
            14 => Self::described(&PARTS_3_14, word),
            _ => None,
        }
    }

    /// Reads `_Py_DebugOffsets`. The numbers are the offsets of its members within their parts.
    fn described(parts: &Parts, word: impl Fn(u64) -> Option<u64>) -> Option<Self> {
        if word(0)? != COOKIE {
            return None;
        }

        let is_free_threaded = word(16)? != 0;
        let has_copies = is_free_threaded && parts.has_copies;
        let position = if has_copies {
            PositionFormat::PointerToCopy {
                code_copies: word(parts.code + 80)?,
                frame_copy: word(parts.frame + 56)?,
            }
        } else {
            PositionFormat::Pointer { code_bytecodes: word(parts.code + 72)? }
        };

        Some(Self {
            runtime_interpreters: word(40)?,
            interpreter_next: word(64)?,
            interpreter_threads: word(72)?,
            thread_next: word(parts.thread + 16)?,
            thread_id: word(parts.thread + 40)?,
            thread_frame: word(parts.thread + 32)?,
            cframe_frame: None,
            frame_previous: word(parts.frame + 8)?,
            frame_code: word(parts.frame + 16)?,
            frame_owner: Some(word(parts.frame + 40)?),
            frame_position: word(parts.frame + 24)?,
            position,
            code_file: word(parts.code + 8)?,
            code_name: word(parts.code + 16)?,
            code_first_line: word(parts.code + 40)?,
            code_lines: word(parts.code + 32)?,
            objects: Objects {
                object_type: word(parts.object + 8)?,
                type_name: word(parts.type_object + 8)?,
                bytes_length: word(parts.bytes + 8)?,
                bytes_data: word(parts.bytes + 16)?,
                string_length: word(parts.string + 16)?,
                string_state: word(parts.string + 8)?,
                width_shift: if has_copies { u8::BITS } else { V3_12.objects.width_shift },
                ascii_data: word(parts.string + 24)?,
                wide_header_bytes: V3_12.objects.wide_header_bytes,
            },
        })
    }
}
