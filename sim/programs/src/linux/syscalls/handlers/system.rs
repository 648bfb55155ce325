//! The calls that describe the machine and its limits. Their answers are the same on every host.

use libc::{
    RLIM_INFINITY, RLIMIT_CORE, RLIMIT_DATA, RLIMIT_NOFILE, RLIMIT_NPROC, RLIMIT_STACK, c_int,
};
use zerocopy::FromZeros as _;

use crate::linux::{
    abi::{
        CORES, Id, MAX_DATA_BYTES, MAX_DESCRIPTORS, MAX_THREADS, MEMORY_BYTES, Rlimit, STACK_BYTES,
        Sysinfo, UserPtr, Utsname, padded,
    },
    kernel::{
        operations::call::{Outcome, value},
        state::Kernel,
    },
};

/// The most random bytes that one call returns.
const MAX_RANDOM_BYTES: usize = 1 << 20;
/// The result of `getpriority` for the default niceness.
const DEFAULT_PRIORITY: i64 = 20;

pub(crate) fn getrandom(kernel: &mut Kernel, buffer: UserPtr, length: usize) -> Outcome {
    let bytes = kernel.entropy.bytes(length.min(MAX_RANDOM_BYTES));
    kernel.store_array(buffer, &bytes).and(value(bytes.len()))
}

pub(crate) fn sched_getaffinity(
    kernel: &mut Kernel,
    _thread: Id,
    _capacity: usize,
    cores: UserPtr<u64>,
) -> Outcome {
    kernel.store(cores, &((1 << CORES) - 1)).and(value(size_of::<u64>()))
}

pub(crate) fn sched_getparam(
    kernel: &mut Kernel,
    _thread: Id,
    priority: UserPtr<c_int>,
) -> Outcome {
    kernel.store(priority, &0)
}

pub(crate) fn getpriority(_: &mut Kernel) -> Outcome {
    value(DEFAULT_PRIORITY)
}

pub(crate) fn getcpu(kernel: &mut Kernel, core: UserPtr<u32>, numa_node: UserPtr<u32>) -> Outcome {
    kernel.store(core, &0)?;
    kernel.store(numa_node, &0)
}

pub(crate) fn sysinfo(kernel: &mut Kernel, result: UserPtr<Sysinfo>) -> Outcome {
    let info = Sysinfo {
        uptime_seconds: 1,
        memory: MEMORY_BYTES,
        free_memory: MEMORY_BYTES / 2,
        processes: 1,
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
    let limit = match resource {
        RLIMIT_STACK => STACK_BYTES,
        RLIMIT_DATA => MAX_DATA_BYTES,
        RLIMIT_NOFILE => MAX_DESCRIPTORS as u64,
        RLIMIT_NPROC => MAX_THREADS as u64,
        RLIMIT_CORE => 0,
        _ => RLIM_INFINITY,
    };
    kernel.store(result, &Rlimit { soft: limit, hard: limit })
}

pub(crate) fn prlimit64(
    kernel: &mut Kernel,
    _process: Id,
    resource: u32,
    _new: UserPtr<Rlimit>,
    old: UserPtr<Rlimit>,
) -> Outcome {
    getrlimit(kernel, resource, old)
}
