//! The threads that make several runs at once.

use std::{
    num::NonZero,
    panic::resume_unwind,
    sync::atomic::{AtomicUsize, Ordering},
    thread::{
        available_parallelism, {self},
    },
};

/// Further jobs would only delay the first runs, whose results come first.
const MAX_JOBS_PER_CORE: usize = 4;

/// Returns the number of runs at once. The default is the number of cores.
pub(crate) fn job_count(wanted: Option<u64>) -> usize {
    let cores = available_parallelism().map_or(1, NonZero::get);
    wanted.map_or(cores, |jobs| jobs as usize).clamp(1, MAX_JOBS_PER_CORE * cores)
}

/// Applies a function to each item, in up to `jobs` threads. The results have the order of the items.
pub(crate) fn map<T: Sync, R: Send>(
    items: &[T],
    jobs: usize,
    work: impl Fn(&T) -> R + Sync,
) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let work_off = || {
        let mut results = Vec::new();
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(index) else { return results };
            results.push((index, work(item)));
        }
    };

    let mut results = thread::scope(|scope| {
        // This thread takes the share of one that cannot start.
        let spawn = |_| thread::Builder::new().spawn_scoped(scope, work_off).ok();
        let others = Vec::from_iter((1..jobs.min(items.len())).filter_map(spawn));

        let mut results = work_off();
        for other in others {
            results.extend(other.join().unwrap_or_else(|panic| resume_unwind(panic)));
        }
        results
    });
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}
