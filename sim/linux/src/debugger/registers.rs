//! The registers of a thread, and their description for a debugger.

use std::{ops::Range, sync::LazyLock};

use gdbstub::arch::{Arch, Registers};

use crate::platform::playback::ThreadRegisters;

/// The offsets of fields in the area that FXSAVE stores.
const TAGS: usize = 4;
const MXCSR: usize = 24;
const X87_STACK: usize = 32;
const SSE: usize = 160;
/// The space of a register there, and the part that one of the x87 uses.
const SLOT_BYTES: usize = 16;
const X87_BYTES: usize = 10;
/// The position of `rip` among the bytes, after the 16 general registers.
const INSTRUCTION: usize = 16 * 8;

const FLAGS_TYPE: &str = r#"<flags id="flags" size="4">
  <field name="CF" start="0" end="0"/><field name="PF" start="2" end="2"/><field name="AF" start="4" end="4"/>
  <field name="ZF" start="6" end="6"/><field name="SF" start="7" end="7"/><field name="IF" start="9" end="9"/>
  <field name="DF" start="10" end="10"/><field name="OF" start="11" end="11"/>
</flags>"#;
const VECTOR_TYPE: &str = r#"
<vector id="floats" type="ieee_single" count="4"/><vector id="doubles" type="ieee_double" count="2"/>
<vector id="bytes" type="int8" count="16"/><vector id="words" type="int32" count="4"/><vector id="quads" type="int64" count="2"/>
<union id="vec128">
  <field name="v4_float" type="floats"/><field name="v2_double" type="doubles"/><field name="v16_int8" type="bytes"/>
  <field name="v4_int32" type="words"/><field name="v2_int64" type="quads"/><field name="uint128" type="uint128"/>
</union>"#;

pub(super) enum Amd64 {}

impl Arch for Amd64 {
    type Usize = u64;
    type Registers = RegisterBytes;
    type BreakpointKind = usize;
    type RegId = ();

    fn target_description_xml() -> Option<&'static str> {
        static DESCRIPTION: LazyLock<String> = LazyLock::new(description);
        Some(&DESCRIPTION)
    }
}

/// Returns the target description, in the order of [`RegisterBytes`]. gdb would assume the same without it, but lldb knows no register then.
fn description() -> String {
    let registers = |names: &str, bits: u32, kind: &str| -> String {
        let register = |name| format!(r#"<reg name="{name}" bitsize="{bits}" type="{kind}"/>"#);
        names.split(' ').map(register).collect()
    };
    let numbered = |prefix: &str, numbers: Range<u32>| {
        Vec::from_iter(numbers.map(|number| format!("{prefix}{number}"))).join(" ")
    };
    let feature = |name: &str, parts: &[String]| {
        format!(r#"<feature name="org.gnu.gdb.i386.{name}">{}</feature>"#, parts.concat())
    };

    let core = [
        FLAGS_TYPE.into(),
        registers("rax rbx rcx rdx rsi rdi", 64, "int64"),
        registers("rbp rsp", 64, "data_ptr"),
        registers(&numbered("r", 8..16), 64, "int64"),
        registers("rip", 64, "code_ptr"),
        registers("eflags", 32, "flags"),
        registers("cs ss ds es fs gs", 32, "int32"),
        registers(&numbered("st", 0..8), 80, "i387_ext"),
        registers("fctrl fstat ftag fiseg fioff foseg fooff fop", 32, "int"),
    ];
    let sse = [
        VECTOR_TYPE.into(),
        registers(&numbered("xmm", 0..16), 128, "vec128"),
        registers("mxcsr", 32, "int"),
    ];
    let features = [
        feature("core", &core),
        feature("sse", &sse),
        feature("linux", &[registers("orig_rax", 64, "int")]),
        feature("segments", &[registers("fs_base gs_base", 64, "int")]),
    ];
    format!(
        r#"<target version="1.0"><architecture>i386:x86-64</architecture><osabi>GNU/Linux</osabi>{}</target>"#,
        features.concat()
    )
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct RegisterBytes(Vec<u8>);

impl Registers for RegisterBytes {
    type ProgramCounter = u64;

    fn pc(&self) -> u64 {
        let bytes = self.0.get(INSTRUCTION..).and_then(<[u8]>::first_chunk);
        bytes.copied().map_or(0, u64::from_le_bytes)
    }

    fn gdb_serialize(&self, mut write_byte: impl FnMut(Option<u8>)) {
        for byte in &self.0 {
            write_byte(Some(*byte));
        }
    }

    fn gdb_deserialize(&mut self, bytes: &[u8]) -> Result<(), ()> {
        self.0 = bytes.to_vec();
        Ok(())
    }
}

/// Returns the control registers of the x87: its control, status and tag words, the last instruction and operand, and the last opcode.
fn x87_controls(area: &[u8]) -> [u32; 8] {
    let half = |at: usize| u32::from(u16::from_le_bytes([area[at], area[at + 1]]));
    let word = |at: usize| half(at) | half(at + 2) << 16;

    // FXSAVE keeps one bit for each register that is in use. gdb expects two for each that is empty.
    let is_empty = |register: &u32| area[TAGS] & 1 << register == 0;
    let tags = (0..8).filter(is_empty).map(|register| 0b11 << (2 * register)).sum();
    [half(0), half(2), tags, word(12), word(8), word(20), word(16), half(6)]
}

impl From<ThreadRegisters> for RegisterBytes {
    fn from(ThreadRegisters { general, float }: ThreadRegisters) -> Self {
        let libc::user_regs_struct { rax, rbx, rcx, rdx, rsi, rdi, rbp, rsp, rip, .. } = general;
        let libc::user_regs_struct { r8, r9, r10, r11, r12, r13, r14, r15, .. } = general;
        let libc::user_regs_struct { eflags, cs, ss, ds, es, fs, gs, fs_base, gs_base, .. } =
            general;

        let wide =
            [rax, rbx, rcx, rdx, rsi, rdi, rbp, rsp, r8, r9, r10, r11, r12, r13, r14, r15, rip];
        let mut bytes = wide.map(u64::to_le_bytes).concat();
        bytes.extend(
            [eflags, cs, ss, ds, es, fs, gs].map(|value| (value as u32).to_le_bytes()).concat(),
        );

        for slot in float[X87_STACK..SSE].chunks(SLOT_BYTES) {
            bytes.extend(&slot[..X87_BYTES]);
        }
        bytes.extend(x87_controls(&float).map(u32::to_le_bytes).concat());
        bytes.extend(&float[SSE..][..16 * SLOT_BYTES]);
        bytes.extend(&float[MXCSR..][..size_of::<u32>()]);

        // The first is `orig_rax`. No call is ever restarted for the debugger.
        bytes.extend([u64::MAX, fs_base, gs_base].map(u64::to_le_bytes).concat());
        Self(bytes)
    }
}
