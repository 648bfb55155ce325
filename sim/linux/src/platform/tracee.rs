//! The interface to a program's thread. Each method is a request of the node's [`Session`], and [`LiveThread`] describes it.

use std::{ops::Range, path::Path};

use harness::{Violation, guest::CONFIGURATION};
use libc::{O_RDONLY, O_RDWR};
use nix::errno::Errno;
use syscalls::Sysno;

use super::{
    backtrace::{ProcessFiles, Unwinder, generated_returns},
    breakpoints::Patch,
    bytecodes::count_bytecodes,
    cache::{Answer, Session},
    code_map::{CodeMap, code_mappings, read_code_map},
    core_file::{CoreProcess, CoreThread, write_core},
    file_memory::FileMemory,
    goroutines::Goroutine,
    host_limits::check_shortage,
    instructions::Destination,
    live_thread::LiveThread,
    loaded_program::{LoadedProgram, StartIds},
    lookahead::{Foreseen, fork, look_ahead},
    processes::Handle,
    program_copy::while_busy,
    ptrace::{NO_CALL, Registers, SYSCALL},
    python_stack::python_stack,
    python_tracer::{Attachment, attach},
    recording::{Arguments, Recording, ThreadLabel},
    seccomp::Filter,
    shared_memory::SharedMemory,
    signal_frame::{Cause, Delivery},
    spin::SpinState,
    trap::{Resumption, Trap},
    vdso,
};
use crate::{
    abi::{Call, CloneFlags, Id, PathPtr, SignalSet, UserPtr},
    code::Frame,
    supervision::CoreFile,
};

/// The registers of a thread at some time. Its stack can be read from there while the frames have not returned.
#[derive(Clone, Copy)]
pub(crate) struct StackPoint(Registers);

