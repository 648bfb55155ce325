//! The JVM, whose places are the lines that its debugging agent reports.
//!
//! The kernel adds the JDK's own agent to the command line of `java`, and answers its connection with a [`Debugger`]. A report passes
//! through three threads of that agent. They have a [`Precedence`], so that no other thread overtakes one that only reports a line.
//!
//! A thread that the kernel stalled within the agent might hold its locks. So the agent keeps the thread suspended instead, and the
//! kernel sends the command that resumes it when the stall ends.

use std::net::{Ipv4Addr, SocketAddr};

use harness::guest::ROOT;
use libc::{S_IFDIR, S_IFREG, SOCK_STREAM, mode_t};
use nix::errno::Errno;
use syscalls::Sysno;

use super::{
    classes::Files,
    debugger::{Debugger, Host, JavaThread, Verdict},
    traced::TracedJvm,
};
use crate::{
    abi::{Address, Fd, Id, OFlag, PathPtr, UserPtr},
    code::Frame,
    kernel::{
        file::interface::{File as _, MAX_CHUNK_BYTES},
        fs::location::within,
        routines::files::paths::LastLink,
        socket::state::Socket,
        state::Kernel,
        threads::thread::Precedence,
    },
    races::{
        places::{instructions::Passage, lines::LinePass},
        stalls::lines::Reporting,
    },
    runtimes::runtime::Runtime,
};

/// The address to which the agent connects. No socket listens there, so it takes no port from the program.
const DEBUGGER: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::new(127, 79, 82, 1)), 1);
/// The starts of the names of the agent's threads, and of the one that sets its breakpoints.
const AGENT_THREADS: [&str; 2] = ["JDWP ", "VM Thread"];
/// The calls that a thread makes within a report. Any other lets the next thread overtake it.
const REPORT_CALLS: [Sysno; 3] = [Sysno::futex, Sysno::gettid, Sysno::sched_getaffinity];
/// The variables from which a JVM takes further options.
const OPTION_VARIABLES: [&str; 3] = ["JAVA_TOOL_OPTIONS=", "JDK_JAVA_OPTIONS=", "_JAVA_OPTIONS="];
/// The parts of the options with which a JVM refuses the agent: it has one already, or writes an archive of classes.
const CONFLICTS: [&str; 7] = [
    "-agentlib:jdwp",
    "-Xrunjdwp",
    "libjdwp.so",
    "-Xshare:dump",
    "-XX:ArchiveClassesAtExit",
    "-XX:+AutoCreateSharedArchive",
    "-XX:AOT",
];

const UNKNOWN: &str =
    "has a Java whose lines get no stalls: it is older than 11, or lacks the module jdk.jdwp.agent";
const CONFLICT: &str = "has a Java whose lines get no stalls: its options name a debugging agent or an archive of classes";

pub(crate) struct Jvm;

impl Runtime for Jvm {
    fn arm(&self, kernel: &mut Kernel) {
        let id = kernel.threads.thread_id();
        let Some(jvm) = kernel.jvms.get_mut(&kernel.threads.process_id()) else { return };
        let (thread, process) = kernel.threads.thread_and_process();
        process.breakpoints.borrow_mut().has_line_tracer = true;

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
            earlier.position.ended_call = None;
        } else {
            earlier.end_report();
        }
    }

    fn intercept(&self, kernel: &mut Kernel) -> Passage {
        let thread = kernel.threads.thread();
        if !REPORT_CALLS.iter().any(|call| *call as u64 == thread.tracee.call().number) {
            thread.end_report();
        }
        Passage::IsOther
    }

    fn stack(&self, kernel: &Kernel, id: Id) -> Vec<Frame> {
        if let Some(dumped) = kernel.dumped_threads.get(&id) {
            return dumped.frames.clone();
        }
        let thread = kernel.existing_thread(id);
        if thread.position.suspended_until.is_some() {
            return thread.position.suspended_stack.clone();
        }

        // A request for its stack would change the run.
        let is_traced = kernel.jvms.contains_key(&thread.process());
        let latest = thread.position.recent_lines.iter().next_back().filter(|_| is_traced);
        Vec::from_iter(latest.cloned())
    }
}

