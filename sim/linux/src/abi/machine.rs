//! The machine that every program sees, whatever the host is.

use libc::c_int;

/// The id of a thread or a process, as the program sees it.
pub(crate) type Id = u32;

/// The user and the group of every program. Some servers refuse to run as root.
pub(crate) const USER_ID: u32 = 1_000;
/// The size that the disk claims to have. Some servers stop writing below tens of gigabytes.
pub(crate) const DISK_BYTES: u64 = 256 << 30;
pub(crate) const PAGE_BYTES: u64 = 4_096;

/// The size of the main thread's stack, which also decides where mappings begin.
pub(crate) const STACK_BYTES: u64 = 8 << 20;
/// The size from which Linux refuses to promise one piece of memory, on a machine of any common size.
pub(crate) const MAX_COMMITTED_BYTES: u64 = 1 << 40;

/// The maximum numbers of a node's processes and threads, and of a process's descriptors.
pub(crate) const MAX_PROCESSES: usize = 64;
pub(crate) const MAX_THREADS: usize = 512;
pub(crate) const MAX_DESCRIPTORS: c_int = 16_384;

/// The maximum number of real-time signals that wait for a thread or a process, and of the POSIX timers of a process.
pub(crate) const MAX_PENDING_SIGNALS: usize = 1_024;