/// The real file behind a mapping.
pub(crate) enum MappingSource<'a> {
    Host(&'a str),
    File { memory: &'a FileMemory, is_writable: bool },
    Segment { memory: &'a SharedMemory, is_writable: bool },
}

/// The outcome of running a thread's own code.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Turn {
    pub(crate) trap: Trap,
    /// The steps of its watchlist that it has used.
    pub(crate) watched_steps: u32,
    /// The uptime that its vDSO has reached.
    pub(crate) shown_uptime: u64,
    /// Whether it has loaded code that may reveal the host's processor.
    pub(crate) has_leak: bool,
    /// If it spins, a fingerprint of all that its loop depends on.
    pub(crate) spin_state: Option<u64>,
}

impl Turn {
    fn of(thread: &mut LiveThread, resumption: &Resumption) -> Self {
        let (trap, watched_steps) = thread.run(resumption);
        let has_leak = std::mem::take(&mut thread.has_leak);
        let spin_state =
            matches!(trap, Trap::Spin { .. }).then(|| SpinState::of(thread.thread).fingerprint());
        Self { trap, watched_steps, shown_uptime: thread.shown_uptime(), has_leak, spin_state }
    }
}

/// A thread. It is stopped, except within [`run`](Self::run).
pub(crate) struct Tracee {
    session: Session,
    handle: Handle,
    call: Call,
}

/// Requests.
impl Tracee {
    fn ask<A: Arguments, T: Answer>(
        &self,
        arguments: A,
        operation: fn(&mut LiveThread, &A) -> T,
    ) -> T {
        self.session
            .ask((self.handle, operation, arguments), |real, (handle, operation, arguments)| {
                operation(real.thread(*handle), arguments)
            })
    }

    /// Like [`ask`](Self::ask), for an operation that changes the registers.
    fn advance<A: Arguments, T: Answer>(
        &mut self,
        arguments: A,
        operation: fn(&mut LiveThread, &A) -> T,
    ) -> T {
        let (answer, call) = self.session.ask(
            (self.handle, operation, arguments),
            |real, (handle, operation, arguments)| {
                let thread = real.thread(*handle);
                (operation(thread, arguments), thread.call())
            },
        );
        self.call = call;
        answer
    }

    fn post<A: Arguments>(&self, arguments: A, operation: fn(&mut LiveThread, &A)) {
        self.session
            .post((self.handle, operation, arguments), |real, (handle, operation, arguments)| {
                operation(real.thread(*handle), arguments)
            });
    }
}

/// Starting and ending.
impl Tracee {
    /// `may_patch` is whether its programs bear changes to their code.
    pub(crate) fn launch(
        session: &Session,
        filter: Filter,
        may_patch: bool,
    ) -> Result<Self, Violation> {
        // A playback counts the steps of a thread, which a notification would interrupt.
        let may_lift_traps = may_patch && session.recording().is_none();
        let filter = if may_lift_traps { filter } else { filter.without_notifications() };

        let handle = session.new_handle();
        let launched = session.ask((handle, filter), |real, (handle, filter)| {
            LiveThread::launch(filter)
                .map(|thread| _ = real.threads.insert(*handle, thread))
                .map_err(|violation| violation.what)
        });

        launched.map_err(|what| Violation::new(CONFIGURATION, what))?;
        Ok(Self { session: session.clone(), handle, call: Call::default() })
    }

    pub(crate) fn execute(
        &mut self,
        path: &str,
        arguments: UserPtr<PathPtr>,
        environment: UserPtr<PathPtr>,
        ids: StartIds,
    ) -> Result<LoadedProgram, Errno> {
        // A launched process has the registers of a shell, which differ between runs.
        let (program, call) = self.session.ask(
            (self.handle, path.to_owned(), arguments, environment, ids),
            |real, (handle, path, arguments, environment, ids)| {
                let thread = real.thread(*handle);
                let program = while_busy(|| thread.execute(path, *arguments, *environment, *ids))
                    .inspect_err(|error| check_shortage(*error))?;
                real.borrowers.remove(&real.threads[handle].leader);
                Ok::<_, Errno>((program, real.threads[handle].call()))
            },
        )?;

        self.call = call;
        Ok(program)
    }

    pub(crate) fn spawn(
        &mut self,
        flags: CloneFlags,
        stack: UserPtr,
        storage: UserPtr,
    ) -> Result<Self, Errno> {
        let handle = self.session.new_handle();
        let call = self.session.ask(
            (self.handle, handle, flags, stack, storage),
            |real, &(parent, handle, flags, stack, storage)| {
                let child = real.thread(parent).spawn(flags, stack, storage);
                let child = child.inspect_err(|error| check_shortage(*error))?;
                if flags.contains(CloneFlags::THREAD) {
                    count_bytecodes(&real.memories, child.leader);
                } else if flags.contains(CloneFlags::VM) {
                    real.borrowers.insert(child.leader);
                }
                Ok::<_, Errno>(real.threads.entry(handle).or_insert(child).call())
            },
        )?;
        Ok(Self { session: self.session.clone(), handle, call })
    }

    pub(crate) fn exit(self) {
        self.session.post(self.handle, |real, handle| {
            real.threads.remove(handle).expect("a thread ends once").exit()
        });
    }

    pub(crate) fn kill_process(threads: &[Self]) {
        if let Some(first) = threads.first() {
            first.session.post(first.handle, |real, handle| real.kill(real.threads[handle].leader));
        }
    }
}

/// Running.
impl Tracee {
    pub(crate) fn run(&mut self, resumption: Resumption) -> Turn {
        if let Some(recording) = self.session.recording() {
            return self.run_recorded(resumption, &recording);
        }
        let turn = self.advance(resumption, Turn::of);

        // No operation of several requests is in flight, and no thread has stopped for a signal.
        if turn.trap == Trap::Call {
            self.session.allow_snapshot();
        }
        turn
    }

    fn run_recorded(&mut self, resumption: Resumption, recording: &Recording) -> Turn {
        let (turn, call) = self.session.perform(|real| {
            let thread = real.thread(self.handle);
            let first_instruction = thread.registers.rip;
            let turn = Turn::of(thread, &resumption);
            recording.add_turn(self.handle, first_instruction, resumption, turn.trap, thread);
            (turn, thread.call())
        });
        self.call = call;
        turn
    }

    /// Returns its description for a recording.
    pub(crate) fn label(&self, id: Id, name: &str) -> ThreadLabel {
        ThreadLabel { handle: self.handle, id, name: name.into() }
    }

    pub(crate) fn store_random(&self, destination: Destination, number: u64) {
        self.post((destination, number), |thread, &(destination, number)| {
            thread.store_random(destination, number)
        });
    }

    pub(crate) fn call(&self) -> Call {
        self.call
    }

    pub(crate) fn set_result(&mut self, result: i64) {
        self.call.number = NO_CALL;
        self.post(result, |thread, result| thread.set_result(*result));
    }

    pub(crate) fn rewind_call(&mut self) {
        self.call.number = NO_CALL;
        self.call.instruction -= SYSCALL.len() as u64;
        self.post((), |thread, ()| thread.rewind_call());
    }

    pub(crate) fn real_call(&mut self, call: Sysno, arguments: &[u64]) -> Result<i64, Errno> {
        self.ask((call, arguments.to_vec()), |thread, (call, arguments)| {
            thread.real_call(*call, arguments)
        })
    }

    pub(crate) fn enter_handler(&mut self, delivery: &Delivery, cause: Cause) -> Result<(), Errno> {
        self.advance((delivery.clone(), cause), |thread, (delivery, cause)| {
            thread.enter_handler(delivery, *cause)
        })
    }

    pub(crate) fn leave_handler(&mut self) -> Result<SignalSet, Errno> {
        self.advance((), |thread, ()| thread.leave_handler().map(|mask| mask.0)).map(SignalSet)
    }
}

/// Code.
impl Tracee {
    /// Returns the code of its process, whose program has this path. The runtime's libraries are analyzed only on request.
    pub(crate) fn code_map(&self, executable: &str, has_runtime: bool) -> CodeMap {
        self.session.peek(
            (self.handle, executable.to_owned(), has_runtime),
            |real, (handle, executable, has_runtime)| {
                read_code_map(&real.memories, real.threads[handle].leader, executable, *has_runtime)
            },
        )
    }

    pub(crate) fn patch(&self, patches: Vec<Patch>) {
        if !patches.is_empty() {
            self.post(patches, |thread, patches| thread.patch(patches));
        }
    }

    pub(crate) fn rewind_breakpoint(&mut self) {
        self.call.instruction -= 1;
        self.post((), |thread, ()| thread.rewind_breakpoint());
    }

    pub(crate) fn has_debug_registers(&self) -> bool {
        self.ask((), |thread, ()| thread.has_debug_registers())
    }

    pub(crate) fn generated_returns(&self, generated: Vec<Range<u64>>) -> Vec<u64> {
        self.ask(generated, |thread, generated| generated_returns(thread, generated))
    }

    /// Runs up to `steps` instructions, but none of a file.
    pub(crate) fn step_in_generated_code(&mut self, steps: u64) {
        self.call = self.session.ask((self.handle, steps), |real, &(handle, steps)| {
            let mappings = code_mappings(&real.memories, real.threads[&handle].leader, "");
            let generated = mappings.into_iter().filter(|mapping| mapping.file.is_none());
            let ranges: Vec<_> = generated.map(|mapping| mapping.addresses).collect();

            let thread = real.thread(handle);
            thread.step_within(&ranges, steps);
            thread.call()
        });
    }

    /// Makes CPython report its lines, if the process has it. The thread must be at the call with which it has created another.
    pub(crate) fn attach_python_tracer(&self) -> Attachment {
        self.session.ask(self.handle, |real, handle| attach(real, *handle))
    }

    pub(crate) fn backtrace(&self, files: &dyn ProcessFiles) -> Vec<Frame> {
        self.session.inspect(|real| {
            Unwinder::new(real, &real.threads[&self.handle], files).frames(|_| true)
        })
    }

    pub(crate) fn stack_point(&self) -> StackPoint {
        self.session.inspect(|real| StackPoint(real.threads[&self.handle].registers))
    }

    pub(crate) fn backtrace_at(&self, point: StackPoint, files: &dyn ProcessFiles) -> Vec<Frame> {
        self.session.inspect(|real| {
            Unwinder::new(real, &real.threads[&self.handle], files).frames_at(point.0, |_| true)
        })
    }

    pub(crate) fn python_stack(&self, files: &dyn ProcessFiles) -> Vec<Frame> {
        self.session.inspect(|real| python_stack(real, &real.threads[&self.handle], files))
    }
}

/// The explanation of stalls. These requests leave the cache, and change nothing that a program can see.
impl Tracee {
    /// Like [`backtrace`](Self::backtrace), for the instruction that it has just run.
    pub(crate) fn backtrace_from(&self, instruction: u64, files: &dyn ProcessFiles) -> Vec<Frame> {
        self.session.inspect(|real| {
            let thread = &real.threads[&self.handle];
            let registers = Registers { rip: instruction, ..thread.registers };
            Unwinder::new(real, thread, files).frames_at(registers, |_| true)
        })
    }

    pub(crate) fn look_ahead(&self, files: &dyn ProcessFiles) -> Vec<Foreseen> {
        let copy = self.session.inspect_mut(|real| fork(real.thread(self.handle)));
        let foreseen = |copy| self.session.inspect(|real| look_ahead(real, copy, files));
        copy.map(foreseen).unwrap_or_default()
    }

    /// Returns the id of the goroutine that it runs.
    pub(crate) fn goroutine(&self) -> Option<u64> {
        self.session.inspect(|real| Some(Goroutine::of(&real.threads[&self.handle])?.id))
    }

    pub(crate) fn parked_goroutines(&self, files: &dyn ProcessFiles) -> Vec<(u64, Vec<Frame>)> {
        self.session.inspect(|real| {
            Unwinder::new(real, &real.threads[&self.handle], files).parked_goroutines()
        })
    }
}

/// Memory.
impl Tracee {
    pub(crate) fn read(&self, address: u64, bytes: &mut [u8]) -> Result<(), Errno> {
        self.session.read((self.handle, address), bytes, |real, (handle, address), length| {
            real.threads[handle].read(*address, length)
        })
    }

    pub(crate) fn write(&self, address: u64, bytes: &[u8]) -> Result<(), Errno> {
        self.ask((address, bytes.to_vec()), |thread, (address, bytes)| {
            thread.write(*address, bytes)
        })
    }

    pub(crate) fn publish_clocks(&self, uptime: u64, clocks: [u64; vdso::CLOCKS]) {
        self.post((uptime, clocks), |thread, (uptime, clocks)| {
            thread.publish_clocks(*uptime, *clocks)
        });
    }

    /// Returns the id of the clock and the uptime of each read that its process has made since the clocks were published.
    pub(crate) fn clock_reads(&self) -> Vec<(u8, u64)> {
        let mut bytes = [0; vdso::LOGGED_BYTES];
        self.read(vdso::DATA, &mut bytes)
            .map_or_else(|_| Vec::new(), |()| vdso::logged_reads(&bytes))
    }

    pub(crate) fn open_for_mapping(&mut self, source: &MappingSource<'_>) -> Result<(), Errno> {
        let access = |is_writable| if is_writable { O_RDWR } else { O_RDONLY };
        let arguments = match *source {
            MappingSource::Host(path) => (path.to_owned(), O_RDONLY),
            MappingSource::Segment { memory, is_writable } => {
                // A segment outlives this start, so the program's stores must really happen.
                self.session.leave_cache();
                if let Some(recording) = self.session.recording() {
                    let access = access(is_writable);
                    recording.add_segment(self.handle, memory, access);
                    return self.session.perform(|real| {
                        real.thread(self.handle).open_for_mapping(&memory.path(), access)
                    });
                }
                (memory.path(), access(is_writable))
            }
            MappingSource::File { memory, is_writable } => {
                return self.session.ask(
                    (self.handle, memory.handle, access(is_writable)),
                    |real, (thread, memory, access)| {
                        let path = real.memories[memory].path();
                        real.thread(*thread).open_for_mapping(&path, *access)
                    },
                );
            }
        };
        self.ask(arguments, |thread, (path, access)| thread.open_for_mapping(path, *access))
    }

    pub(crate) fn command_line(&self) -> Option<String> {
        self.proc_file(LiveThread::command_line)
    }

    pub(crate) fn environment(&self) -> Option<String> {
        self.proc_file(LiveThread::environment)
    }

    pub(crate) fn mappings(&self) -> Option<String> {
        self.proc_file(LiveThread::mappings)
    }

    fn proc_file(&self, read: fn(&LiveThread) -> Option<String>) -> Option<String> {
        // A snapshot's copy may list one mapping in several parts, so this must not be repeated and compared.
        let text = self
            .session
            .peek((self.handle, read), |real, (handle, read)| read(&real.threads[handle]))?;
        self.session.charge(text.len());
        Some(text)
    }

    /// Writes the core file of a process, given all its threads.
    pub(crate) fn write_core(
        prefix: &Path,
        process: &CoreProcess<'_>,
        threads: &[CoreThread<'_, Self>],
    ) -> Result<CoreFile, String> {
        threads[0].real.session.inspect(|processes| {
            let live = threads.iter().map(|&CoreThread { id, blocked, real }| CoreThread {
                id,
                blocked,
                real: &processes.threads[&real.handle],
            });
            write_core(prefix, process, &Vec::from_iter(live))
        })
    }
}
