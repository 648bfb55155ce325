//! ptrace on one thread: its stops, its registers, its memory, and the real calls that the supervisor makes in it.
//!
//! Each process has a region of ours. It holds the vDSO, scratch space, the [count of bytecodes](super::bytecodes), and a *stub* of two `syscall` instructions. The filter
//! lets the first pass and traps the second, so a real call costs one stop, and leaves the thread in the same kind of stop as
//! before.

use std::{
    io::{
        IoSlice, IoSliceMut, {self},
    },
    panic::resume_unwind,
    time::Duration,
};

use harness::{Violation, guest::CONFIGURATION};
use libc::c_int;
use nix::{
    errno::Errno,
    sys::{
        ptrace::{
            AddressType,
            regset::NT_PRFPREG,
            {self},
        },
        signal::Signal,
        uio::{RemoteIoVec, process_vm_readv, process_vm_writev},
        wait::{Id, WaitStatus, waitid, waitpid},
    },
    time::{clock_getcpuclockid, clock_gettime},
    unistd::Pid,
};
use syscalls::Sysno;
use zerocopy::{FromBytes, IntoBytes};

use super::emulation::emulation_advice;
use crate::abi::{ERROR_RESULTS, PAGE_BYTES, WaitPidFlag};

pub(super) type Registers = libc::user_regs_struct;

/// The address of our region, which begins with the vDSO.
pub(super) const REGION: u64 = 0x7000_0000;
const REGION_BYTES: u64 = 9 * PAGE_BYTES;
pub(super) const REGION_END: u64 = REGION + REGION_BYTES;
/// The source of the [tracer of Python](super::python_tracer), which reaches to the end.
pub(super) const TRACER_SOURCE: u64 = REGION + 6 * PAGE_BYTES;
pub(super) const STUB: u64 = REGION + PAGE_BYTES;
/// The instruction pointer of the call that the filter lets pass.
pub(super) const STUB_RETURN: u64 = STUB + SYSCALL.len() as u64;
/// The last two instructions of the stub, which only stop the thread.
pub(super) const STUB_TRAP: u64 = STUB + 5;
/// Space for the arguments of a real call. A path of any length fits.
pub(super) const SCRATCH: u64 = STUB + 0x100;
pub(super) const SCRATCH_END: u64 = REGION + 3 * PAGE_BYTES;

pub(super) const SYSCALL: [u8; 2] = [0x0f, 0x05];
/// `syscall; mov rbx, rax; mov eax, SYS_getpid; syscall`. The second call only stops the thread, and `rbx` keeps the
/// result of the first.
pub(super) const STUB_CODE: [u8; 12] =
    [0x0f, 0x05, 0x48, 0x89, 0xc3, 0xb8, 39, 0, 0, 0, 0x0f, 0x05];
/// The number of a call that the kernel skips.
pub(super) const NO_CALL: u64 = u64::MAX;
/// The flags that arithmetic sets: carry, parity, adjust, zero, sign and overflow.
pub(super) const ARITHMETIC_FLAGS: u64 = 0x8d5;

/// The signal of the timer that finds spins, which the program never sees.
pub(super) const TICK: Signal = Signal::SIGVTALRM;

/// Why a thread has stopped.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Stop {
    /// The filter has trapped a call, which has not begun.
    Call,
    /// A call begins or ends, under [`RealThread::advance`].
    Boundary,
    Spawned(RealThread),
    Exec,
    Signal(Signal),
    /// The thread has ended.
    Gone,
}

/// A real thread, by the id that the host gives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RealThread(pub(super) Pid);

/// Ends the run, because the real kernel has failed us.
pub(super) fn lost_control(cause: impl std::fmt::Display) -> ! {
    let advice = emulation_advice().unwrap_or_else(|| {
        "The likely cause is a kill from outside, such as for lack of memory".into()
    });
    let message = format!("the supervisor has lost control of a program: {cause}. {advice}");
    resume_unwind(Box::new(Violation::new(CONFIGURATION, message)))
}

fn required<T>(result: nix::Result<T>, request: &str) -> T {
    result.unwrap_or_else(|error| lost_control(format_args!("{request} failed with {error}")))
}

/// Returns the registers that make a call at the address `code`.
fn calling(base: &Registers, code: u64, number: Sysno, values: &[u64]) -> Registers {
    let mut all = [0; 6];
    all[..values.len()].copy_from_slice(values);
    let [rdi, rsi, rdx, r10, r8, r9] = all;

    Registers {
        rip: code,
        rax: number as u64,
        orig_rax: NO_CALL,
        rdi,
        rsi,
        rdx,
        r10,
        r8,
        r9,
        ..*base
    }
}

/// Decodes the result of a call. The kernel returns an error as a small negative number.
pub(super) fn result_of(raw: u64) -> Result<i64, Errno> {
    match raw as i64 {
        error if ERROR_RESULTS.contains(&error) => Err(Errno::from_raw(-error as i32)),
        value => Ok(value),
    }
}

