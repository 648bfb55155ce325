//! What the kernel announces to the layers above it, in the middle of a call or a signal.

use std::{ops::Range, rc::Rc};

use libc::c_int;
use litemap::LiteMap;

use super::file::description::Description;
use crate::{
    abi::{CloneFlags, Id},
    platform::FatalSignal,
};

/// One that names no thread or process concerns the current one.
pub(crate) enum Notice<'a> {
    /// It has created a thread or a process with this id.
    Cloned(Id, CloneFlags),
    /// The thread that it has created is set up, and has not run.
    ThreadIsReady(Id),
    /// A thread ends, alone or with its process.
    ThreadEnds(Id),
    /// A thread takes the id of its process, in order to execute a program.
    Renumbered { old: Id, new: Id },
    /// It has a new program, and new memory.
    Executed,
    /// A process is about to end. It still has its threads and its descriptors.
    ProcessEnds(Id),

    /// It is about to map more code.
    MapsCode,
    /// It is about to remove, move or replace the mappings of these addresses.
    Unmaps(Range<u64>),
    /// It may change or copy the code at these addresses from now on.
    MayChangeCode(Range<u64>),

    /// It attempts to wait on an epoll, which still has its events. The timeout is in nanoseconds.
    WaitsOnEpoll { epoll: &'a Rc<Description>, timeout: Option<u64> },
    /// It reads the wall clock, by a call.
    ReadsWallClock,
    /// It is about to run the handler of a signal.
    EntersHandler(c_int),
    /// A signal ends its process next.
    Dies(FatalSignal),
}

/// The state that a higher layer keeps for each thread. It begins as the default.
#[derive(Default)]
pub(crate) struct ByThread<T>(LiteMap<Id, T>);

impl<T: Default> ByThread<T> {
    /// Returns the state of a thread, unless that has never been changed.
    pub(crate) fn find(&self, thread: Id) -> Option<&T> {
        self.0.get(&thread)
    }

    pub(crate) fn of(&mut self, thread: Id) -> &mut T {
        self.0.entry(thread).or_default()
    }

    /// Keeps each state with its thread. Its owner must pass on every notice.
    pub(crate) fn follow(&mut self, notice: &Notice<'_>) {
        match *notice {
            Notice::ThreadEnds(thread) => _ = self.0.remove(&thread),
            Notice::Renumbered { old, new } => {
                if let Some(state) = self.0.remove(&old) {
                    self.0.insert(new, state);
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_follows_the_thread_that_replaces_the_main_one() {
        let mut names = ByThread::default();
        *names.of(1) = "main";
        *names.of(2) = "worker";

        names.follow(&Notice::ThreadEnds(1));
        assert_eq!(names.find(1), None);

        names.follow(&Notice::Renumbered { old: 2, new: 1 });
        assert_eq!([names.find(1), names.find(2)], [Some(&"worker"), None]);
    }
}
