//! The robust mutexes of a thread that ends. Their next owners get `EOWNERDEAD`.

use libc::{FUTEX_OWNER_DIED, FUTEX_TID_MASK, FUTEX_WAITERS};
use zerocopy::{FromBytes, IntoBytes};

use crate::{
    abi::{Id, RobustList},
    kernel::{
        state::Kernel,
        threads::thread::{FutexKey, Thread},
    },
};

/// The number of entries after which a list is taken to be circular, as on Linux.
const MAX_ENTRIES: usize = 2_048;
/// The bit of a pointer in the list that marks a mutex with priority inheritance.
const INHERITS_PRIORITY: u64 = 1;

fn read<T: FromBytes + IntoBytes>(thread: &Thread, address: u64) -> Option<T> {
    let mut value = T::new_zeroed();
    thread.tracee.read(address, value.as_mut_bytes()).ok().map(|()| value)
}

/// Returns the addresses of the futexes that a thread holds, or is about to lock or unlock.
fn futexes_of(thread: &Thread) -> Vec<u64> {
    let head = thread.robust_list.address();
    let Some(list) = read::<RobustList>(thread, head) else { return Vec::new() };

    let entries =
        std::iter::successors(Some(list.first), |entry| read(thread, entry & !INHERITS_PRIORITY));
    let held = entries.take_while(|entry| *entry != head).take(MAX_ENTRIES);
    let all = held.chain((list.pending != 0).then_some(list.pending));
    all.map(|entry| (entry & !INHERITS_PRIORITY).wrapping_add_signed(list.futex_offset)).collect()
}

impl Kernel {
    /// Identifies the futex at an address of a process, which may be in shared memory.
    pub(crate) fn shared_futex(&self, process: Id, address: u64) -> FutexKey {
        let shared = self.threads.find_process(process).and_then(|it| it.memory.shared_at(address));
        shared.map_or(FutexKey::Private { process, address }, FutexKey::Shared)
    }

    /// Marks the mutexes of a thread that is about to end, and wakes their waiters.
    pub(crate) fn abandon_mutexes(&mut self, id: Id) {
        let Some(thread) = self.threads.find_thread(id) else { return };
        let process = thread.process();
        let futexes = futexes_of(thread);

        for &address in &futexes {
            if let Some(word) =
                read::<u32>(thread, address).filter(|word| word & FUTEX_TID_MASK == id)
            {
                let _ = thread
                    .tracee
                    .write(address, (word & FUTEX_WAITERS | FUTEX_OWNER_DIED).as_bytes());
            }
        }

        // One waiter would not be enough, because it may be about to end too.
        for address in futexes {
            self.wake_futex(self.shared_futex(process, address), u32::MAX, usize::MAX);
        }
    }

    /// Does that for all threads of a process, if another can see its memory.
    pub(crate) fn abandon_shared_mutexes(&mut self, process: Id) {
        if self
            .threads
            .find_process(process)
            .is_some_and(|it| it.memory.backings().next().is_some())
        {
            for thread in self.threads.threads_of(process) {
                self.abandon_mutexes(thread);
            }
        }
    }
}
