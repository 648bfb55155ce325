//! The only layer that touches a real process or a file of the host.
//!
//! [`Tracee`] is the interface to a real thread. Its requests and answers are plain values that are the same in every
//! run of a seed: real ids, real signals and the ticks that find a spin stay beneath it. So the [`cache`] can answer
//! them. [`FileMemory`], [`SharedMemory`] and [`HostFiles`] are the other real resources of a program.

mod affinity;
mod analyses;
mod backtrace;
mod breakpoints;
mod bytecodes;
mod cache;
mod code_map;
mod core_file;
mod cpuid;
mod emulation;
mod file_memory;
mod goroutines;
mod host_files;
mod host_limits;
mod instruction_traps;
mod instructions;
mod launch;
mod leak_patches;
mod live_memory;
mod live_thread;
mod loaded_program;
mod lookahead;
mod loop_heads;
mod memory_usage;
mod memory_watch;
pub(super) mod playback;
mod processes;
mod program_copy;
mod protection;
mod ptrace;
mod python_stack;
mod python_tracer;
pub(super) mod recording;
mod seccomp;
mod shared_memory;
mod signal_frame;
mod spin;
mod tracee;
mod trap;
mod vdso;
mod watchpoints;

pub(crate) use self::{
    affinity::{Binding, unbound},
    backtrace::ProcessFiles,
    breakpoints::{DebugRegisters, INT3, Patch},
    cache::Session,
    code_map::Module,
    core_file::{CoreProcess, CoreThread, FatalSignal},
    cpuid::feature_names,
    file_memory::FileMemory,
    host_files::{HostFiles, HostHandle, HostStatus, MODIFIED_SECONDS, read_source_file},
    host_limits::raise_descriptor_limit,
    instructions::Destination,
    launch::{LOADER_DESCRIPTOR, REAL_DESCRIPTOR},
    loaded_program::{LoadedProgram, StartIds},
    lookahead::{Foreseen, Region},
    loop_heads::{Finding, Inquiry},
    memory_watch::MemoryLimit,
    program_copy::keep_copy,
    protection::trap_write_access,
    python_tracer::Attachment,
    seccomp::{Exemption, Filter},
    shared_memory::SharedMemory,
    signal_frame::{Cause, Delivery},
    tracee::{MappingSource, StackPoint, Tracee, Turn},
    trap::{Resumption, Trap},
    watchpoints::{Hit, Watchlist},
};
