//! The descriptions of calls. They only read, so a traced run is the same as any other.

use zerocopy::IntoBytes as _;

use super::user_memory::read_c_string;
use crate::{
    abi::{Fd, Id, PathPtr},
    kernel::{
        state::Kernel,
        threads::{process::Process, table::Threads, thread::Thread},
    },
    trace::{Caller, Signature, TracedCall},
};

struct TracedThread<'a> {
    thread: &'a Thread,
    process: &'a Process,
}

impl<'a> TracedThread<'a> {
    fn find(threads: &'a Threads, id: Id) -> Option<Self> {
        let thread = threads.find_thread(id)?;
        Some(Self { thread, process: threads.find_process(thread.process())? })
    }
}

impl Caller for TracedThread<'_> {
    fn path_of(&self, fd: Fd) -> Option<String> {
        self.process.descriptors.get(fd).ok()?.description.path().ok()?
    }

    fn c_string_at(&self, address: u64) -> Option<Vec<u8>> {
        read_c_string(&self.thread.tracee, PathPtr::new(address)).ok()
    }

    fn pointer_at(&self, address: u64) -> Option<u64> {
        let mut pointer = 0_u64;
        self.thread.tracee.read(address, pointer.as_mut_bytes()).ok()?;
        Some(pointer)
    }
}

impl Kernel {
    /// Handles a call. The story ascribes its file operations to the current process, if the node has others.
    pub(crate) fn as_current_process<T>(&mut self, handle: impl FnOnce(&mut Self) -> T) -> T {
        let running = || self.threads.processes().filter(|process| process.is_running());
        if !self.recorder.traces() || running().nth(1).is_none() {
            return handle(self);
        }

        let id = self.threads.process_id();
        let name = self.threads.attributes_of(id).map_or("", |attributes| &attributes.name);
        self.namespace.data().set_process(Some((name, id)));
        let outcome = handle(self);
        self.namespace.data().set_process(None);
        outcome
    }

    /// Begins the description of the current call, unless an earlier attempt has.
    pub(crate) fn trace_attempt(&mut self, signature: &Signature) {
        if !self.recorder.traces() {
            return;
        }

        let (thread, process) = self.threads.thread_and_process();
        if thread.traced_call.is_none() {
            let call = TracedCall::begin(
                thread.tracee.call(),
                *signature,
                &TracedThread { thread, process },
            );
            thread.traced_call = Some(Box::new(call));
        }
    }

    /// Adds a thread's call to the trace, once it has joined the hash.
    pub(super) fn trace_result(&mut self, id: Id, result: Option<i64>) {
        if self.recorder.traces()
            && let Some(traced) = TracedThread::find(&self.threads, id)
            && let Some(call) = &traced.thread.traced_call
        {
            self.recorder.trace_call(id, &call.line(result, &traced));
        }
    }
}
