//! All that a program's step returns to the harness: the hash of its calls, their trace, its output, and its gaps.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    fmt::Display,
    io::{
        ErrorKind, {self},
    },
    rc::Rc,
    time::Duration,
};

use harness::{
    Violation,
    guest::{CONFIGURATION, RUNAWAY},
};
use libc::{WEXITSTATUS, WIFEXITED, WTERMSIG, c_int};
use litemap::LiteMap;
use nix::{errno::Errno, sys::signal::Signal};
use xxhash_rust::xxh3::xxh3_64_with_seed;
use zerocopy::IntoBytes as _;

use super::sdk_messages::{MAX_MESSAGE_BYTES, SdkMessages, begins_with_message};
use crate::{
    abi::{Call, Id, errno_of},
    supervision::{
        Capture, CoreFile, Event, Exit, MAX_GAPS, Mode, SDK_FILE, Step, TraceLine,
        debugging::Stamp,
        resources::{NO_REMEDY, remedy},
        stall::{NoteKind, OrderNote, Stall},
    },
    trace::signal_symbol,
};

/// The maximum output of one start of a program.
const MAX_LOG_BYTES: usize = 16 << 20;
/// The output after which a command's step ends, so that it is passed on.
const MAX_BUFFERED_BYTES: usize = 1 << 20;
/// The output that is kept from the start of a crash report. It holds several lines of the greatest length.
const MAX_CRASH_REPORT_BYTES: usize = 16 << 10;
/// The number of distinct refusals, and of distinct limits, that a command reports for one test. It may scan ports, or make names up.
const MAX_CAUSES: usize = 8;

#[derive(Default)]
pub(crate) struct Recorder {
    /// The hash of every call: its thread, place, arguments, data and result.
    digest: u64,
    digest_before_step: u64,
    /// Whether calls are described.
    traces: bool,
    is_command: bool,
    buffered_bytes: usize,
    /// Whether the caller follows single tests. Each write to an output then ends its step, so that it can react to that.
    pub(crate) is_watched: bool,
    log_bytes: usize,
    gaps: BTreeSet<String>,
    /// The first limit that has made a call fail.
    reached_limit: Option<String>,
    /// The refusals and the limits that a command has reported since a test has last begun or ended.
    refusals: BTreeSet<String>,
    /// The ports that have refused a connection, each with the text of that.
    closed_ports: BTreeSet<(u16, String)>,
    limits: BTreeSet<String>,
    step: Step,
    /// The commands that run beside the program, by their first processes.
    commands: LiteMap<Id, Rc<RefCell<Capture>>>,
    pub(crate) accepts_assertions: bool,
    pub(crate) sdk_messages: SdkMessages,
    /// The output since a thread has last begun to handle a fatal signal.
    crash_report: Option<Vec<u8>>,
    /// In a recorded start, the numbers of the step's events and notes that have a time.
    stamped: Option<(usize, usize)>,
}

impl Recorder {
    pub(crate) fn begin_stamps(&mut self) {
        self.stamped = Some((0, 0));
    }

    pub(crate) fn set_mode(&mut self, mode: &Mode) {
        self.is_command = matches!(mode, Mode::Command(_));
    }

    /// Returns whether the program is a [command](Mode::Command).
    pub(crate) fn is_command(&self) -> bool {
        self.is_command
    }

    pub(crate) fn begin_step(&mut self, traces: bool) {
        self.traces = traces;
        self.buffered_bytes = 0;
        self.digest_before_step = self.digest;
    }

    pub(crate) fn end_step(&mut self, deadline: Option<Duration>) -> Step {
        let digest = Some(self.digest).filter(|digest| *digest != self.digest_before_step);
        self.stamped = self.stamped.and(Some((0, 0)));
        let may_buffer_sdk_lines = self.sdk_messages.may_be_buffered();
        Step { deadline, digest, may_buffer_sdk_lines, ..std::mem::take(&mut self.step) }
    }

    /// Returns whether the program has exited, or has exceeded a limit.
    pub(crate) fn has_ended(&self) -> bool {
        self.step.failure.is_some() || self.step.exit.is_some()
    }

