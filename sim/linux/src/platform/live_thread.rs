//! The control of a thread that has a real process.

use std::{ops::Range, panic::resume_unwind, time::Duration};

use harness::{Violation, guest::CONFIGURATION, interrupt};
use libc::c_int;
use nix::{errno::Errno, sys::signal::Signal};
use syscalls::Sysno;
use zerocopy::IntoBytes as _;

use super::{
    breakpoints::{
        BreakpointKind, DebugRegisters, Patch, apply_all, breakpoint_kind, set_debug_registers,
        step_within,
    },
    bytecodes::after_slice,
    instruction_traps::{InstructionTraps, adds_code},
    instructions::{Destination, Emulated, emulate_instruction},
    launch::{attach_to_shell, confine},
    leak_patches::{NewCode, hide_processor},
    loaded_program::{LoadedProgram, StartIds, prepare_program},
    loop_heads,
    ptrace::{
        NO_CALL, RealThread, Registers, SCRATCH, SYSCALL, Stop, TICK, lost_control, result_of,
    },
    seccomp::{Filter, is_notification},
    signal_frame::{Cause, Delivery, push_frame},
    spin::{STEPPING_FLAGS, TICKS_PER_SECOND, settle_in_cycle, start_ticks},
    trap::{Resumption, Trap},
    watchpoints::Watchpoints,
};
use crate::abi::{Call, CloneFlags, PathPtr, SAVED_MASK_OFFSET, SignalSet, UserPtr, c_string};

/// The signals that an instruction of the thread itself can cause.
const FAULTS: [Signal; 5] =
    [Signal::SIGSEGV, Signal::SIGBUS, Signal::SIGFPE, Signal::SIGILL, Signal::SIGTRAP];

/// The ticks of a turn from which SIGINT or SIGTERM ends the run. A shorter turn goes on, because its caller polls for those between
/// two steps, and may need the run to save its results.
const TICKS_BEFORE_INTERRUPT: u32 = TICKS_PER_SECOND / 2;

/// A real thread. It is stopped, except within [`run`](Self::run).
pub(super) struct LiveThread {
    pub(super) thread: RealThread,
    /// The first thread of its process, which stays until the process ends.
    pub(super) leader: RealThread,
    /// The registers at its call, or those with which it resumes. They are dirty if the real ones differ.
    pub(super) registers: Registers,
    is_dirty: bool,
    /// The number of ticks in its present turn.
    ticks: u32,
    debug_registers: DebugRegisters,
    /// Whether it has loaded code that may reveal the host's processor, since that was last reported.
    pub(super) has_leak: bool,
    pub(super) traps: InstructionTraps,
}

/// Ends the run, because a process has lost its program and cannot start the new one.
fn damaged_executable() -> ! {
    let message = "failed to execute a program: its file is truncated or damaged";
    resume_unwind(Box::new(Violation::new(CONFIGURATION, message)))
}

/// Starting and ending.
impl LiveThread {
    pub(super) fn new(
        thread: RealThread,
        leader: RealThread,
        registers: Registers,
        traps: InstructionTraps,
    ) -> Self {
        Self {
            thread,
            leader,
            registers,
            is_dirty: true,
            ticks: 0,
            has_leak: false,
            traps,
            debug_registers: DebugRegisters::default(),
        }
    }

    /// Starts a process under a filter. It must [`execute`](Self::execute) a program before it runs.
    pub(super) fn launch(filter: &Filter) -> Result<Self, Violation> {
        let thread = attach_to_shell()?;
        let traps = InstructionTraps::new(filter.has_notifications());
        let tracee = Self::new(thread, thread, thread.registers(), traps);

        if let Err(violation) = confine(thread, &tracee.registers, filter) {
            Self::kill_process(&[tracee]);
            return Err(violation);
        }
        Ok(tracee)
    }

    /// Executes a file of the host in its process, which must have no other thread.
    pub(super) fn execute(
        &mut self,
        path: &str,
        arguments: UserPtr<PathPtr>,
        environment: UserPtr<PathPtr>,
        ids: StartIds,
    ) -> Result<LoadedProgram, Errno> {
        // The leader makes the call, so that no real id changes.
        if self.thread != self.leader {
            self.begin_real_call(Sysno::exit, &[0]);
            self.thread = self.leader;
            self.traps.note_other_thread();
        }

        self.write(SCRATCH, &c_string(path))?;
        let arguments = [SCRATCH, arguments.address(), environment.address()];
        self.is_dirty = true;
        self.thread.prepare_call(&self.registers, Sysno::execve, &arguments);
        loop {
            match self.thread.resume(None) {
                Stop::Exec => break,
                // The kernel has dropped the old program before it has found the damage.
                Stop::Signal(Signal::SIGSEGV) => damaged_executable(),
                Stop::Signal(_) => {}
                stop => return Err(self.error_at(stop)),
            }
        }

        // The thread has stopped within `execve`, and must leave it before it can make a call for us.
        self.thread.advance();
        self.registers = Registers { orig_rax: NO_CALL, ..self.thread.registers() };
        self.debug_registers = DebugRegisters::default();
        if self.thread.read_value::<u64>(self.registers.rip).is_err() {
            damaged_executable();
        }

        let program = prepare_program(self.thread, &self.registers, ids)?;
        self.has_leak |= hide_processor(self.thread, &self.registers).is_err();
        self.traps.note_execution();
        Ok(program)
    }

