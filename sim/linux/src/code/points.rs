//! The *points* of a file: its atomic instructions, its calls, and its accesses to memory that threads may share.
//!
//! A breakpoint in data would corrupt the program, and hand-written assembly has tables among its instructions. So a function has points
//! only if all of this holds, and then only in the instructions that its branches reach:
//!
//! 1. The unwinding table or Go's table lists it.
//! 2. It decodes from its first byte exactly to its last.
//! 3. Its branches lead to the starts of instructions, and it calls nothing within itself.
//! 4. No instruction of the file uses an address within it as data.
//!
//! A call is a point so that each caller of a lock function counts by itself, however hot that function is.

use std::ops::Range;

use iced_x86::{Decoder, DecoderOptions, Instruction, Mnemonic, OpKind, Register};
use object::{Object as _, ObjectSection as _};
use zerocopy::{FromBytes, Immutable, IntoBytes, little_endian::U32};

use super::{
    coverage::rejected_percent,
    elf::{CodeSegment, Elf, first_variable, position, positions},
    functions::{UnwindTable, containing},
    go::GoTable,
    runtime::{is_go_runtime, standard_library},
};

/// If more than one in this many of Go's functions do not decode, the start of its code is not where it seems.
const GO_FUNCTIONS_PER_FAILURE: usize = 50;

/// A function with this many indirect jumps is an interpreter with threaded code, which has one after each operation.
const MIN_DISPATCHES: usize = 40;

/// An instruction before which a thread may stall.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Point {
    offset: U32,
    pub(crate) first_byte: u8,
}

impl Point {
    /// Returns its address as the file has it, and as `addr2line` takes it.
    pub(crate) fn offset(self) -> u64 {
        self.offset.get().into()
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum PointKind {
    /// A call, or an access to memory.
    Plain,
    /// An atomic instruction, or the first point after one.
    Atomic,
    /// The jump of an interpreter to its next operation.
    Dispatch,
}

/// A part of a file's points, from which a seed draws separately.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Group {
    pub(crate) is_runtime: bool,
    pub(crate) kind: PointKind,
}

const GROUPS: usize = 6;

impl Group {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        let kinds = [PointKind::Plain, PointKind::Atomic, PointKind::Dispatch];
        kinds.into_iter().flat_map(|kind| [false, true].map(|is_runtime| Self { is_runtime, kind }))
    }

    pub(crate) fn index(self) -> usize {
        2 * self.kind as usize + usize::from(self.is_runtime)
    }
}

/// The points of a file, and the place of its code.
#[derive(Default)]
pub(crate) struct Analysis {
    pub(crate) segments: Vec<CodeSegment>,
    /// The share of its code that the rules reject.
    pub(crate) rejected_percent: u8,
    /// Whether its functions keep their goroutine in r14.
    pub(crate) has_goroutines: bool,
    /// Each is in ascending order.
    groups: [Vec<Point>; GROUPS],
}

impl Analysis {
    /// Analyzes a file. One that is malformed has no points.
    pub(crate) fn of(bytes: &[u8]) -> Self {
        let Ok(elf) = Elf::parse(bytes) else { return Self::default() };
        let Code { segments, has_goroutines, functions } = Code::of(&elf);

        let accepted = Vec::from_iter(functions.iter().map(|function| function.addresses.clone()));
        let rejected_percent = rejected_percent(&elf, &segments, &accepted);
        let mut analysis =
            Self { segments, rejected_percent, has_goroutines, groups: Default::default() };
        for (group, point) in functions.into_iter().flat_map(|function| function.points) {
            analysis.groups[group.index()].push(point);
        }
        analysis
    }

    pub(crate) fn points(&self, group: Group) -> &[Point] {
        &self.groups[group.index()]
    }

    pub(crate) fn find(&self, offset: u64) -> Option<Point> {
        self.groups.iter().find_map(|points| {
            Some(points[points.binary_search_by_key(&offset, |point| point.offset()).ok()?])
        })
    }

    /// Returns its small fields, the sizes of its lists, and their entries.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let sizes = self.groups.each_ref().map(Vec::len);
        [
            &[self.rejected_percent, self.has_goroutines.into()],
            self.segments.len().as_bytes(),
            sizes.as_bytes(),
            self.segments.as_bytes(),
            self.groups.concat().as_bytes(),
        ]
        .concat()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (&[rejected_percent, has_goroutines], rest) = bytes.split_first_chunk()?;
        let (count, rest) = usize::read_from_prefix(rest).ok()?;
        let (sizes, rest) = <[usize; GROUPS]>::read_from_prefix(rest).ok()?;
        let (segments, mut rest) = <[CodeSegment]>::ref_from_prefix_with_elems(rest, count).ok()?;