    pub(crate) fn hash(&mut self, bytes: &[u8]) {
        self.digest = xxh3_64_with_seed(bytes, self.digest);
    }

    pub(crate) fn traces(&self) -> bool {
        self.traces
    }

    pub(crate) fn trace_signal(&mut self, thread: Id, number: c_int) {
        if self.traces {
            self.trace(format!("thread {thread}: --- {} ---", signal_symbol(number)));
        }
    }

    pub(crate) fn trace_preemption(&mut self, thread: Id, cause: &str, instruction: u64) {
        if self.traces {
            self.trace(format!("thread {thread}: {cause}; it is preempted at {instruction:#x}"));
        }
    }

    pub(crate) fn trace_stall(&mut self, thread: Id, what: &str) {
        self.trace(format!("thread {thread}: {what}"));
    }

    pub(crate) fn record_stall(&mut self, stall: Stall) {
        self.step.stalls.push(stall);
    }

    pub(crate) fn pass_call_site(&mut self, site: u32) {
        self.step.call_sites.push(site);
    }

    pub(crate) fn pass_instruction_site(&mut self, seed: u32) {
        self.step.instruction_site = Some(seed);
    }

    pub(crate) fn record_failed_process(&mut self, calls: u64) {
        self.step.failed_processes.push(calls);
    }

    pub(crate) fn add_cost(&mut self, calls: u64) {
        self.step.cost += calls;
    }

    /// Adds a remark on the order of threads, which a report may show.
    pub(crate) fn note_order(&mut self, kind: NoteKind, text: String) {
        self.step.order_notes.push(OrderNote { kind, text });
    }

    /// Gives a time to the events and the notes that have none, if the start is recorded.
    pub(crate) fn stamp(&mut self, now: u64) {
        let Some((stamped_events, stamped_notes)) = &mut self.stamped else { return };
        let events = self.step.events.len() - *stamped_events;
        let notes = self.step.order_notes.len() - *stamped_notes;
        if events + notes > 0 {
            *stamped_events += events;
            *stamped_notes += notes;
            self.step.stamps.push(Stamp { uptime: Duration::from_nanos(now), events, notes });
        }
    }

    /// Adds a call to the hash.
    pub(crate) fn record_call(&mut self, thread: Id, now: u64, call: &Call, result: i64) {
        let context =
            [thread.into(), now, call.instruction, call.stack, call.number, result as u64];
        self.hash([context, call.arguments].as_bytes());
    }

    /// Adds the call that has just joined the hash to the trace.
    pub(crate) fn trace_call(&mut self, thread: Id, call: &str) {
        let hash = self.digest as u32;
        self.add_line(TraceLine { text: format!("thread {thread}: {call}"), hash: Some(hash) });
    }

    fn trace(&mut self, text: String) {
        self.add_line(TraceLine { text, hash: None });
    }

    fn add_line(&mut self, line: TraceLine) {
        if self.is_command {
            self.emit(Event::Call(line));
        } else {
            self.step.calls.push(line.to_string());
        }
    }

    pub(crate) fn emit(&mut self, event: Event) {
        if let Event::Stdout(bytes) | Event::Stderr(bytes) | Event::Report(bytes) = &event {
            self.buffered_bytes += bytes.len();
        }
        self.step.events.push(event);
    }

    pub(crate) fn is_buffer_full(&self) -> bool {
        self.buffered_bytes >= if self.is_watched { 1 } else { MAX_BUFFERED_BYTES }
    }

    /// Notes that the program has ended with a wait status.
    pub(crate) fn record_exit(&mut self, status: c_int) {
        let exit = exit_of(status);
        self.step.exit = Some(exit);

        // In a cluster, the harness decides at the end of the run whether the limit matters.
        if self.is_command
            && exit != Exit::Code(0)
            && let Some(limit) = &self.reached_limit
        {
            self.stop(CONFIGURATION, format!("{exit} after it {limit}"));
        }
    }

    pub(crate) fn record_core(&mut self, core: Result<CoreFile, String>) {
        self.step.cores.push(core);
    }

