//! The description of threads that wait forever.

use harness::low_level::text::count;
use syscalls::Sysno;
use zerocopy::IntoBytes as _;

use super::java_hangs::ThreadDumps;
use crate::{
    abi::Id,
    code::Frame,
    kernel::state::Kernel,
    stacks::{
        frames::own_frames,
        go::{is_idle_in_go, parked_goroutines},
        threads::Stacks,
    },
};

/// The maximum numbers of distinct stacks in a listing, and of frames in each.
const MAX_STACKS: usize = 8;
const MAX_FRAMES: usize = 5;
/// The offset of the owner in a mutex of glibc, and the value of one that is contended.
const MUTEX_OWNER: u64 = 8;
const CONTENDED: u32 = 2;

/// Describes what each thread waits for, and its stack. Threads that are alike share an entry.
pub(crate) fn describe_threads(
    kernel: &Kernel,
    stacks: &Stacks,
    dumps: &ThreadDumps,
) -> Vec<String> {
    let mut entries: Vec<(Vec<String>, Vec<String>)> = Vec::new();
    let processes = kernel.threads.process_ids().into_iter();
    for (label, state, frames) in
        processes.flat_map(|process| tasks_of(kernel, stacks, dumps, process))
    {
        let own = own_frames(&frames).into_iter().take(MAX_FRAMES);
        let lines =
            Vec::from_iter([state].into_iter().chain(own.map(|frame| format!("    {frame}"))));

        match entries.iter_mut().find(|(_, other)| *other == lines) {
            Some((labels, _)) => labels.push(label),
            None => entries.push((vec![label], lines)),
        }
    }

    // A runtime starts its own threads first.
    let older = entries.drain(..entries.len().saturating_sub(MAX_STACKS));
    let omitted: usize = older.map(|(labels, _)| labels.len()).sum();
    let mut listing = Vec::new();
    for (labels, mut lines) in entries {
        let others = if labels.len() > 1 {
            format!(", like {},", count(labels.len() - 1, "other"))
        } else {
            String::new()
        };
        lines[0] = format!("{}{others} {}", labels[0], lines[0]);
        listing.extend(lines);
    }
    listing.extend((omitted > 0).then(|| format!("and {}", count(omitted, "older thread"))));
    listing
}

/// Returns the label, the state and the frames of each thread of a process, or of each goroutine if those are known.
fn tasks_of(
    kernel: &Kernel,
    stacks: &Stacks,
    dumps: &ThreadDumps,
    process: Id,
) -> Vec<(String, String, Vec<Frame>)> {
    let mut ids = kernel.threads.threads_of(process);
    ids.retain(|id| !dumps.is_idle(kernel, *id));
    let task = |&id: &Id| {
        let label = stacks.task_label(kernel, id);
        let wait =
            dumps.describe_wait(kernel, stacks, id).unwrap_or_else(|| describe_wait(kernel, id));
        (label, wait, stacks.stack(kernel, id))
    };
    let threads = Vec::from_iter(ids.iter().map(task));
    let Some(first) = ids.first().filter(|id| !kernel.threads.existing_thread(**id).is_stopped())
    else {
        return threads;
    };

    let mut tasks = parked_goroutines(kernel, *first);
    tasks.extend(threads.iter().filter(|(_, _, frames)| !is_idle_in_go(frames)).cloned());
    if tasks.is_empty() { threads } else { tasks }
}

fn describe_wait(kernel: &Kernel, id: Id) -> String {
    let thread = kernel.threads.existing_thread(id);
    let call = thread.tracee.call();
    if thread.is_stopped() {
        return "is stopped by a signal, and waits for SIGCONT".into();
    }
    if !thread.is_waiting() {
        return "is runnable".into();
    }
    if call.number != Sysno::futex as u64 {
        return format!("waits in {}(…)", call.name());
    }

    let address = call.arguments[0];
    let word = |address| {
        let mut value = 0_u32;
        thread.tracee.read(address, value.as_mut_bytes()).ok().map(|()| value)
    };
    let is_thread = |other: &Id| kernel.threads.find_thread(*other).is_some();

    if let Some(other) = word(address).filter(is_thread) {
        format!("waits for thread {other} to end")
    } else if let Some(owner) = word(address + MUTEX_OWNER).filter(is_thread)
        && word(address) == Some(CONTENDED)
    {
        format!("waits for the mutex at {address:#x}, which thread {owner} holds")
    } else {
        format!("waits on the futex at {address:#x}")
    }
}
