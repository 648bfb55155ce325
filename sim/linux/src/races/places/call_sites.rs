//! The sites of system calls.
//!
//! A call is a site if others can see its effect, or it theirs: it uses one of the node's own files, or a socket. So the hundreds of
//! calls with which a runtime loads its libraries are none. All callers share the instruction of a call, in the C library. A site
//! distinguishes them by the thread's previous site, and by the distance between the two on its stack.

use libc::{S_IRWXG, S_IRWXO, mode_t};
use syscalls::Sysno;
use xxhash_rust::xxh3::xxh3_64;
use zerocopy::IntoBytes as _;

use crate::{
    abi::{Call, Fd},
    kernel::{fs::location::OwnPath, socket::state::Socket, state::Kernel},
    races::stalls::passes::SiteCall,
};

/// A larger distance is likely to be that between the stacks of two goroutines, which differs each time.
const MAX_STACK_DISTANCE: u64 = 1_024;
/// The default limit of a process's first stack. The stacks of its other threads are further away.
const FIRST_STACK_BYTES: u64 = 8 << 20;
/// All stacks of threads begin at one offset from a multiple of this, as do those of goroutines, even after they have moved.
const STACK_ALIGNMENT: u64 = 2_048;

impl Kernel {
    /// Notes the site of the call that the current thread has just ended, if it has one.
    pub(crate) fn note_call_site(&mut self, call: &Call, result: i64) {
        if !self.threads.stalls.sites.watches_calls
            || self.threads.has_current_ended()
            || !self.is_site(call, result)
        {
            return;
        }

        let position = &mut self.threads.thread().position;
        let own = SiteCall { number: call.number, stack: call.stack, calls: position.calls };
        let last = position.last_site.replace(own).unwrap_or_default();

        let is_near = own.stack.abs_diff(last.stack) <= MAX_STACK_DISTANCE;
        let distance = if is_near { own.stack.wrapping_sub(last.stack) } else { u64::MAX };
        position.ended_site = Some(xxh3_64([own.number, last.number, distance].as_bytes()) as u32);
    }

    /// Reports a name that the current call creates exclusively, if it is likely to be a temporary one.
    ///
    /// `mkstemp`, `mkdtemp` and their kin in other languages keep other users out. Rust's directories only have the prefix.
    pub(crate) fn note_exclusive_name(&mut self, own: &OwnPath, mode: mode_t) {
        if mode & (S_IRWXG | S_IRWXO) == 0 || own.name().starts_with(".tmp") {
            own.volume.expect_temporary_name(&own.path, self.stack_height());
        }
    }

    /// Returns a number that identifies the callers of the current call, without reading its stack.
    ///
    /// Different callers rarely have frames of the same total size (Mytkowicz and others, "Inferred Call Path Profiling", 2009).
    fn stack_height(&mut self) -> u64 {
        let pointer = self.threads.thread().tracee.call().stack;
        let initial = self.threads.process().memory.program().initial_stack;

        // The first stack begins below the arguments and the environment, whose size differs between nodes.
        match initial.checked_sub(pointer) {
            Some(height) if height < FIRST_STACK_BYTES => height,
            _ => pointer % STACK_ALIGNMENT,
        }
    }

    fn is_site(&mut self, call: &Call, result: i64) -> bool {
        use Sysno::*;

        let descriptor = Fd(call.arguments[0] as i32);
        match Sysno::new(call.number as usize) {
            // A lock that is refused is a step of its protocol, too.
            Some(flock | fcntl) => self.is_own_file(descriptor),
            _ if result < 0 => false,
            Some(open | openat | creat) => self.is_own_file(Fd(result as i32)),
            Some(
                read | readv | pread64 | preadv | write | writev | pwrite64 | pwritev | fsync
                | fdatasync | ftruncate | fallocate | sendto | sendmsg | recvfrom | recvmsg,
            ) => self.is_own_file(descriptor) || self.is_socket(descriptor),
            // Only the node's own files can change, and the supervisor ends only the calls on shared mappings.
            Some(
                unlink | unlinkat | rename | renameat | renameat2 | link | linkat | symlink
                | symlinkat | mkdir | mkdirat | rmdir | munmap | msync,
            ) => true,
            // Its descriptor is gone, and most likely was that of the previous call.
            Some(close) => {
                let position = &self.threads.thread().position;
                position.last_site.is_some_and(|last| last.calls + 1 == position.calls)
            }
            _ => false,
        }
    }

    fn is_own_file(&mut self, descriptor: Fd) -> bool {
        self.description(descriptor)
            .is_ok_and(|description| description.file().own_file().is_some())
    }

    fn is_socket(&mut self, descriptor: Fd) -> bool {
        self.description(descriptor)
            .is_ok_and(|description| description.downcast::<Socket>().is_some())
    }
}