impl RealThread {
    /// Waits for the thread's next stop.
    pub(super) fn wait(self) -> Stop {
        let status = loop {
            match waitpid(self.0, Some(WaitPidFlag::__WALL)) {
                Err(Errno::EINTR) => {}
                Err(Errno::ECHILD) => return Stop::Gone,
                status => break required(status, "waitpid"),
            }
        };

        match status {
            WaitStatus::PtraceEvent(_, _, libc::PTRACE_EVENT_SECCOMP) => Stop::Call,
            WaitStatus::PtraceEvent(_, _, libc::PTRACE_EVENT_EXEC) => Stop::Exec,
            // The only other events that are traced are a clone and a fork.
            WaitStatus::PtraceEvent(..) => {
                let child = required(ptrace::getevent(self.0), "PTRACE_GETEVENTMSG");
                Stop::Spawned(Self(Pid::from_raw(child as i32)))
            }
            WaitStatus::PtraceSyscall(_) => Stop::Boundary,
            WaitStatus::Stopped(_, signal) => Stop::Signal(signal),
            _ => Stop::Gone,
        }
    }

    /// Runs the thread to its next stop. It takes `signal`, if it has stopped for one.
    pub(super) fn resume(self, signal: Option<Signal>) -> Stop {
        required(ptrace::cont(self.0, signal), "PTRACE_CONT");
        self.wait()
    }

    /// Runs the thread to its next stop that is not for a signal. The real kernel's signals mean nothing to the program.
    pub(super) fn resume_past_signals(self) -> Stop {
        loop {
            let stop = self.resume(None);
            if !matches!(stop, Stop::Signal(_)) {
                return stop;
            }
        }
    }

    /// Runs the thread to the next start or end of a call.
    pub(super) fn advance(self) {
        loop {
            required(ptrace::syscall(self.0, None), "PTRACE_SYSCALL");
            match self.wait() {
                Stop::Boundary => return,
                Stop::Gone => lost_control("it has ended"),
                _ => {}
            }
        }
    }

    /// Runs the thread for one instruction, and returns its stop with its registers there. The error is its end.
    pub(super) fn step(self) -> Result<(Stop, Registers), Stop> {
        const TRAP_FLAG: u64 = 0x100;

        required(ptrace::step(self.0, None), "PTRACE_SINGLESTEP");
        let stop = self.wait();
        if stop == Stop::Gone {
            return Err(stop);
        }

        // From a step over `popfq` on, Linux takes its own trap flag for the program's, and would leave it set.
        let mut registers = self.registers();
        if registers.eflags & TRAP_FLAG != 0 {
            registers.eflags &= !TRAP_FLAG;
            self.set_registers(registers);
        }
        Ok((stop, registers))
    }

    /// Waits until a thread that has been killed is gone.
    pub(super) fn reap(self) {
        while self.wait() != Stop::Gone {}
    }

    /// Like [`reap`](Self::reap), for the last thread of a process. Returns the CPU time of that, with its teardown.
    pub(super) fn reap_process(self) -> Duration {
        let _ = waitid(
            Id::Pid(self.0),
            WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT | WaitPidFlag::__WALL,
        );
        let time = self.process_cpu_time();
        self.reap();
        time
    }

    /// Returns the CPU time of the process that this thread leads.
    pub(super) fn process_cpu_time(self) -> Duration {
        clock_getcpuclockid(self.0).and_then(clock_gettime).map(Duration::from).unwrap_or_default()
    }

    pub(super) fn registers(self) -> Registers {
        required(ptrace::getregs(self.0), "PTRACE_GETREGS")
    }

    /// Returns the contents of the x87 and SSE registers.
    pub(super) fn vector_registers(self) -> Vec<u8> {
        let state = required(ptrace::getregset::<NT_PRFPREG>(self.0), "PTRACE_GETREGSET");
        let parts = state.st_space.iter().chain(&state.xmm_space);
        parts.flat_map(|part| part.to_le_bytes()).collect()
    }

    /// Returns those registers with their status, as FXSAVE stores them.
    pub(super) fn float_state(self) -> Vec<u8> {
        let state = required(ptrace::getregset::<NT_PRFPREG>(self.0), "PTRACE_GETREGSET");
        let mut bytes = [
            [state.cwd, state.swd, state.ftw, state.fop].as_bytes(),
            [state.rip, state.rdp].as_bytes(),
            [state.mxcsr, state.mxcr_mask].as_bytes(),
            state.st_space.as_bytes(),
            state.xmm_space.as_bytes(),
        ]
        .concat();

        bytes.resize(size_of_val(&state), 0);
        bytes
    }

    pub(super) fn set_registers(self, registers: Registers) {
        required(ptrace::setregs(self.0, registers), "PTRACE_SETREGS");
    }