        let mut analysis = Self {
            segments: segments.to_vec(),
            rejected_percent,
            has_goroutines: has_goroutines != 0,
            groups: Default::default(),
        };
        for (points, size) in analysis.groups.iter_mut().zip(sizes) {
            let (stored, remainder) = <[Point]>::ref_from_prefix_with_elems(rest, size).ok()?;
            *points = stored.to_vec();
            rest = remainder;
        }
        Some(analysis)
    }
}

/// The functions of a file that hold no data, in ascending order. The other fields are those of its [`Analysis`].
pub(super) struct Code {
    pub(super) segments: Vec<CodeSegment>,
    has_goroutines: bool,
    pub(super) functions: Vec<Function>,
}

impl Code {
    pub(super) fn of(elf: &Elf<'_>) -> Self {
        let mut sweep = Sweep::new(elf);
        let mut accepted = Vec::new();

        let go = GoTable::read(elf);
        if let Some(go) = &go {
            for (addresses, record) in &go.functions {
                let is_runtime = go.name(*record).is_none_or(is_go_runtime);
                accepted.extend(sweep.function(addresses, Language::Go, is_runtime));
            }
            if (go.functions.len() - accepted.len()) * GO_FUNCTIONS_PER_FAILURE > go.functions.len()
            {
                accepted.clear();
            }
        }

        let has_goroutines =
            !accepted.is_empty() && go.is_some_and(|go| go.has_goroutine_register());

        let library = standard_library(elf).unwrap_or_default();
        for (addresses, _) in &UnwindTable::read(elf).functions {
            let is_runtime = containing(&library, addresses.start).is_some();
            accepted.extend(sweep.function(addresses, Language::Native, is_runtime));
        }

        accepted.sort_by_key(|function| function.addresses.start);
        sweep.loads.sort_unstable();
        sweep.pointers.sort_unstable();

        let mut end_of_previous = 0;
        accepted.retain(|Function { addresses, .. }| {
            // A pointer to its first byte is one to the function.
            let has_data = has_any(&sweep.loads, addresses.clone())
                || has_any(&sweep.pointers, addresses.start + 1..addresses.end);
            if has_data || addresses.start < end_of_previous {
                return false;
            }

            end_of_previous = addresses.end;
            true
        });
        Self { segments: sweep.segments, has_goroutines, functions: accepted }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Language {
    Go,
    Native,
}

/// A function that decodes.
pub(super) struct Function {
    pub(super) addresses: Range<u64>,
    points: Vec<(Group, Point)>,
    /// The addresses of the opcodes of its [leaks](super::leaks), and of its reads of the counter.
    pub(super) leaks: Vec<u64>,
    /// The addresses that it calls directly.
    pub(super) callees: Vec<u64>,
}

/// The decoding of a file's executable segments.
struct Sweep<'a> {
    file: &'a [u8],
    segments: Vec<CodeSegment>,
    /// The addresses of the variables that change while the program runs.
    variables: Range<u64>,
    /// The stubs through which it calls libraries, which are no place in its source.
    stubs: Vec<u64>,
    /// The addresses within the segments that instructions read, and those that they only compute.
    loads: Vec<u64>,
    pointers: Vec<u64>,
}

impl<'a> Sweep<'a> {
    fn new(elf: &Elf<'a>) -> Self {
        let stubs = elf
            .sections()
            .filter(|section| section.name().is_ok_and(|name| name.starts_with(".plt")));
        Self {
            file: elf.data(),
            segments: CodeSegment::all(elf),
            variables: first_variable(elf).unwrap_or(u64::MAX)..u64::MAX,
            stubs: stubs.map(|section| section.address()).collect(),
            loads: Vec::new(),
            pointers: Vec::new(),
        }
    }

