//! The threads that make several runs at once. Every search, and every shrinking, gets its threads here.

use std::{
    io,
    num::NonZero,
    panic::resume_unwind,
    sync::{
        Mutex, MutexGuard, PoisonError,
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread,
    time::{Duration, Instant},
};

/// Further jobs would only delay the first runs, whose results come first.
const MAX_JOBS_PER_CORE: usize = 4;
/// The items that a job may begin ahead of their reader, and the messages that each may have waiting. They bound the memory.
const MAX_AHEAD_PER_JOB: usize = 2;
const MAX_MESSAGES: usize = 1_024;

/// Returns the number of runs at once. The default is the number of cores.
pub(crate) fn job_count(wanted: Option<u64>) -> usize {
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    wanted.map_or(cores, |jobs| jobs as usize).clamp(1, MAX_JOBS_PER_CORE * cores)
}

/// Returns the moment after some real time. An instant cannot hold every duration.
pub(crate) fn deadline_after(time: Duration) -> Instant {
    const TEN_YEARS: Duration = Duration::from_secs(10 * 365 * 86_400);
    Instant::now() + time.min(TEN_YEARS)
}

/// Locks what the jobs share. The panic of one reaches the caller of [`run`], so the others need not repeat it.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Calls `work` in up to `jobs` threads, of which this is one, and waits for all.
pub(crate) fn run(jobs: usize, work: &(dyn Fn() + Sync)) {
    thread::scope(|scope| {
        // This thread takes the share of one that cannot start.
        let spawn = |_| thread::Builder::new().spawn_scoped(scope, work).ok();
        let others: Vec<_> = (1..jobs).filter_map(spawn).collect();

        work();
        for other in others {
            other.join().unwrap_or_else(|panic| resume_unwind(panic));
        }
    });
}

/// Applies a function to each item. The results have the order of the items.
pub(crate) fn map<T: Sync, R: Send>(
    items: &[T],
    jobs: usize,
    work: impl Fn(&T) -> R + Sync,
) -> Vec<R> {
    let mut results: Vec<_> = items.iter().map(|_| None).collect();
    let queue = Mutex::new(items.iter().zip(&mut results));
    run(jobs.min(items.len()), &|| {
        loop {
            let Some((item, result)) = lock(&queue).next() else { return };
            *result = Some(work(item));
        }
    });
    results.into_iter().map(|result| result.expect("each item has had a job")).collect()
}

/// Like [`map`], for items that may never end, and results that come in pieces.
///
/// `read` runs in this thread, and gets the channel of each item in turn. So what it sees does not depend on the number of jobs.
/// Once it has returned, no item begins, and `work` fails to send.
pub(crate) fn stream<T, M: Send, R>(
    items: impl Iterator<Item = T> + Send,
    jobs: usize,
    work: impl Fn(T, &SyncSender<M>) + Sync,
    read: impl FnOnce(Receiver<Receiver<M>>) -> R,
) -> io::Result<R> {
    let (announcer, channels) = sync_channel(MAX_AHEAD_PER_JOB * jobs);
    let work = &work;
    let work_off = move || {
        let queue = Mutex::new(items);
        let next = || {
            // The lock keeps the channels in the order of their items.
            let mut items = lock(&queue);
            let item = items.next()?;
            let (sender, receiver) = sync_channel(MAX_MESSAGES);
            announcer.send(receiver).ok()?;
            Some((item, sender))
        };
        run(jobs, &|| {
            while let Some((item, sender)) = next() {
                work(item, &sender);
            }
        });
    };

    thread::scope(|scope| {
        let first_job = thread::Builder::new().spawn_scoped(scope, work_off)?;
        let result = read(channels);
        first_job.join().unwrap_or_else(|panic| resume_unwind(panic));
        Ok(result)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stream_keeps_the_order_and_ends_with_its_reader() {
        // Each item outgrows its channel, so the jobs that are ahead wait until the reader has gone.
        let length = 2 * MAX_MESSAGES;
        let work = |item: usize, sender: &SyncSender<usize>| {
            let _ = (0..length).try_for_each(|piece| sender.send(item * length + piece));
        };

        for jobs in [1, 3] {
            let read = stream(0.., jobs, work, |channels| {
                channels.iter().take(10).flatten().collect::<Vec<_>>()
            });
            assert_eq!(read.unwrap(), (0..10 * length).collect::<Vec<_>>());
        }
    }
}
