//! The start of a node's first process.
//!
//! The supervisor starts a shell that waits for input, attaches to it, and makes it install the filter and execute the
//! program. That needs no launcher, and no code between `fork` and `exec`.

use std::{
    os::unix::process::CommandExt as _,
    process::{Command, Stdio},
};

use harness::{Violation, guest::CONFIGURATION};
use libc::{
    ADDR_NO_RANDOMIZE, PR_SET_THP_DISABLE, PR_SET_TSC, PR_TSC_SIGSEGV, RLIMIT_CORE, RLIMIT_STACK,
    SIG_SETMASK,
};
use nix::{
    errno::Errno,
    sys::ptrace::{
        Options, {self},
    },
    unistd::Pid,
};
use syscalls::Sysno;
use zerocopy::IntoBytes as _;

use super::{
    emulation::emulation_advice,
    ptrace::{RealThread, Registers, SCRATCH},
    seccomp::Filter,
    spin::start_ticks,
};
use crate::abi::{Rlimit, STACK_BYTES, SignalSet};

/// The real descriptor of the file that a process maps. The lower ones are not used.
pub(crate) const REAL_DESCRIPTOR: u64 = 3;
/// The real descriptor from which the kernel takes the dynamic loader of a container's program.
pub(crate) const LOADER_DESCRIPTOR: u64 = 4;

/// The remedies for a refusal. No capability is among them, because the supervisor traces only its own children.
const LIFT_PROFILE: &str = "In a container, add `--security-opt seccomp=unconfined`";
const ALLOW_TRACING: &str = "In a container, add `--security-opt seccomp=unconfined`. Also set the sysctl \
    kernel.yama.ptrace_scope to at most 1, and run the test outside a debugger or strace";

fn forbidden(what: &str, error: Errno, remedy: &str) -> Violation {
    let advice = emulation_advice().unwrap_or_else(|| remedy.into());
    let message = format!(
        "this machine does not allow {what} ({error}), which running a program needs. {advice}"
    );
    Violation::new(CONFIGURATION, message)
}

/// Starts a shell, and stops it under ptrace. It never runs its own code again.
pub(super) fn attach_to_shell() -> Result<RealThread, Violation> {
    let mut command = Command::new("/bin/sh");
    command.env_clear().current_dir("/").process_group(0);
    let shell = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let mut shell = shell.map_err(|error| {
        Violation::new(
            CONFIGURATION,
            format!("failed to start /bin/sh, from which a program is launched: {error}"),
        )
    })?;

    // The shell cannot exit meanwhile, because its input stays open.
    let thread = RealThread(Pid::from_raw(shell.id() as i32));
    if let Err(error) = ptrace::attach(thread.0) {
        let _ = shell.kill().and_then(|()| shell.wait());
        return Err(forbidden("ptrace", error, ALLOW_TRACING));
    }

    thread.wait();
    Ok(thread)
}

/// New threads and processes are traced from their start, and the kernel kills them all if the supervisor ends.
pub(super) fn trace_options() -> Options {
    let events = Options::PTRACE_O_TRACESECCOMP
        | Options::PTRACE_O_TRACECLONE
        | Options::PTRACE_O_TRACEFORK
        | Options::PTRACE_O_TRACEEXEC;
    events | Options::PTRACE_O_TRACESYSGOOD | Options::PTRACE_O_EXITKILL
}

/// Installs the filter, and removes all that the process has inherited.
pub(super) fn confine(
    thread: RealThread,
    base: &Registers,
    filter: &Filter,
) -> Result<(), Violation> {
    ptrace::setoptions(thread.0, trace_options())
        .map_err(|error| forbidden("ptrace", error, ALLOW_TRACING))?;

    thread
        .map_region(base)
        .map_err(|error| forbidden("access to the memory of a child", error, ALLOW_TRACING))?;
    filter
        .install(thread, base)
        .map_err(|error| forbidden("a seccomp filter", error, LIFT_PROFILE))?;

    let fixed_addresses = thread.call(base, Sysno::personality, &[ADDR_NO_RANDOMIZE as u64]);
    fixed_addresses.map_err(|error| {
        forbidden("a process without address randomization", error, LIFT_PROFILE)
    })?;

    reset_process(thread, base).map_err(|error| {
        let advice = emulation_advice().unwrap_or_else(|| {
            format!("`ulimit -H` must allow {} MiB of stack", STACK_BYTES >> 20)
        });
        let message =
            format!("failed to set the limits of a simulated process ({error}). {advice}");
        Violation::new(CONFIGURATION, message)
    })
}

/// Gives the process the same limits, signals and descriptors on every host.
fn reset_process(thread: RealThread, base: &Registers) -> Result<(), Errno> {
    for (resource, limit) in [(RLIMIT_STACK, STACK_BYTES), (RLIMIT_CORE, 0)] {
        thread.write(SCRATCH, Rlimit { soft: limit, hard: limit }.as_bytes())?;
        thread.call(base, Sysno::setrlimit, &[resource.into(), SCRATCH])?;
    }

    // With huge pages, one touched byte would count as 2 MiB on some hosts. Those that refuse this have none.
    let _ = thread.call(base, Sysno::prctl, &[PR_SET_THP_DISABLE as u64, 1]);

    // A signal that is blocked stays so across `exec`.
    thread.write(SCRATCH, SignalSet::default().as_bytes())?;
    thread.call(base, Sysno::rt_sigprocmask, &[SIG_SETMASK as u64, SCRATCH, 0, 8])?;

    thread.call(base, Sysno::close_range, &[REAL_DESCRIPTOR, u32::MAX.into(), 0])?;

    // RDTSC faults from here on, so that it can be emulated.
    thread.call(base, Sysno::prctl, &[PR_SET_TSC as u64, PR_TSC_SIGSEGV as u64])?;
    start_ticks(thread, base)
}