    fn function(
        &mut self,
        addresses: &Range<u64>,
        language: Language,
        is_runtime: bool,
    ) -> Option<Function> {
        u32::try_from(addresses.end).ok().filter(|_| !self.stubs.contains(&addresses.start))?;
        let code = self.file.get(positions(&self.segments, addresses)?)?;

        let decoder = Decoder::with_ip(64, code, addresses.start, DecoderOptions::NONE);
        let instructions: Vec<_> = decoder.into_iter().collect();
        for instruction in &instructions {
            self.note_data(instruction);
        }
        let targets = branch_targets(&instructions, addresses)?;

        // A table of jumps may lead anywhere. Without one, the bytes after an end of the flow are code only if a branch leads there.
        let indirect_jumps =
            instructions.iter().filter(|instruction| is_indirect_jump(instruction)).count();
        let mut frame = FrameUse { language, has_pointer: language != Language::Native };
        let mut points = Vec::new();
        let mut leaks = Vec::new();
        let mut callees = Vec::new();
        let mut is_reached = true;
        let mut follows_atomic = false;

        for instruction in &instructions {
            is_reached = is_reached || targets.binary_search(&instruction.ip()).is_ok();
            frame.has_pointer |= sets_frame_pointer(instruction);

            let kind = if is_atomic(instruction) {
                Some(PointKind::Atomic)
            } else if is_call(instruction, addresses) || self.may_share(instruction, frame) {
                Some(if follows_atomic { PointKind::Atomic } else { PointKind::Plain })
            } else {
                (indirect_jumps >= MIN_DISPATCHES && is_indirect_jump(instruction))
                    .then_some(PointKind::Dispatch)
            };
            if let Some(kind) = kind.filter(|_| is_reached) {
                let first_byte = code[(instruction.ip() - addresses.start) as usize];
                points.push((
                    Group { is_runtime, kind },
                    Point { offset: U32::new(instruction.ip() as u32), first_byte },
                ));
                follows_atomic = is_atomic(instruction);
            }

            if is_reached {
                leaks.extend(opcode_address(instruction));
                if instruction.op0_kind() == OpKind::NearBranch64 && is_call(instruction, addresses)
                {
                    callees.push(instruction.near_branch64());
                }
            }

            if matches!(
                instruction.mnemonic(),
                Mnemonic::Jmp | Mnemonic::Ret | Mnemonic::Ud2 | Mnemonic::Hlt
            ) {
                is_reached = indirect_jumps > 0;
            }
        }
        Some(Function { addresses: addresses.clone(), points, leaks, callees })
    }

    fn note_data(&mut self, instruction: &Instruction) {
        let is_fixed = matches!(instruction.memory_base(), Register::RIP | Register::None);
        let address = instruction.memory_displacement64();
        if !is_fixed
            || !has_memory_operand(instruction)
            || position(&self.segments, address).is_none()
        {
            return;
        }

        let uses = if instruction.mnemonic() == Mnemonic::Lea {
            &mut self.pointers
        } else {
            &mut self.loads
        };
        uses.push(address);
    }

