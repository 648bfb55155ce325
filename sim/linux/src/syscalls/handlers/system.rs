//! The calls that describe the machine and its limits. Their answers are the same on every host.

use libc::{
    CLOCK_BOOTTIME, GRND_INSECURE, GRND_NONBLOCK, GRND_RANDOM, RLIMIT_AS, RLIMIT_CPU, RLIMIT_DATA,
    RLIMIT_MEMLOCK, RLIMIT_SIGPENDING, RLIMIT_STACK,
};
use nix::errno::Errno;
use zerocopy::FromZeros as _;

use crate::{
    abi::{Id, Rlimit, SECOND_NS, STACK_BYTES, Sysinfo, UserPtr, Utsname, padded},
    kernel::{
        routines::call::{Outcome, value},
        state::Kernel,
        threads::limits::{RESOURCES, default_limit},
    },
};

/// The most random bytes that one call returns.
const MAX_RANDOM_BYTES: usize = 1 << 20;

/// The limits that only read back. The others are enforced, or concern what neither Linux nor a program can exceed here.
const UNENFORCED_LIMITS: [u32; 6] =
    [RLIMIT_AS, RLIMIT_CPU, RLIMIT_DATA, RLIMIT_MEMLOCK, RLIMIT_SIGPENDING, RLIMIT_STACK];

pub(crate) fn getrandom(
    kernel: &mut Kernel,
    buffer: UserPtr,
    length: usize,
    flags: u32,
) -> Outcome {
    if flags & !(GRND_NONBLOCK | GRND_RANDOM | GRND_INSECURE) != 0 {
        return Err(Errno::EINVAL);
    }

    let bytes = kernel.entropy.bytes(length.min(MAX_RANDOM_BYTES));
    kernel.store_array(buffer, &bytes).and(value(bytes.len()))
}

pub(crate) fn sysinfo(kernel: &mut Kernel, result: UserPtr<Sysinfo>) -> Outcome {
    let info = Sysinfo {
        uptime_seconds: kernel.clock.read(CLOCK_BOOTTIME) / SECOND_NS,
        memory: kernel.memory_bytes,
        free_memory: kernel.memory_bytes / 2,
        processes: kernel.threads.processes().count() as u16,
        unit_bytes: 1,
        ..Sysinfo::new_zeroed()
    };
    kernel.store(result, &info)
}

pub(crate) fn uname(kernel: &mut Kernel, result: UserPtr<Utsname>) -> Outcome {
    let names = Utsname {
        system: padded(b"Linux"),
        node: padded(kernel.network.hosts().own_name().as_bytes()),
        release: padded(b"6.1.0"),
        version: padded(b"#1"),
        machine: padded(b"x86_64"),
        domain: padded(b""),
    };
    kernel.store(result, &names)
}

pub(crate) fn getrlimit(kernel: &mut Kernel, resource: u32, result: UserPtr<Rlimit>) -> Outcome {
    let limit = kernel.threads.process().limits.get(resource)?;
    kernel.store(result, &limit)
}

pub(crate) fn setrlimit(kernel: &mut Kernel, resource: u32, new: UserPtr<Rlimit>) -> Outcome {
    prlimit64(kernel, 0, resource, new, UserPtr::NULL)
}

pub(crate) fn prlimit64(
    kernel: &mut Kernel,
    process: Id,
    resource: u32,
    new: UserPtr<Rlimit>,
    old: UserPtr<Rlimit>,
) -> Outcome {
    let new = kernel.load_optional(new)?;
    if process != 0 && process != kernel.threads.process_id() {
        kernel.check_adjustment(process)?;
    }

    // The id of any thread stands for its process. Not even root may reach an init that is not part of the program.
    let id = kernel.threads.find_thread(process).map_or(process, |thread| thread.process());
    let (_, process) = kernel.threads.named_process(id).map_err(|_| Errno::EPERM)?;
    let before = process.limits.get(resource)?;

    if let Some(mut new) = new {
        // The C library and runtimes derive the bounds of the stack from this limit, so it must not exceed the real one.
        let exceeds_stack = resource == RLIMIT_STACK && new.soft > STACK_BYTES;
        if exceeds_stack {
            new.soft = STACK_BYTES;
        }
        process.limits.set(resource, new)?;

        let is_lowered = new.soft < default_limit(resource);
        if exceeds_stack || is_lowered && UNENFORCED_LIMITS.contains(&resource) {
            let (name, _) = RESOURCES[resource as usize];
            kernel.recorder.report(format!("sets its limit on {name}, which has no effect"));
        }
    }
    kernel.store_optional(old, &before)
}