    /// Creates a thread or a process, which continues after this thread's call.
    pub(super) fn spawn(
        &mut self,
        mut flags: CloneFlags,
        stack: UserPtr,
        storage: UserPtr,
    ) -> Result<Self, Errno> {
        // Every real process is the supervisor's own child, so that none is left as another's zombie.
        let is_thread = flags.contains(CloneFlags::THREAD);
        if !is_thread {
            flags |= CloneFlags::PARENT;
        }

        // The parent stops once for the new thread, and again at the end of the stub. The child begins stopped.
        let arguments = [flags.bits() as u64, stack.address(), 0, 0, storage.address()];
        let child = match self.begin_real_call(Sysno::clone, &arguments) {
            Stop::Spawned(child) => child,
            stop => return Err(self.error_at(stop)),
        };
        child.wait();
        self.thread.stub_result(self.thread.resume_past_signals())?;

        // The real child is in the stub. It must continue after the program's own call, on its new stack and storage.
        let Registers { rsp, fs_base, .. } = child.registers();
        let registers = Registers { rax: 0, orig_rax: NO_CALL, rsp, fs_base, ..self.registers };
        let traps = if flags.contains(CloneFlags::VM) {
            self.traps.clone()
        } else {
            self.traps.save().restore()
        };
        if is_thread {
            return Ok(Self::new(child, self.leader, registers, traps));
        }

        // A new process does not inherit the timer that finds spins.
        let process = Self::new(child, child, registers, traps);
        if let Err(error) = start_ticks(child, &registers) {
            Self::kill_process(&[process]);
            return Err(error);
        }
        Ok(process)
    }

    /// Ends a thread that is not its process's last. A leader stays, stopped, until the process ends.
    pub(super) fn exit(mut self) {
        if self.thread != self.leader {
            self.begin_real_call(Sysno::exit, &[0]);
        }
    }

    /// Ends a process, given all its threads, and waits until they are gone. Returns the CPU time that it has used.
    pub(super) fn kill_process(threads: &[Self]) -> Duration {
        let Some(&Self { leader, .. }) = threads.first() else { return Duration::ZERO };
        let _ = nix::sys::signal::kill(leader.0, Signal::SIGKILL);

        // The kernel reports the leader's end only after those of the others.
        for tracee in threads.iter().filter(|tracee| tracee.thread != leader) {
            tracee.thread.reap();
        }
        leader.reap_process()
    }
}

/// Running.
impl LiveThread {
    /// Runs the thread up to its next trap. If its present call has no result, the real kernel makes it first. Also returns the
    /// number of steps that its watchpoints have taken.
    pub(super) fn run(&mut self, resumption: &Resumption) -> (Trap, u32) {
        self.adjust_traps();
        self.prepare_to_run(resumption.debug_registers);
        if self.new_code().is_some() {
            self.make_call();
        }
        let removals = loop_heads::arm(self.thread, &resumption.loop_heads);

        let original = resumption.original_at(self.registers.rip, &removals);
        let mut watchpoints =
            Watchpoints::new(self.thread, resumption.debug_registers, &resumption.watchlist);
        let mut passage = original.and_then(|byte| watchpoints.step_over(self.registers, byte));
        let trap = loop {
            self.check_interrupt();
            let trap = match passage.take().unwrap_or_else(|| watchpoints.resume()) {
                Ok(hit) => {
                    self.stop_here();
                    Some(Trap::Watchpoint(hit))
                }
                Err(stop) => self.trap_at(stop, resumption),
            };
            if let Some(trap) = trap {
                break trap;
            }
        };

        let steps = watchpoints.finish();
        apply_all(self.thread, &removals);

        // A thread that faults or interprets without end must still be stopped.
        if !matches!(trap, Trap::Fault { .. } | Trap::Slice { .. } | Trap::Watchpoint(_)) {
            self.ticks = 0;
        }
        (trap, steps)
    }

    fn check_interrupt(&self) {
        if self.ticks >= TICKS_BEFORE_INTERRUPT && interrupt::received().is_some() {
            resume_unwind(Box::new(Violation::new(CONFIGURATION, "the run was interrupted")));
        }
    }