    pub(crate) fn begin_crash_report(&mut self) {
        self.crash_report = Some(Vec::new());
    }

    pub(crate) fn end_crash_report(&mut self) {
        self.step.crash_report = self.crash_report.take().unwrap_or_default();
    }

    pub(crate) fn record_crash_stack(&mut self, stack: String) {
        self.step.crash_stacks.push(stack);
    }

    pub(crate) fn watch_command(&mut self, process: Id, capture: Rc<RefCell<Capture>>) {
        self.commands.insert(process, capture);
    }

    /// Notes that a process has ended, which may be the first of a command.
    pub(crate) fn record_command_exit(&mut self, process: Id, status: c_int) {
        if let Some(capture) = self.commands.remove(&process) {
            capture.borrow_mut().exit = Some(exit_of(status));
        }
    }

    /// Adds to the output of a command.
    pub(crate) fn capture(
        &mut self,
        capture: &mut Capture,
        bytes: &[u8],
        is_stdout: bool,
    ) -> Result<(), Errno> {
        capture.total_bytes += bytes.len();
        if capture.total_bytes > MAX_LOG_BYTES {
            return self.exceed(format!(
                "has written more than {} MiB of output in one command. {NO_REMEDY}",
                MAX_LOG_BYTES >> 20
            ));
        }

        capture.log.extend(bytes);
        if is_stdout {
            capture.stdout.extend(bytes);
        }
        Ok(())
    }

    /// Adds what a process has written to the SDKs' file.
    pub(crate) fn record_sdk_output(&mut self, process: Id, bytes: &[u8]) -> Result<(), Errno> {
        let Some(messages) = self.sdk_messages.extend(process, bytes) else {
            let mib = MAX_MESSAGE_BYTES >> 20;
            return self.exceed(format!("has written an assertion of more than {mib} MiB"));
        };

        self.buffered_bytes += messages.iter().map(Vec::len).sum::<usize>();
        self.step.sdk_lines.extend(messages);
        Ok(())
    }

    pub(crate) fn record_cut_sdk_line(&mut self, start: Vec<u8>) {
        self.step.cut_sdk_line.get_or_insert(start);
    }

    /// Ends the run without a verdict, because assertions that the user has asked for would not be checked.
    pub(crate) fn lose_assertions(&mut self, cause: impl Display) {
        let remedy =
            "Let it write them to the file that ANTITHESIS_SDK_LOCAL_OUTPUT names at its start";
        self.stop(
            CONFIGURATION,
            format!("{cause}, so its assertions would not be checked. {remedy}"),
        );
    }

    /// Rejects a write to one of the node's own files, if it is meant for the SDKs' file.
    pub(crate) fn check_for_assertion(&mut self, bytes: &[u8]) {
        if self.accepts_assertions && begins_with_message(bytes) {
            self.lose_assertions(format_args!("writes to a file other than {SDK_FILE}"));
        }
    }

    pub(crate) fn log(&mut self, bytes: &[u8]) -> Result<(), Errno> {
        self.log_bytes += bytes.len();
        if self.log_bytes > MAX_LOG_BYTES {
            let mib = MAX_LOG_BYTES >> 20;
            return self.exceed(format!(
                "has written more than {mib} MiB of output. {NO_REMEDY}; lower its log level"
            ));
        }

        if let Some(report) = &mut self.crash_report {
            report.extend(bytes.iter().take(MAX_CRASH_REPORT_BYTES - report.len()));
        }
        self.step.log.extend(bytes);
        Ok(())
    }

    /// Lists something under `not checked`.
    pub(crate) fn report(&mut self, gap: impl Into<String>) {
        let gap = gap.into();
        if self.is_command {
            self.emit(Event::Gap(gap.clone()));
        }
        self.report_for_run(gap);
    }

    /// Like [`report`](Self::report), for a limit of the search. It cannot have broken the test that is running, so that does not list it.
    pub(crate) fn report_for_run(&mut self, gap: String) {
        if self.gaps.len() < MAX_GAPS && self.gaps.insert(gap.clone()) {
            self.step.gaps.push(gap);
        }
    }

