//! CPython, whose places are the lines that `tracer.py` reports.

use litemap::LiteMap;
use syscalls::Sysno;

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
        state::Races,
    },
    stacks::threads::Stacks,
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
    let fields = label.split('\n').collect::<Vec<_>>();
    let [origin, switching, name, path, function, number] = fields[..] else { return None };

    let origin = if origin == "D" { Origin::Dependency } else { Origin::Project };
    let switching = if switching == "C" { Switching::AtCalls } else { Switching::Anywhere };
    let number: i32 = number.parse().ok().filter(|number| *number != 0)?;
    let frame = Frame::at_line(Some(function.into()), path, number.unsigned_abs(), origin);
    let pass = LinePass { thread, name: name.into(), frame };
    Some(Label { pass, switching, is_assignment: number < 0 })
}

/// Without its source, any line may have one.
fn has_call(kernel: &Kernel, stacks: &mut Stacks, frame: &Frame) -> bool {
    stacks.sources.line_text(&kernel.namespace, frame, 0).is_none_or(|text| may_call(&text))
}

/// Returns whether a line follows a call or a loop's jump, or has a call of its own. Two other lines are never separated on Linux.
fn is_near_call(kernel: &Kernel, stacks: &mut Stacks, pass: &LinePass) -> bool {
    let Some(previous) = stacks.recent_lines(pass.thread).next_back().cloned() else { return true };
    let (Some(from), Some(to)) = (previous.line(), pass.frame.line()) else { return true };

    let is_straight =
        previous.function == pass.frame.function && from.file == to.file && from.number < to.number;
    !is_straight || has_call(kernel, stacks, &previous) || has_call(kernel, stacks, &pass.frame)
}

/// Gives the current process its tracer, if it runs Python. It has just created a thread, which has not run.
pub(crate) fn attach_python_tracer(kernel: &mut Kernel, races: &mut Races, new_thread: Id) {
    let mut breakpoints = races.tasks.breakpoints(kernel.threads.process_id());
    if !races.lines.are_traced || breakpoints.is_searched || breakpoints.has_line_tracer {
        return;
    }

    // The functions that queue the tracer may have breakpoints.
    let tracee = &kernel.threads.thread().tracee;
    let attachment = breakpoints.while_hidden(tracee, || tracee.attach_python_tracer());
    breakpoints.is_searched = attachment != Attachment::Postponed;
    breakpoints.has_line_tracer = attachment == Attachment::Pending;

    if attachment == Attachment::Pending {
        races.lines.has_tracer = true;
        kernel.threads.delay_thread(new_thread, &mut kernel.clock, START_DELAY_NS);
    }
}

#[derive(Default)]
pub(crate) struct PythonTracers {
    /// The revision of the lines that each process has seen.
    revisions: LiteMap<Id, u64>,
}

impl PythonTracers {
    /// Handles the call at which the current thread has stopped, if its tracer has made that. Such a call is not part of the run, so it
    /// takes no time and draws nothing from the scheduler.
    pub(crate) fn intercept(
        &mut self,
        kernel: &mut Kernel,
        stacks: &mut Stacks,
        races: &mut Races,
    ) -> Passage {
        let call = kernel.threads.thread().tracee.call();
        let [first, second, ..] = call.arguments.map(|argument| u64::from(argument as u32));
        if first & !0xffff != TAG || !races.lines.has_tracer {
            return Passage::IsOther;
        }

        if call.number == Sysno::getpriority as u64 {
            let reply = self.pass_line(kernel, stacks, races, (first & 0xffff) << 31 | second);

            // A result below zero would be an error, so the reply is negated.
            kernel.threads.thread().tracee.set_result(PRIORITY_BASE + reply);
            return Passage::GoesOn;
        }
        if call.number != Sysno::fdatasync as u64 {
            return Passage::IsOther;
        }

        kernel.threads.thread().tracee.set_result(0);
        let due = races.tasks.places(kernel.threads.thread_id()).due_stall.take();
        let Some(stall) = due else { return Passage::GoesOn };
        races.stall(kernel, stacks, stall);
        Passage::Stalls
    }

    /// Handles the report at an address, and returns the reply.
    fn pass_line(
        &mut self,
        kernel: &mut Kernel,
        stacks: &mut Stacks,
        races: &mut Races,
        address: u64,
    ) -> i64 {
        let thread = kernel.threads.thread_id();
        let process = kernel.threads.process_id();
        let label = read_label(kernel, address).unwrap_or_default();
        if label.is_empty() {
            kernel.recorder.report(UNKNOWN);
            races.tasks.breakpoints(process).has_line_tracer = false;
        }
        let Some(Label { pass, switching, is_assignment }) = parse_label(thread, &label) else {
            return IS_HOT;
        };
        if is_assignment
            && switching == Switching::AtCalls
            && !has_call(kernel, stacks, &pass.frame)
        {
            return IS_HOT;
        }

        // A stall that the thread has not begun lapses with its next report.
        races.tasks.places(thread).due_stall = None;
        let LineReply { stalls, reporting } =
            races.pass_line(kernel, stacks, pass, |stacks, pass| {
                switching == Switching::Anywhere || is_near_call(kernel, stacks, pass)
            });

        let mut reply = match reporting {
            Reporting::After(gap) => (gap as i64) << GAP_SHIFT,
            Reporting::Never => IS_HOT,
        };
        if self.revisions.insert(process, races.lines.revision) != Some(races.lines.revision) {
            reply |= FORGETS;
        }
        if stalls {
            reply |= STALLS;
        }
        reply
    }
}