/// The start of a JVM.
impl Kernel {
    /// Returns the arguments with which the current process executes a program: with the agent, if that is `java` and lines are traced.
    pub(crate) fn add_java_agent(
        &mut self,
        path: &str,
        arguments: UserPtr<PathPtr>,
        environment: UserPtr<PathPtr>,
    ) -> Result<UserPtr<PathPtr>, Errno> {
        let process = self.threads.process_id();
        self.jvms.remove(&process);

        // A command beside a server is a client or a check.
        if !self.threads.stalls.lines.are_traced || self.threads.process().command.is_some() {
            return Ok(arguments);
        }
        let location = self.resolve(Fd::WORKING_DIRECTORY, path, LastLink::Follow);
        let path = location.map(|location| location.absolute()).unwrap_or_default();
        let Some(home) = path.strip_suffix("/bin/java") else { return Ok(arguments) };

        let [agent, transport] =
            ["jdwp", "dt_socket"].map(|name| format!("{home}/lib/lib{name}.so"));
        if !self.is_file(&agent) || !self.is_file(&transport) {
            self.recorder.report(UNKNOWN);
            return Ok(arguments);
        }

        // Test runners turn their timeouts off if they find `-agentlib:jdwp`.
        let option = format!("-agentpath:{agent}=transport=dt_socket,address={DEBUGGER}");
        let mut words = self.load_words(arguments)?;

        // A JVM may pass its own options on to a child.
        words.retain(|(_, word)| !word.ends_with(&format!("address={DEBUGGER}")));
        let Some(((_, name), options)) = words.split_first() else { return Ok(arguments) };
        let (pointers, options): (Vec<_>, Vec<_>) = options.iter().cloned().unzip();
        if self.has_conflict(&options, environment)? {
            self.recorder.report(CONFLICT);
            return self.store_strings(std::slice::from_ref(name), &pointers);
        }

        let paths = options.iter().flat_map(|word| word.split([':', '=']));
        let paths = paths.filter(|path| !path.is_empty() && !path.starts_with('-'));
        let debugger = Debugger::new(paths.map(String::from).collect());
        self.jvms.insert(process, TracedJvm::new(debugger, process));
        self.threads.stalls.lines.has_tracer = true;
        self.store_strings(&[name.clone(), option], &pointers)
    }

    /// Reads a list of `execve`. A word that is longer than a path, such as a large class path, counts as empty.
    fn load_words(&mut self, list: UserPtr<PathPtr>) -> Result<Vec<(PathPtr, String)>, Errno> {
        let pointers = self.load_pointers(list)?.into_iter();
        Ok(pointers.map(|pointer| (pointer, self.load_path(pointer).unwrap_or_default())).collect())
    }

    fn has_conflict(
        &mut self,
        options: &[String],
        environment: UserPtr<PathPtr>,
    ) -> Result<bool, Errno> {
        let mut words = options.to_vec();
        for (_, variable) in self.load_words(environment)? {
            let value = OPTION_VARIABLES.iter().find_map(|name| variable.strip_prefix(name));
            words.extend(value.unwrap_or_default().split_whitespace().map(String::from));
        }

        let mut texts = words.clone();
        for word in &words {
            let file = word.strip_prefix('@').or(word.strip_prefix("-XX:VMOptionsFile="));
            let location = file
                .and_then(|file| self.resolve(Fd::WORKING_DIRECTORY, file, LastLink::Follow).ok());
            texts.extend(location.and_then(|location| self.read_source(&location.absolute())));
        }
        Ok(texts.iter().any(|text| CONFLICTS.iter().any(|conflict| text.contains(conflict))))
    }

    /// Connects a socket of the current process to its debugger, if that has this address. Returns whether it has.
    pub(crate) fn connect_java_agent(&mut self, fd: Fd, address: &Address) -> Result<bool, Errno> {
        let process = self.threads.process_id();
        let is_debugger = matches!(address, Address::Internet(target)
            if target.ip().to_canonical() == DEBUGGER.ip() && target.port() == DEBUGGER.port());
        if !is_debugger || self.jvms.get(&process).is_none_or(|jvm| jvm.socket.is_some()) {
            return Ok(false);
        }

        // Unlike TCP, such a pair has no delay and no fault.
        let [own, of_agent] = Socket::pair(SOCK_STREAM, self.threads.sender());
        let temporary = self.install(of_agent, OFlag::O_RDWR)?;
        self.close(fd)?;
        self.duplicate(temporary, true, fd)?;
        self.close(temporary)?;
        self.jvms.get_mut(&process).expect("it is traced").socket = Some(own);
        Ok(true)
    }
}

