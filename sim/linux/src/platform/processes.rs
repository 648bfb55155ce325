//! The real resources of one start of a node.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use litemap::LiteMap;

use super::{live_thread::LiveThread, ptrace::RealThread, shared_memory::Memories};
use crate::code::{PythonExports, Symbols};

/// The number of a thread or a memory, in the order of their creation.
pub(super) type Handle = u32;

#[derive(Default)]
pub(super) struct Processes {
    pub(super) threads: BTreeMap<Handle, LiveThread>,
    pub(super) memories: Memories,
    /// The leaders of the processes that use the address space of another, as after a vfork.
    pub(super) borrowers: BTreeSet<RealThread>,
    /// The symbols that reports have needed, by the paths of their modules and the starts of their mappings.
    pub(super) symbols: RefCell<LiteMap<(String, u64), Rc<Symbols>>>,
    /// Whether the files that reports have met are CPython, by their paths and their names. A process's own has one path for all.
    pub(super) python_exports: RefCell<LiteMap<(String, String), Option<PythonExports>>>,
    /// The CPU time of the processes that have ended.
    past_cpu_time: Duration,
}

impl Processes {
    pub(super) fn thread(&mut self, handle: Handle) -> &mut LiveThread {
        self.threads.get_mut(&handle).expect("the thread has not ended")
    }

    pub(super) fn leaders(&self) -> BTreeSet<RealThread> {
        self.threads.values().map(|thread| thread.leader).collect()
    }

    pub(super) fn kill(&mut self, leader: RealThread) {
        self.borrowers.remove(&leader);
        let threads = self.threads.extract_if(.., |_, thread| thread.leader == leader);
        self.past_cpu_time +=
            LiveThread::kill_process(&Vec::from_iter(threads.map(|(_, thread)| thread)));
    }

    pub(super) fn kill_all(&mut self) {
        for leader in self.leaders() {
            self.kill(leader);
        }
    }

    pub(super) fn cpu_time(&self) -> Duration {
        self.past_cpu_time
            + self.leaders().into_iter().map(RealThread::process_cpu_time).sum::<Duration>()
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        self.kill_all();
    }
}
