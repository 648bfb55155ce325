//! The binding of a run to one core. A run and its programs never execute at once, and a switch within a core costs a fraction
//! of waking another.

use std::{
    cell::RefCell,
    rc::{Rc, Weak},
    sync::{Mutex, PoisonError},
};

use litemap::LiteMap;
use nix::{
    sched::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity},
    unistd::Pid,
};

const THIS_THREAD: Pid = Pid::from_raw(0);

/// The number of this process's runs on each core.
static RUNS: Mutex<LiteMap<usize, usize>> = Mutex::new(LiteMap::new());

thread_local! {
    static CURRENT: RefCell<Weak<Binding>> = const { RefCell::new(Weak::new()) };
}

/// The binding of this thread, and of the processes that it starts, which ends when it is dropped.
pub(crate) struct Binding {
    core: usize,
    allowed: CpuSet,
}

impl Binding {
    /// Binds this thread to the core with the fewest runs, unless it is bound. Where that is refused, runs are only slower.
    pub(crate) fn acquire() -> Option<Rc<Self>> {
        if let Some(binding) = CURRENT.with_borrow(Weak::upgrade) {
            return Some(binding);
        }

        // Among equally used cores the present one wins, which saves a migration.
        let allowed = sched_getaffinity(THIS_THREAD).ok()?;
        let present = sched_getcpu().ok()?;
        let mut runs = RUNS.lock().unwrap_or_else(PoisonError::into_inner);
        let cores = (0..CpuSet::count()).filter(|core| allowed.is_set(*core) == Ok(true));
        let core =
            cores.min_by_key(|core| (runs.get(core).copied().unwrap_or(0), *core != present))?;

        let mut only = CpuSet::new();
        only.set(core).and_then(|()| sched_setaffinity(THIS_THREAD, &only)).ok()?;
        *runs.entry(core).or_default() += 1;

        let binding = Rc::new(Self { core, allowed });
        CURRENT.set(Rc::downgrade(&binding));
        Some(binding)
    }
}

/// Runs an operation on all cores that this thread may use. A process that it starts inherits those.
pub(crate) fn unbound<T>(operation: impl FnOnce() -> T) -> T {
    let binding = CURRENT.with_borrow(Weak::upgrade);
    let Some((binding, bound)) = binding.zip(sched_getaffinity(THIS_THREAD).ok()) else {
        return operation();
    };

    let _ = sched_setaffinity(THIS_THREAD, &binding.allowed);
    let result = operation();
    let _ = sched_setaffinity(THIS_THREAD, &bound);
    result
}

impl Drop for Binding {
    fn drop(&mut self) {
        let _ = sched_setaffinity(THIS_THREAD, &self.allowed);
        RUNS.lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry(self.core)
            .and_modify(|runs| *runs -= 1);
    }
}