/// The work of debuggers.
impl Kernel {
    /// Lets each debugger answer its agent, and end the stalls that are over. It must come between two turns.
    pub(crate) fn serve_java_agents(&mut self) {
        for process in Vec::from_iter(self.jvms.keys().copied()) {
            let mut jvm = self.jvms.remove(&process).expect("it is traced");
            if self.threads.switch_to(process) {
                self.serve_java_agent(&mut jvm);
                self.jvms.insert(process, jvm);
            }
        }
    }

    fn serve_java_agent(&mut self, jvm: &mut TracedJvm) {
        let Some(socket) = &mut jvm.socket else { return };
        let mut bytes = Vec::new();
        if socket.unread() > 0 {
            let read = self.with_context(|context| socket.read(context, 0, MAX_CHUNK_BYTES));
            bytes = read.unwrap_or_default();
        }

        let lines = &self.threads.stalls.lines;
        let is_between_tests = self.watch.as_ref().is_some_and(|watch| !watch.is_in_test);
        jvm.debugger.enter_stage((!lines.are_paused && !is_between_tests).then_some(lines.test));

        let mut host = KernelHost { kernel: self, stalled: &mut jvm.stalled };
        jvm.debugger.advance(&mut host, &bytes, jvm.reporter);
        jvm.stalled.retain(|(id, java_thread)| {
            let has_ended = self.threads.end_suspension(*id, self.clock.now());
            if has_ended {
                jvm.debugger.resume(*java_thread);
            }
            !has_ended
        });

        let output = jvm.debugger.output();
        if !output.is_empty() {
            let written = self.with_context(|context| socket.write(context, 0, output.clone()));
            output.drain(..written.unwrap_or(0));
        }
    }

    /// Returns whether a report leaves out what a thread does: in a traced JVM, it runs none of the user's lines or is suspended.
    pub(crate) fn is_hidden_in_jvm(&self, id: Id) -> bool {
        let thread = self.existing_thread(id);
        let position = &thread.position;
        self.jvms.contains_key(&thread.process())
            && (position.runtime_name.is_none() || position.suspended_until.is_some())
    }

    fn has_kind(&mut self, path: &str, kind: mode_t) -> bool {
        let location = self.resolve(Fd::WORKING_DIRECTORY, path, LastLink::Follow);
        let status = location.and_then(|location| self.status_at(&location));
        status.is_ok_and(|status| status.kind() == kind)
    }
}

impl Files for Kernel {
    fn is_file(&mut self, path: &str) -> bool {
        self.has_kind(path, S_IFREG)
    }

    fn is_directory(&mut self, path: &str) -> bool {
        self.has_kind(path, S_IFDIR)
    }
}

struct KernelHost<'a> {
    kernel: &'a mut Kernel,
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
        self.kernel.threads.seed_of_dependencies()
    }

    fn report_gap(&mut self, gap: &str) {
        self.kernel.recorder.report(gap);
    }

    fn pass_line(&mut self, thread: Id, thread_name: &str, file: &str, frame: Frame) -> Verdict {
        let kernel = &mut *self.kernel;
        if kernel.threads.find_thread(thread).is_none() {
            return Verdict::GoesOn;
        }
        let position = &mut kernel.threads.thread_mut(thread).position;
        position.runtime_name = Some(thread_name.into());

        // No strategy spares a parent. A new thread of Java is so slow to start that only a stall lets it catch up.
        position.passes.in_epoch.parent_epoch = 0;

        let pass = LinePass { thread, name: file.into(), frame: shortened(frame) };
        let reply = kernel.pass_line(pass, |_, _| true);
        if reply.stall.is_some() {
            kernel.threads.thread_mut(thread).position.due_stall = reply.stall;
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

        let position = &mut kernel.threads.thread_mut(thread).position;
        let Some(stall) = position.due_stall.take() else { return };
        position.suspended_until = Some(kernel.clock.now());
        position.suspended_stack = stack.into_iter().map(shortened).collect();
        kernel.threads.switch_to(thread);
        kernel.stall(stall);
    }
}