    /// Prepares for its present call, if the real kernel is to make that, and for the code that follows.
    fn adjust_traps(&mut self) {
        let Call { number, arguments, .. } = self.call();
        self.traps.note_call(number, &arguments);
        self.is_dirty |= self.traps.adjust(self.thread, &self.registers);
    }

    /// Returns the code that its present call maps, if that must be patched before it runs.
    fn new_code(&self) -> Option<NewCode> {
        let Call { number, arguments, .. } = self.call();
        NewCode::of(number, &arguments)
    }

    /// Lets the real kernel make its present call, and stops it at the end of that.
    pub(super) fn make_call(&mut self) {
        self.thread.advance();
        if let Some(code) = self.new_code()
            && let Ok(start) = result_of(self.thread.registers().rax)
        {
            self.has_leak |= code.patch(self.thread, start.cast_unsigned()).is_err();
        }
    }

    /// Completes the RDRAND or RDSEED at which it has stopped.
    pub(super) fn store_random(&mut self, destination: Destination, number: u64) {
        destination.store(&mut self.registers, number);
        self.is_dirty = true;
    }

    pub(super) fn prepare_to_run(&mut self, debug_registers: DebugRegisters) {
        if std::mem::take(&mut self.is_dirty) {
            self.thread.set_registers(self.registers);
        }
        if std::mem::replace(&mut self.debug_registers, debug_registers) != debug_registers {
            set_debug_registers(self.thread, debug_registers);
        }
    }

    /// Handles a stop, and returns the trap that it is, if any.
    pub(super) fn trap_at(&mut self, stop: Stop, resumption: &Resumption) -> Option<Trap> {
        match stop {
            Stop::Call => {
                // Whether the thread was being stepped depends on real time, so it must not find those flags in r11.
                self.registers = self.thread.registers();
                self.is_dirty = self.registers.r11 & STEPPING_FLAGS != 0;
                self.registers.r11 &= !STEPPING_FLAGS;

                let Call { number, arguments, .. } = self.call();
                if !adds_code(number, &arguments) || !is_notification(self.thread) {
                    return Some(Trap::Call);
                }
                self.adjust_traps();
                self.prepare_to_run(self.debug_registers);
                None
            }
            // A tick tests whether the thread spins. That steps it, so it may reach another stop meanwhile.
            Stop::Signal(TICK) => {
                self.tick(resumption).unwrap_or_else(|other| self.trap_at(other, resumption))
            }
            Stop::Signal(signal) => self.trap_at_signal(signal, resumption),
            other => lost_control(format_args!("it has stopped with {other:?}")),
        }
    }

    fn tick(&mut self, resumption: &Resumption) -> Result<Option<Trap>, Stop> {
        self.ticks += 1;
        if settle_in_cycle(self.thread, self.ticks)? {
            return Ok(Some(Trap::Spin { instruction: self.stop_here() }));
        }
        if self.ticks < resumption.seconds * TICKS_PER_SECOND {
            return Ok(None);
        }

        let finding = resumption.inquiry.map_or(Ok(None), |inquiry| inquiry.answer(self.thread))?;
        Ok(Some(Trap::Computation { instruction: self.stop_here(), finding }))
    }

    /// Takes the real registers as those with which the thread resumes, and returns the address of its next instruction.
    pub(super) fn stop_here(&mut self) -> u64 {
        self.registers = Registers { orig_rax: NO_CALL, ..self.thread.registers() };
        self.registers.rip
    }

    fn trap_at_signal(&mut self, signal: Signal, resumption: &Resumption) -> Option<Trap> {
        // The kernel reports a trapped instruction as a segmentation fault. With the prefixes of a patched one, it may be illegal.
        let mut registers = self.thread.registers();
        if matches!(signal, Signal::SIGSEGV | Signal::SIGILL)
            && let Some(emulated) = emulate_instruction(
                self.thread,
                &mut registers,
                resumption.counter.max(self.shown_uptime()),
                resumption.cores,
            )
        {
            self.thread.set_registers(registers);
            self.registers = registers;
            return match emulated {
                Emulated::Counter => Some(Trap::Counter),
                Emulated::Cpuid => None,
                Emulated::Random(destination) => Some(Trap::Random(destination)),
            };
        }

        // Only a fault of the thread's own instruction belongs to the run, and the kernel gives that a positive code.
        // Any other real signal comes at a real time, and is discarded.
        let code =
            FAULTS.contains(&signal).then(|| self.thread.signal_code()).filter(|code| *code > 0)?;

        self.registers = registers;
        Some(match breakpoint_kind(code).filter(|_| signal == Signal::SIGTRAP) {
            Some(BreakpointKind::Software) => self.trap_at_int3(),
            Some(BreakpointKind::Hardware) => Trap::DebugRegister(registers.rip),
            None => Trap::Fault { signal: signal as c_int, instruction: registers.rip },
        })
    }

