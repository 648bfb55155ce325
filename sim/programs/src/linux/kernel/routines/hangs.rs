//! The description of threads that wait forever.

use harness::low_level::text::count;
use syscalls::Sysno;
use zerocopy::IntoBytes as _;

use super::stacks::own_frames;
use crate::linux::{abi::Id, kernel::state::Kernel};

/// The maximum numbers of distinct stacks in a listing, and of frames in each.
const MAX_STACKS: usize = 8;
const MAX_FRAMES: usize = 5;
/// The offset of the owner in a mutex of glibc, and the value of one that is contended.
const MUTEX_OWNER: u64 = 8;
const CONTENDED: u32 = 2;

impl Kernel {
    /// Describes what each thread waits for, and its stack. Threads that are alike share an entry.
    pub(crate) fn describe_threads(&self) -> Vec<String> {
        let mut entries: Vec<(Vec<Id>, Vec<String>)> = Vec::new();
        for id in self
            .threads
            .process_ids()
            .into_iter()
            .flat_map(|process| self.threads.threads_of(process))
            .filter(|id| !self.is_idle_in_java(*id))
        {
            let frames = self.stack(id);
            let mut lines = vec![self.describe_wait(id)];
            lines.extend(
                own_frames(&frames)
                    .into_iter()
                    .take(MAX_FRAMES)
                    .map(|frame| format!("    {frame}")),
            );

            match entries.iter_mut().find(|(_, other)| *other == lines) {
                Some((ids, _)) => ids.push(id),
                None => entries.push((vec![id], lines)),
            }
        }

        // A runtime starts its own threads first.
        let older = entries.drain(..entries.len().saturating_sub(MAX_STACKS));
        let omitted: usize = older.map(|(ids, _)| ids.len()).sum();
        let mut listing = Vec::new();
        for (ids, mut lines) in entries {
            let others = if ids.len() > 1 {
                format!(", like {},", count(ids.len() - 1, "other"))
            } else {
                String::new()
            };
            lines[0] = format!("{}{others} {}", self.thread_label(ids[0]), lines[0]);
            listing.extend(lines);
        }
        listing.extend((omitted > 0).then(|| format!("and {}", count(omitted, "older thread"))));
        listing
    }

    fn describe_wait(&self, id: Id) -> String {
        if let Some(wait) = self.describe_java_wait(id) {
            return wait;
        }

        let thread = self.existing_thread(id);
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
        let is_thread = |other: &Id| self.threads.find_thread(*other).is_some();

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
}
