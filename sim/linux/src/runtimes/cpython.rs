//! CPython, whose places are the lines that `tracer.py` reports.

use syscalls::Sysno;

use super::runtime::Runtime;
use crate::{
    abi::{Id, PAGE_BYTES},
    code::{Frame, Origin},
    kernel::state::Kernel,
    platform::Attachment,
    races::{
        explanation::variables::may_call,
        places::{
            instructions::Passage,
            lines::{LinePass, LineReply},
        },
        stalls::lines::Reporting,
    },
};

/// The upper half of the first argument of the tracer's calls. No real call has such a descriptor, or such a kind of priority.
const TAG: u64 = 0x4f52 << 16;
/// The bits of a reply: the thread stalls, all lines report their next pass, and this line no further one. The gap is above them.
const STALLS: i64 = 1;
const FORGETS: i64 = 2;
const IS_HOT: i64 = 4;
const GAP_SHIFT: u32 = 3;
/// The C library subtracts the result of `getpriority` from this.
const PRIORITY_BASE: i64 = 20;
/// A label has two paths and a name.
const MAX_LABEL_BYTES: usize = 3 * PAGE_BYTES as usize;
/// Most labels are shorter. A read must not cross a page, beyond which nothing may be mapped.
const READ_BYTES: u64 = 512;
/// The first thread starts this much later, as it may on Linux, so that the main thread starts the tracer before.
const START_DELAY_NS: u64 = 50_000;

const UNKNOWN: &str = "has a Python whose lines get no stalls: it is not CPython 3.9 to 3.14, or other tools have taken all its hooks";

pub(crate) struct CPython;

/// Where the interpreter lets another thread run.
#[derive(Clone, Copy, PartialEq)]
enum Switching {
    AtCalls,
    Anywhere,
}

fn read_label(kernel: &mut Kernel, mut address: u64) -> Option<String> {
    let mut label = Vec::new();
    while !label.contains(&0) && label.len() < MAX_LABEL_BYTES {
        let mut piece = vec![0; READ_BYTES.min(PAGE_BYTES - address % PAGE_BYTES) as usize];
        kernel.threads.thread().tracee.read(address, &mut piece).ok()?;
        address += piece.len() as u64;
        label.append(&mut piece);
    }
    Some(String::from_utf8_lossy(label.split(|byte| *byte == 0).next()?).into())
}

/// A report of the tracer.
struct Label {
    pass: LinePass,
    switching: Switching,
    /// Whether the thread is before the assignment of the line, and not at its start.
    is_assignment: bool,
}

fn parse_label(thread: Id, label: &str) -> Option<Label> {
    let fields = Vec::from_iter(label.split('\n'));
    let [origin, switching, name, path, function, number] = fields[..] else { return None };

    let origin = if origin == "D" { Origin::Dependency } else { Origin::Project };
    let switching = if switching == "C" { Switching::AtCalls } else { Switching::Anywhere };
    let number: i32 = number.parse().ok().filter(|number| *number != 0)?;
    let frame = Frame::at_line(Some(function.into()), path, number.unsigned_abs(), origin);
    let pass = LinePass { thread, name: name.into(), frame };
    Some(Label { pass, switching, is_assignment: number < 0 })
}

/// Without its source, any line may have one.
fn has_call(kernel: &mut Kernel, frame: &Frame) -> bool {
    kernel.line_text(frame, 0).is_none_or(|text| may_call(&text))
}

/// Returns whether a line follows a call or a loop's jump, or has a call of its own. Two other lines are never separated on Linux.
fn is_near_call(kernel: &mut Kernel, pass: &LinePass) -> bool {
    let recent = &kernel.existing_thread(pass.thread).position.recent_lines;
    let Some(previous) = recent.iter().next_back().cloned() else { return true };
    let (Some(from), Some(to)) = (previous.line(), pass.frame.line()) else { return true };

    let is_straight =
        previous.function == pass.frame.function && from.file == to.file && from.number < to.number;
    !is_straight || has_call(kernel, &previous) || has_call(kernel, &pass.frame)
}

/// Handles a report, and returns the reply.
fn pass_line(kernel: &mut Kernel, address: u64) -> i64 {
    let label = read_label(kernel, address).unwrap_or_default();
    if label.is_empty() {
        kernel.recorder.report(UNKNOWN);
        kernel.threads.process().breakpoints.borrow_mut().has_line_tracer = false;
    }
    let Some(Label { pass, switching, is_assignment }) =
        parse_label(kernel.threads.thread_id(), &label)
    else {
        return IS_HOT;
    };
    if is_assignment && switching == Switching::AtCalls && !has_call(kernel, &pass.frame) {
        return IS_HOT;
    }

    let LineReply { stall, reporting } = kernel.pass_line(pass, |kernel, pass| {
        switching == Switching::Anywhere || is_near_call(kernel, pass)
    });
    let mut reply = match reporting {
        Reporting::After(gap) => (gap as i64) << GAP_SHIFT,
        Reporting::Never => IS_HOT,
    };

    let process = kernel.threads.process_id();
    let lines = &mut kernel.threads.stalls.lines;
    if lines.revisions.insert(process, lines.revision) != Some(lines.revision) {
        reply |= FORGETS;
    }
    if stall.is_some() {
        reply |= STALLS;
    }
    kernel.threads.thread().position.due_stall = stall;
    reply
}

impl Runtime for CPython {
    fn add_thread(&self, kernel: &mut Kernel, new_thread: Id) {
        let (thread, process, stalls) = kernel.threads.with_stalls();
        let mut breakpoints = process.breakpoints.borrow_mut();
        if !stalls.lines.are_traced || breakpoints.is_searched || breakpoints.has_line_tracer {
            return;
        }

        // The functions that queue the tracer may have breakpoints.
        let tracee = &thread.tracee;
        let attachment = breakpoints.while_hidden(tracee, || tracee.attach_python_tracer());
        breakpoints.is_searched = attachment != Attachment::Postponed;
        breakpoints.has_line_tracer = attachment == Attachment::Pending;
        drop(breakpoints);

        if attachment == Attachment::Pending {
            stalls.lines.has_tracer = true;
            kernel.threads.delay_thread(new_thread, &mut kernel.clock, START_DELAY_NS);
        }
    }

    fn intercept(&self, kernel: &mut Kernel) -> Passage {
        let call = kernel.threads.thread().tracee.call();
        let [first, second, ..] = call.arguments.map(|argument| u64::from(argument as u32));
        if first & !0xffff != TAG || !kernel.threads.stalls.lines.has_tracer {
            return Passage::IsOther;
        }

        if call.number == Sysno::getpriority as u64 {
            let reply = pass_line(kernel, (first & 0xffff) << 31 | second);

            // A result below zero would be an error, so the reply is negated.
            kernel.threads.thread().tracee.set_result(PRIORITY_BASE + reply);
            return Passage::GoesOn;
        }
        if call.number != Sysno::fdatasync as u64 {
            return Passage::IsOther;
        }

        let thread = kernel.threads.thread();
        thread.tracee.set_result(0);
        let Some(stall) = thread.position.due_stall.take() else { return Passage::GoesOn };
        kernel.stall(stall);
        Passage::Stalls
    }

    fn stack(&self, kernel: &Kernel, thread: Id) -> Vec<Frame> {
        kernel.existing_thread(thread).tracee.python_stack(&kernel.files_of(thread))
    }
}