    fn trap_at_int3(&mut self) -> Trap {
        let address = self.registers.rip - 1;
        let Some(instruction) = after_slice(self.thread, address) else {
            return Trap::Breakpoint { address, r14: self.registers.r14 };
        };

        // The thread leaves the trampoline, from which its stack could not be unwound.
        self.registers.rip = instruction;
        self.is_dirty = true;
        Trap::Slice { instruction }
    }
}

/// Breakpoints.
impl LiveThread {
    pub(super) fn patch(&self, patches: &[Patch]) {
        apply_all(self.thread, patches);
    }

    /// Moves the thread back to the instruction whose `int3` it has executed.
    pub(super) fn rewind_breakpoint(&mut self) {
        self.registers.rip -= 1;
        self.is_dirty = true;
    }

    /// Returns whether the host lets the thread have debug registers, which some sandboxes do not.
    pub(super) fn has_debug_registers(&mut self) -> bool {
        let is_accepted = set_debug_registers(self.thread, [SCRATCH, 0, 0, 0]);
        set_debug_registers(self.thread, self.debug_registers);
        is_accepted
    }

    /// Runs up to `steps` instructions of the thread, as long as they are within some ranges.
    pub(super) fn step_within(&mut self, ranges: &[Range<u64>], steps: u64) {
        self.prepare_to_run(DebugRegisters::default());
        step_within(self.thread, ranges, steps);
        self.stop_here();
    }
}

/// System calls.
impl LiveThread {
    /// Returns the call at which the thread has stopped.
    pub(super) fn call(&self) -> Call {
        let Registers { orig_rax, rdi, rsi, rdx, r10, r8, r9, rip, rsp, .. } = self.registers;
        Call {
            number: orig_rax,
            arguments: [rdi, rsi, rdx, r10, r8, r9],
            instruction: rip,
            stack: rsp,
        }
    }

    /// Gives its call a result, so that the real kernel skips it.
    pub(super) fn set_result(&mut self, result: i64) {
        self.registers.orig_rax = NO_CALL;
        self.registers.rax = result as u64;
        self.is_dirty = true;
    }

    /// Moves the thread back to its `syscall` instruction, so that it makes its call again.
    pub(super) fn rewind_call(&mut self) {
        self.registers.rip -= SYSCALL.len() as u64;
        self.set_result(self.registers.orig_rax as i64);
    }

    /// Makes a call of the real kernel in the thread. It must not block.
    pub(super) fn real_call(&mut self, call: Sysno, arguments: &[u64]) -> Result<i64, Errno> {
        self.traps.note_call(call as u64, arguments);
        let stop = self.begin_real_call(call, arguments);
        let result = self.thread.stub_result(stop)?;

        if let Some(code) = NewCode::of(call as u64, arguments) {
            self.has_leak |= code.patch(self.thread, result.cast_unsigned()).is_err();
        }
        Ok(result)
    }

    /// Runs a real call up to its first stop. That overwrites the real registers, until the thread resumes.
    fn begin_real_call(&mut self, call: Sysno, arguments: &[u64]) -> Stop {
        self.is_dirty = true;
        self.thread.prepare_call(&self.registers, call, arguments);
        self.thread.resume_past_signals()
    }

    /// Runs other code up to its first call or fault. That overwrites the real registers, until the thread resumes.
    pub(super) fn divert(&mut self, registers: Registers) -> Stop {
        self.is_dirty = true;
        self.thread.set_registers(registers);
        loop {
            match self.thread.resume(None) {
                Stop::Signal(signal) if !FAULTS.contains(&signal) => {}
                stop => return stop,
            }
        }
    }

    /// Returns the error of a real call that has not caused the expected stop.
    fn error_at(&self, stop: Stop) -> Errno {
        self.thread.stub_result(stop).err().unwrap_or(Errno::EINVAL)
    }
}

/// Signals.
impl LiveThread {
    /// Makes the thread run the handler of a signal next. Fails if its stack has no space for that.
    pub(super) fn enter_handler(&mut self, delivery: &Delivery, cause: Cause) -> Result<(), Errno> {
        self.is_dirty = true;
        self.registers = push_frame(self.thread, &self.registers, delivery, cause)?;
        Ok(())
    }

    /// Makes the thread's `rt_sigreturn`, and returns the mask that the frame has saved.
    pub(super) fn leave_handler(&mut self) -> Result<SignalSet, Errno> {
        // The real kernel must not block these signals.
        let address = self.registers.rsp.wrapping_add(SAVED_MASK_OFFSET);
        let mask = self.thread.read_value(address)?;
        self.write(address, SignalSet::default().as_bytes())?;

        self.thread.advance();
        self.registers = self.thread.registers();
        Ok(mask)
    }
}