    /// Returns whether an instruction accesses memory that is neither constant nor its thread's own.
    fn may_share(&self, instruction: &Instruction, frame: FrameUse) -> bool {
        let is_access = has_memory_operand(instruction)
            && !matches!(instruction.mnemonic(), Mnemonic::Lea | Mnemonic::Nop | Mnemonic::Jmp)
            && !matches!(instruction.segment_prefix(), Register::FS | Register::GS);

        is_access
            && match instruction.memory_base() {
                Register::RSP => false,
                Register::RBP => !frame.has_pointer,
                // Go keeps the current goroutine there.
                Register::R14 => frame.language == Language::Native,
                Register::RIP | Register::None => {
                    self.variables.contains(&instruction.memory_displacement64())
                }
                _ => true,
            }
    }
}

/// The registers with which a function reaches its own memory.
#[derive(Clone, Copy)]
struct FrameUse {
    language: Language,
    has_pointer: bool,
}

/// Returns the addresses within a function to which it branches, in ascending order, unless it does not look like code.
fn branch_targets(instructions: &[Instruction], addresses: &Range<u64>) -> Option<Vec<u64>> {
    let mut targets = Vec::new();
    for instruction in instructions {
        if instruction.is_invalid() {
            return None;
        }

        let target = instruction.near_branch_target();
        if target <= addresses.start || target >= addresses.end {
            continue;
        }

        // With only one thread, glibc jumps over the prefix of an atomic instruction.
        let hit = &instructions[instructions.partition_point(|other| other.ip() <= target) - 1];
        let is_aligned = hit.ip() == target || hit.has_lock_prefix() && hit.ip() + 1 == target;
        if !is_aligned || instruction.mnemonic() == Mnemonic::Call {
            return None;
        }
        targets.push(target);
    }

    targets.sort_unstable();
    Some(targets)
}

fn has_any(sorted: &[u64], range: Range<u64>) -> bool {
    let first = sorted.partition_point(|address| *address < range.start);
    sorted.get(first).is_some_and(|address| *address < range.end)
}

fn has_memory_operand(instruction: &Instruction) -> bool {
    instruction.op0_kind() == OpKind::Memory
        || instruction.op1_kind() == OpKind::Memory
        || instruction.op2_kind() == OpKind::Memory
}

/// An exchange with memory needs no prefix.
pub(super) fn is_atomic(instruction: &Instruction) -> bool {
    instruction.has_lock_prefix()
        || instruction.mnemonic() == Mnemonic::Xchg && has_memory_operand(instruction)
}

fn is_indirect_jump(instruction: &Instruction) -> bool {
    instruction.mnemonic() == Mnemonic::Jmp && instruction.op0_kind() != OpKind::NearBranch64
}

/// A jump out of the function is a tail call.
fn is_call(instruction: &Instruction, function: &Range<u64>) -> bool {
    let leaves = instruction.op0_kind() == OpKind::NearBranch64
        && !function.contains(&instruction.near_branch64());
    instruction.mnemonic() == Mnemonic::Call || instruction.mnemonic() == Mnemonic::Jmp && leaves
}

fn sets_frame_pointer(instruction: &Instruction) -> bool {
    instruction.mnemonic() == Mnemonic::Mov
        && instruction.op0_register() == Register::RBP
        && instruction.op1_register() == Register::RSP
}

/// Returns whether a single step runs the first instruction of some code to its end, without a trap that the program could notice.
pub(crate) fn is_steppable(code: &[u8]) -> bool {
    use Mnemonic::{Cpuid, Int, Int3, Popfq, Pushfq, Rdtsc, Rdtscp, Syscall};

    let instruction = Decoder::new(64, code, DecoderOptions::NONE).decode();
    let jumps_to_itself =
        instruction.op0_kind() == OpKind::NearBranch64 && instruction.near_branch64() == 0;
    !(instruction.is_invalid()
        || instruction.has_rep_prefix()
        || instruction.has_repne_prefix()
        || jumps_to_itself
        || matches!(
            instruction.mnemonic(),
            Cpuid | Int | Int3 | Popfq | Pushfq | Rdtsc | Rdtscp | Syscall
        ))
}

/// Returns the address of an instruction's opcode, if it is CPUID, RDRAND, RDSEED, RDTSC or RDTSCP.
pub(super) fn opcode_address(instruction: &Instruction) -> Option<u64> {
    match instruction.mnemonic() {
        Mnemonic::Cpuid | Mnemonic::Rdtsc => Some(instruction.next_ip() - 1),
        Mnemonic::Rdrand | Mnemonic::Rdseed | Mnemonic::Rdtscp => Some(instruction.next_ip() - 2),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::code::{DebugFiles, Symbols};

    #[test]
    fn analysis_reads_back_from_its_encoding() {
        let analysis = Analysis::of(&std::fs::read("/bin/true").unwrap());
        let encoded = analysis.encode();
        assert!(Group::all().any(|group| !analysis.points(group).is_empty()));

        assert_eq!(Analysis::decode(&encoded).unwrap().encode(), encoded);
        assert!(Analysis::decode(&encoded[..encoded.len() - 1]).is_none());
    }

    #[test]
    fn damaged_file_has_points_only_at_its_own_bytes() {
        let intact = std::fs::read("/bin/true").unwrap();

        // The headers of the segments are at the start, and those of the sections at the end.
        let length = intact.len();
        for damaged in (0..700).chain(length - 2_000..length).step_by(29) {
            let mut bytes = intact.clone();
            bytes[damaged] = 0xff;

            let analysis = Analysis::of(&bytes);
            for point in Group::all().flat_map(|group| analysis.points(group)) {
                let position = position(&analysis.segments, point.offset()).unwrap();
                assert_eq!(bytes[position as usize], point.first_byte);
            }
            let symbols = Symbols::of(&bytes, DebugFiles::NONE);
            assert_eq!(symbols.frames("true", 0x2400, DebugFiles::NONE).len(), 1);
        }
    }
}
