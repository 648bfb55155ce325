//! The turns of a JVM's agent, and the debugger's answers to it.

use harness::guest::ROOT;
use syscalls::Sysno;

use super::{
    classes::Files,
    debugger::{Host, JavaThread, Verdict},
    traced::{TracedJvm, TracedJvms},
};
use crate::{
    abi::Id,
    code::Frame,
    kernel::{
        file::interface::{File as _, MAX_CHUNK_BYTES},
        fs::location::within,
        state::Kernel,
        threads::thread::Precedence,
    },
    races::{
        places::lines::{LinePass, seed_of_dependencies},
        stalls::lines::Reporting,
        state::Races,
    },
    stacks::threads::Stacks,
};

/// The starts of the names of the agent's threads, and of the one that sets its breakpoints.
const AGENT_THREADS: [&str; 2] = ["JDWP ", "VM Thread"];
/// The calls that a thread makes within a report. Any other lets the next thread overtake it.
const REPORT_CALLS: [Sysno; 3] = [Sysno::futex, Sysno::gettid, Sysno::sched_getaffinity];

impl TracedJvms {
    /// Gives the current thread its precedence, if it is a traced JVM's. It is about to run its own code.
    pub(crate) fn begin_turn(&mut self, kernel: &mut Kernel, races: &mut Races) {
        let id = kernel.threads.thread_id();
        let process = kernel.threads.process_id();
        let Some(jvm) = self.0.get_mut(&process) else { return };
        races.tasks.breakpoints(process).has_line_tracer = true;

        let thread = kernel.threads.thread();
        let is_agent = AGENT_THREADS.iter().any(|name| thread.attributes.name.starts_with(name));
        thread.precedence = if is_agent { Precedence::Agent } else { Precedence::Reporter };
        let earlier = jvm.reporter;
        if !is_agent {
            jvm.reporter = id;
            jvm.debugger.count_turn();
        }

        if earlier == id || kernel.threads.find_thread(earlier).is_none() {
            return;
        }
        let earlier = kernel.threads.thread_mut(earlier);
        if is_agent {
            // That call has woken the agent, whose locks the thread may hold. So no stall follows it.
            earlier.ended_call = None;
        } else {
            earlier.end_report();
        }
    }

    /// Notes that the current thread has stopped at a call, which may end its report.
    pub(crate) fn begin_call(kernel: &mut Kernel) {
        let thread = kernel.threads.thread();
        if !REPORT_CALLS.iter().any(|call| *call as u64 == thread.tracee.call().number) {
            thread.end_report();
        }
    }

    /// Lets each debugger answer its agent, and end the stalls that are over. It must come between two turns.
    pub(crate) fn serve_agents(
        &mut self,
        kernel: &mut Kernel,
        stacks: &mut Stacks,
        races: &mut Races,
    ) {
        self.0.retain(|process, jvm| {
            let is_running = kernel.threads.switch_to(*process);
            if is_running {
                serve_agent(jvm, kernel, stacks, races);
            } else {
                stacks.traced_jvms.remove(process);
            }
            is_running
        });
    }
}

fn serve_agent(jvm: &mut TracedJvm, kernel: &mut Kernel, stacks: &mut Stacks, races: &mut Races) {
    let Some(socket) = &mut jvm.socket else { return };
    let mut bytes = Vec::new();
    if socket.unread() > 0 {
        let read = kernel.with_context(|context| socket.read(context, 0, MAX_CHUNK_BYTES));
        bytes = read.unwrap_or_default();
    }

    let has_stalls = !races.lines.are_paused && !races.is_between_tests();
    jvm.debugger.enter_stage(has_stalls.then_some(races.lines.test));

    let mut host = KernelHost { kernel, stacks, races, stalled: &mut jvm.stalled };
    jvm.debugger.advance(&mut host, &bytes, jvm.reporter);
    jvm.stalled.retain(|(id, java_thread)| {
        let has_ended = kernel.threads.end_suspension(*id, kernel.clock.now());
        if has_ended {
            jvm.debugger.resume(*java_thread);
        }
        !has_ended
    });

    let output = jvm.debugger.output();
    if !output.is_empty() {
        let written = kernel.with_context(|context| socket.write(context, 0, output.clone()));
        output.drain(..written.unwrap_or(0));
    }
}

struct KernelHost<'a> {
    kernel: &'a mut Kernel,
    stacks: &'a mut Stacks,
    races: &'a mut Races,
    stalled: &'a mut Vec<(Id, JavaThread)>,
}

impl Files for KernelHost<'_> {
    fn is_file(&mut self, path: &str) -> bool {
        self.kernel.is_file(path)
    }

    fn is_directory(&mut self, path: &str) -> bool {
        self.kernel.is_directory(path)
    }
}

/// Names a source within the node's own directory by its relative path.
fn shortened(frame: Frame) -> Frame {
    let line = frame.line().expect("a frame of Java has a line");
    let file = within(&line.file, ROOT).unwrap_or(&line.file);
    Frame::at_line(frame.function.clone(), file, line.number, frame.origin)
}

impl Host for KernelHost<'_> {
    fn sample_seed(&self) -> Option<u64> {
        seed_of_dependencies(self.kernel)
    }

    fn report_gap(&mut self, gap: &str) {
        self.kernel.recorder.report(gap);
    }

    fn pass_line(&mut self, thread: Id, thread_name: &str, file: &str, frame: Frame) -> Verdict {
        if self.kernel.threads.find_thread(thread).is_none() {
            return Verdict::GoesOn;
        }
        self.stacks.reported.of(thread).name = Some(thread_name.into());

        // No strategy spares a parent. A new thread of Java is so slow to start that only a stall lets it catch up.
        self.races.tasks.places(thread).passes.in_epoch.parent_epoch = 0;

        let pass = LinePass { thread, name: file.into(), frame: shortened(frame) };
        let reply = self.races.pass_line(self.kernel, self.stacks, pass, |_, _| true);
        if reply.stalls {
            return Verdict::Stalls;
        }

        // The agent cannot leave out some passes for less than it costs to report them.
        if reply.reporting == Reporting::Never { Verdict::IsHot } else { Verdict::GoesOn }
    }

    fn stall(&mut self, thread: Id, java_thread: JavaThread, stack: Vec<Frame>) {
        let kernel = &mut *self.kernel;
        self.stalled.push((thread, java_thread));
        if kernel.threads.find_thread(thread).is_none() {
            return;
        }

        let Some(stall) = self.races.tasks.places(thread).due_stall.take() else { return };
        kernel.threads.thread_mut(thread).suspended_until = Some(kernel.clock.now());
        self.stacks.reported.of(thread).suspended_stack =
            stack.into_iter().map(shortened).collect();
        kernel.threads.switch_to(thread);
        self.races.stall(kernel, self.stacks, stall);
    }
}