    /// Returns the `si_code` of the signal for which the thread has stopped.
    pub(super) fn signal_code(self) -> i32 {
        required(ptrace::getsiginfo(self.0), "PTRACE_GETSIGINFO").si_code
    }

    /// Points the thread at the stub, for a real call. The caller must restore its registers afterwards.
    pub(super) fn prepare_call(self, base: &Registers, number: Sysno, values: &[u64]) {
        self.set_registers(calling(base, STUB, number, values));
    }

    /// Returns the result of the call of the stub, which has reached its second instruction.
    pub(super) fn stub_result(self, stop: Stop) -> Result<i64, Errno> {
        if stop != Stop::Call {
            lost_control(format_args!("a call has ended with {stop:?}"));
        }
        result_of(self.registers().rbx)
    }

    /// Makes a real call, which must not block. The caller must restore the thread's registers afterwards.
    pub(super) fn call(
        self,
        base: &Registers,
        number: Sysno,
        values: &[u64],
    ) -> Result<i64, Errno> {
        self.prepare_call(base, number, values);
        self.stub_result(self.resume_past_signals())
    }

    /// Like [`call`](Self::call), without the stub. The thread must be stopped outside a call.
    pub(super) fn call_in_place(
        self,
        base: &Registers,
        number: Sysno,
        values: &[u64],
    ) -> Result<i64, Errno> {
        // The thread's next instruction becomes a `syscall` for the moment.
        let address = base.rip as AddressType;
        let original = required(ptrace::read(self.0, address), "PTRACE_PEEKDATA");
        let patched = original & !0xffff | i64::from(u16::from_le_bytes(SYSCALL));
        required(ptrace::write(self.0, address, patched), "PTRACE_POKEDATA");

        // The thread stops once at the start of the call, and once at its end.
        self.set_registers(calling(base, base.rip, number, values));
        self.advance();
        self.advance();

        required(ptrace::write(self.0, address, original), "PTRACE_POKEDATA");
        result_of(self.registers().rax)
    }

    /// Maps our region into a process, with the stub.
    pub(super) fn map_region(self, base: &Registers) -> Result<(), Errno> {
        let access = libc::PROT_READ | libc::PROT_WRITE | libc::PROT_EXEC;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_FIXED_NOREPLACE;
        self.call_in_place(
            base,
            Sysno::mmap,
            &[REGION, REGION_BYTES, access as u64, flags as u64, u64::MAX, 0],
        )?;
        self.write(STUB, &STUB_CODE)
    }

    /// Sends the thread a signal, and runs it until it is about to take that.
    pub(super) fn raise(self, base: &Registers, signal: Signal) {
        self.prepare_call(base, Sysno::tkill, &[self.0.as_raw() as u64, signal as u64]);
        loop {
            match self.resume(None) {
                Stop::Signal(taken) if taken == signal => return,
                Stop::Signal(_) => {}
                stop => lost_control(format_args!("a signal has ended with {stop:?}")),
            }
        }
    }

    /// Changes the number of the signal for which the thread has stopped, and keeps its details.
    pub(super) fn replace_signal(self, signal: Signal) {
        let mut info = required(ptrace::getsiginfo(self.0), "PTRACE_GETSIGINFO");
        info.si_signo = signal as c_int;
        required(ptrace::setsiginfo(self.0, &info), "PTRACE_SETSIGINFO");
    }

    pub(super) fn read_into(self, address: u64, bytes: &mut [u8]) -> Result<(), Errno> {
        if bytes.is_empty() {
            return Ok(());
        }

        let remote = [RemoteIoVec { base: address as usize, len: bytes.len() }];
        let count = process_vm_readv(self.0, &mut [IoSliceMut::new(bytes)], &remote)?;
        if count == bytes.len() { Ok(()) } else { Err(Errno::EFAULT) }
    }

    pub(super) fn read(self, address: u64, length: usize) -> Result<Vec<u8>, Errno> {
        let mut bytes = vec![0; length];
        self.read_into(address, &mut bytes)?;
        Ok(bytes)
    }

    pub(super) fn read_value<T: FromBytes + IntoBytes>(self, address: u64) -> Result<T, Errno> {
        let mut value = T::new_zeroed();
        self.read_into(address, value.as_mut_bytes())?;
        Ok(value)
    }

    pub(super) fn write(self, address: u64, bytes: &[u8]) -> Result<(), Errno> {
        let remote = [RemoteIoVec { base: address as usize, len: bytes.len() }];
        let count = process_vm_writev(self.0, &[IoSlice::new(bytes)], &remote)?;
        if count == bytes.len() { Ok(()) } else { Err(Errno::EFAULT) }
    }

    pub(super) fn proc_file(self, name: &str) -> io::Result<String> {
        let bytes = std::fs::read(format!("/proc/{}/{name}", self.0))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}