    /// Fails a call that the supervisor does not support, and reports it.
    pub(crate) fn refuse<T>(&mut self, what: impl Display, error: Errno) -> Result<T, Errno> {
        self.report(format!("was refused {what}"));
        Err(error)
    }

    /// Fails a call that would exceed a limit of the simulation. The program may cope, but a later failure is not a verdict.
    pub(crate) fn refuse_at_limit<T>(
        &mut self,
        what: impl Display,
        error: Errno,
    ) -> Result<T, Errno> {
        self.reach_limit(format!("was refused {what}. {NO_REMEDY}"));
        self.refuse(what, error)
    }

    /// Notes that a limit of the simulation has changed the run, so that a later failure is not a verdict.
    pub(crate) fn reach_limit(&mut self, what: String) {
        if self.is_command && is_new_cause(&mut self.limits, &what) {
            self.emit(Event::Limit(format!("the program {what}")));
        }
        if self.reached_limit.is_none() {
            self.reached_limit = Some(what);
            self.step.reached_limit.clone_from(&self.reached_limit);
        }
    }

    /// Notes that a command has not reached a server, which may run beside the simulation. `what` is the start of a sentence,
    /// and `port` is one of its own machine.
    pub(crate) fn miss_server(&mut self, what: impl Display, port: Option<u16>) {
        if !self.is_command {
            return;
        }

        let refusal = format!(
            "{what}: the tests run on a simulated machine without the host's network, so they must start that server themselves"
        );
        if is_new_cause(&mut self.refusals, &refusal) {
            self.closed_ports.extend(port.map(|port| (port, refusal.clone())));
            self.emit(Event::Refusal(refusal));
        }
    }

    /// Takes back the refusals of a port on which a server has begun to listen.
    pub(crate) fn open_port(&mut self, port: u16) {
        let refusals: Vec<_> =
            self.closed_ports.extract_if(.., |(closed, _)| *closed == port).collect();
        for (_, refusal) in refusals {
            self.refusals.remove(&refusal);
            self.emit(Event::Retraction(refusal));
        }
    }

    /// Lets each refusal and each limit be reported again, because it may also explain the failure of the next test.
    pub(crate) fn forget_causes(&mut self) {
        self.refusals.clear();
        self.limits.clear();
    }

    fn stop(&mut self, property: &'static str, what: String) {
        self.step.failure.get_or_insert_with(|| Violation::new(property, what));
    }

    /// Fails the run, because the program does not end its turn.
    pub(crate) fn fail(&mut self, what: impl Into<String>) {
        self.stop(RUNAWAY, what.into());
    }

    /// Ends the run without a verdict, and fails the current call, because that would exceed a limit of the simulation.
    pub(crate) fn exceed<T>(&mut self, what: impl Into<String>) -> Result<T, Errno> {
        self.stop(CONFIGURATION, what.into());
        Err(Errno::ENOMEM)
    }

    /// Ends the run without a verdict, because a volume's quota has refused a change.
    pub(crate) fn exceed_disk(&mut self, error: impl Display) {
        let remedy = remedy("disk", self.is_command);
        self.stop(CONFIGURATION, format!("fills its disk: {error}. {remedy}"));
    }

    /// Converts the error of a change to a volume. One of its quota ends the run.
    pub(crate) fn check_change<T>(&mut self, result: io::Result<T>) -> Result<T, Errno> {
        result.map_err(|error| {
            if error.kind() == ErrorKind::QuotaExceeded {
                self.exceed_disk(error);
                return Errno::EDQUOT;
            }
            errno_of(error)
        })
    }
}

fn is_new_cause(known: &mut BTreeSet<String>, cause: &str) -> bool {
    known.len() < MAX_CAUSES && known.insert(cause.into())
}

fn signal_name(number: c_int) -> &'static str {
    Signal::try_from(number).map_or("a real-time signal", Signal::as_str)
}

pub(crate) fn exit_of(status: c_int) -> Exit {
    if WIFEXITED(status) {
        Exit::Code(WEXITSTATUS(status))
    } else {
        Exit::Signal { number: WTERMSIG(status), name: signal_name(WTERMSIG(status)) }
    }
}
