//! A fork of a process, from which copies are made.
//!
//! It is not traced, so that any of our threads can attach to it. It waits in a read of a pipe that only this process can
//! write, and so exits when that does, even after a kill.

use std::{
    io::{PipeReader, PipeWriter},
    os::fd::AsRawFd as _,
    sync::{LazyLock, Mutex, PoisonError},
};

use libc::{CLONE_PARENT, O_RDONLY, SIGCHLD, c_int};
use nix::{
    errno::Errno,
    sched::{sched_getaffinity, sched_setaffinity},
    sys::{
        ptrace,
        signal::{Signal, kill},
    },
    unistd::Pid,
};
use syscalls::Sysno;

use crate::{
    abi::c_string,
    platform::{
        launch::trace_options,
        ptrace::{RealThread, Registers, SCRATCH, STUB, STUB_CODE, Stop},
    },
};

/// `mov eax, SYS_exit_group; jmp STUB`. It follows the stub, whose end only a thread without a tracer passes.
const EXIT_CODE: [u8; 7] = [0xb8, Sysno::exit_group as u8, 0, 0, 0, 0xeb, 0xed];

const FORK: c_int = CLONE_PARENT | SIGCHLD;

static LIFELINE: LazyLock<Option<(PipeReader, PipeWriter)>> =
    LazyLock::new(|| std::io::pipe().ok());

/// Makes a thread call `clone`, and returns the stopped child.
pub(super) fn clone(
    parent: RealThread,
    base: &Registers,
    flags: c_int,
) -> Result<RealThread, Errno> {
    parent.prepare_call(base, Sysno::clone, &[flags as u64]);
    let Stop::Spawned(child) = parent.resume_past_signals() else { return Err(Errno::EAGAIN) };
    child.wait();
    parent.resume_past_signals();
    Ok(child)
}

/// Opens a path in a process, and returns the descriptor.
pub(super) fn open(
    thread: RealThread,
    base: &Registers,
    path: &str,
    access: c_int,
) -> Result<u64, Errno> {
    thread.write(SCRATCH, &c_string(path))?;
    thread.call(base, Sysno::open, &[SCRATCH, access as u64]).map(i64::cast_unsigned)
}

pub(super) struct Template {
    process: RealThread,
    base: Registers,
    /// Its descriptor of the pipe, which a copy must close.
    pub(super) lifeline: u64,
    /// It can have only one tracer.
    attachment: Mutex<()>,
}

impl Template {
    /// Forks the process of a thread. The caller must restore that thread's registers.
    pub(super) fn of(thread: RealThread, base: Registers) -> Result<Self, Errno> {
        let (pipe, _) = LIFELINE.as_ref().ok_or(Errno::EMFILE)?;
        let path = format!("/proc/{}/fd/{}", std::process::id(), pipe.as_raw_fd());

        let process = clone(thread, &base, FORK)?;
        let mut template = Self { process, base, lifeline: 0, attachment: Mutex::default() };
        process.write(STUB + STUB_CODE.len() as u64, &EXIT_CODE)?;
        template.lifeline = open(process, &base, &path, O_RDONLY)?;
        template.park()?;
        Ok(template)
    }

    fn park(&self) -> Result<(), Errno> {
        self.process.prepare_call(&self.base, Sysno::read, &[self.lifeline, SCRATCH, 1]);
        ptrace::detach(self.process.0, None)
    }

    /// Returns a stopped copy, which this thread traces, on this thread's core.
    pub(super) fn copy(&self) -> Result<RealThread, Errno> {
        let _attached = self.attachment.lock().unwrap_or_else(PoisonError::into_inner);
        let _ = sched_getaffinity(Pid::from_raw(0))
            .and_then(|cores| sched_setaffinity(self.process.0, &cores));

        // A plain attach sends SIGSTOP, which would leave the template behind if we were killed at that moment.
        ptrace::seize(self.process.0, trace_options())?;
        ptrace::interrupt(self.process.0)?;
        self.process.wait();

        let copy = clone(self.process, &self.base, FORK);
        self.park().and(copy)
    }
}

impl Drop for Template {
    fn drop(&mut self) {
        let _ = kill(self.process.0, Signal::SIGKILL);
        self.process.reap();
    }
}
