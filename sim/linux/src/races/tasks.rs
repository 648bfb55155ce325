//! The places of each thread and the breakpoints of each process, as those start, change and end.

use std::{
    cell::{RefCell, RefMut},
    rc::Rc,
};

use litemap::LiteMap;

use super::stalls::{breakpoints::Breakpoints, passes::ThreadPlaces};
use crate::{
    abi::{CloneFlags, Id},
    kernel::{
        notice::{ByThread, Notice},
        threads::table::Threads,
    },
};

#[derive(Default)]
pub(crate) struct Tasks {
    places: ByThread<ThreadPlaces>,
    /// By process. Those that have one memory, as after a vfork, share them.
    breakpoints: LiteMap<Id, Rc<RefCell<Breakpoints>>>,
}

impl Tasks {
    pub(crate) fn places(&mut self, thread: Id) -> &mut ThreadPlaces {
        self.places.of(thread)
    }

    pub(crate) fn breakpoints(&mut self, process: Id) -> RefMut<'_, Breakpoints> {
        self.breakpoints.entry(process).or_default().borrow_mut()
    }

    /// Returns the places of the current thread, and the breakpoints of its process.
    pub(super) fn current(
        &mut self,
        threads: &Threads,
    ) -> (&mut ThreadPlaces, RefMut<'_, Breakpoints>) {
        let breakpoints = self.breakpoints.entry(threads.process_id()).or_default();
        (self.places.of(threads.thread_id()), breakpoints.borrow_mut())
    }

    pub(super) fn notice(&mut self, threads: &mut Threads, notice: &Notice<'_>) {
        self.places.follow(notice);
        match notice {
            Notice::Cloned(child, flags) if !flags.contains(CloneFlags::THREAD) => {
                self.fork(threads.process_id(), *child, *flags);
            }
            Notice::Executed => {
                self.places(threads.thread_id()).enter_program();
                self.breakpoints.remove(&threads.process_id());
            }
            Notice::ProcessEnds(process) => _ = self.breakpoints.remove(process),
            Notice::MapsCode => self.breakpoints(threads.process_id()).expect_code(),
            Notice::Unmaps(addresses) => {
                self.breakpoints(threads.process_id()).release(&threads.thread().tracee, addresses);
            }
            Notice::MayChangeCode(addresses) => {
                let mut breakpoints = self.breakpoints(threads.process_id());
                breakpoints.abandon(&threads.thread().tracee, addresses.clone());
            }
            _ => {}
        }
    }

    fn fork(&mut self, parent: Id, child: Id, flags: CloneFlags) {
        let of_parent = self.breakpoints.entry(parent).or_default();
        let of_child = if flags.contains(CloneFlags::VM) {
            Rc::clone(of_parent)
        } else {
            Rc::new(RefCell::clone(of_parent))
        };
        self.breakpoints.insert(child, of_child);
    }
}
