//! The sites of system calls.
//!
//! A call is a site if others can see its effect, or it theirs: it uses one of the node's own files, or a socket. So the hundreds of
//! calls with which a runtime loads its libraries are none. All callers share the instruction of a call, in the C library. A site
//! distinguishes them by the thread's previous site, and by the distance between the two on its stack.

use syscalls::Sysno;
use xxhash_rust::xxh3::xxh3_64;
use zerocopy::IntoBytes as _;

use crate::{
    abi::{Call, Fd},
    kernel::{socket::state::Socket, state::Kernel},
    races::{stalls::passes::SiteCall, state::Races},
    stacks::threads::Stacks,
    supervision::stall::Place,
};

/// A larger distance is likely to be that between the stacks of two goroutines, which differs each time.
const MAX_STACK_DISTANCE: u64 = 1_024;

impl Races {
    /// Notes the site of the call that the current thread has just ended, if it has one.
    pub(crate) fn note_call_site(&mut self, kernel: &mut Kernel, call: &Call, result: i64) {
        if !self.sites.watches_calls || kernel.threads.has_current_ended() {
            return;
        }

        let places = self.tasks.places(kernel.threads.thread_id());
        let own = SiteCall {
            number: call.number,
            stack: call.stack,
            calls: kernel.threads.thread().calls,
        };
        let follows_site = places.last_site.is_some_and(|last| last.calls + 1 == own.calls);
        if !is_site(kernel, call, result, follows_site) {
            return;
        }

        let last = places.last_site.replace(own).unwrap_or_default();
        let is_near = own.stack.abs_diff(last.stack) <= MAX_STACK_DISTANCE;
        let distance = if is_near { own.stack.wrapping_sub(last.stack) } else { u64::MAX };
        places.ended_site = Some(xxh3_64([own.number, last.number, distance].as_bytes()) as u32);
    }

    /// Reports the site of the call that the current thread has ended. Returns whether it stalls there.
    pub(super) fn stall_at_call_site(&mut self, kernel: &mut Kernel, stacks: &Stacks) -> bool {
        let places = self.tasks.places(kernel.threads.thread_id());
        let Some(site) = places.ended_site.take() else { return false };
        kernel.recorder.pass_call_site(site);

        let Some(length) = self.sites.pass_call(site) else { return false };
        let number = places.last_site.unwrap_or_default().number;
        let name = Call { number, ..Call::default() }.name();
        self.stall_at_site(kernel, stacks, Place::Call(name), length);
        true
    }
}

/// Returns whether a call is a site. `follows_site` is whether its thread's previous one is.
fn is_site(kernel: &mut Kernel, call: &Call, result: i64, follows_site: bool) -> bool {
    use Sysno::*;

    let descriptor = Fd(call.arguments[0] as i32);
    match Sysno::new(call.number as usize) {
        // A lock that is refused is a step of its protocol, too.
        Some(flock | fcntl) => is_own_file(kernel, descriptor),
        _ if result < 0 => false,
        Some(open | openat | creat) => is_own_file(kernel, Fd(result as i32)),
        Some(
            read | readv | pread64 | preadv | write | writev | pwrite64 | pwritev | fsync
            | fdatasync | ftruncate | fallocate | sendto | sendmsg | recvfrom | recvmsg,
        ) => is_own_file(kernel, descriptor) || is_socket(kernel, descriptor),
        // Only the node's own files can change, and the supervisor ends only the calls on shared mappings.
        Some(
            unlink | unlinkat | rename | renameat | renameat2 | link | linkat | symlink | symlinkat
            | mkdir | mkdirat | rmdir | munmap | msync,
        ) => true,
        // Its descriptor is gone, and most likely was that of the previous call.
        Some(close) => follows_site,
        _ => false,
    }
}

fn is_own_file(kernel: &mut Kernel, descriptor: Fd) -> bool {
    kernel.description(descriptor).is_ok_and(|description| description.file().own_file().is_some())
}

fn is_socket(kernel: &mut Kernel, descriptor: Fd) -> bool {
    kernel
        .description(descriptor)
        .is_ok_and(|description| description.downcast::<Socket>().is_some())
}
