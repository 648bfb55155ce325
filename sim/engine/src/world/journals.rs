//! The driver of a system's own journal: recovery, writes, fsyncs, compaction, and process exit on disk errors.

use crate::{
    check::violation::Violation,
    disk::volume::VolumeFault,
    events::{annotation::Annotation, log::Event},
    interface::journal::{Failed, OpenError, Opened, Sometimes},
    record::tally::Tally,
    world::{
        cluster::World,
        invariant::{HasInvariants, Invariant as _},
        own_disk::{CrashKind, DiskFaults, JournalWrite, Storage},
        queue::QueuedEvent,
    },
};

/// The idle time after which a journal records that all its writes are durable, in microseconds.
const IDLE_US: u64 = 100_000;
/// The range of delays before a process that exited on its own restarts, in microseconds.
const RESTART_DELAY_US: (u64, u64) = (20_000, 1_000_000);

impl<S: HasInvariants> World<S> {
    /// Opens a node's journal, and returns the recovered entries. Returns `None` if that fails and the process exits.
    pub(super) fn open_journal(&mut self, id: u32) -> Option<Vec<S::Entry>> {
        let disk = self.host(id)?.storage.as_ref()?.disk.clone();
        let is_new = disk.names().is_ok_and(|names| names.is_empty());

        // Recovery must itself survive a power failure, so the disk may stop after a few changes.
        let faults = self.disk_faults.as_mut().filter(|_| !is_new);
        let is_interrupted = faults.is_some_and(|faults| faults.before_start(&disk));
        let opened = S::open_journal(&self.setup, id, disk.clone(), &mut self.tally);
        disk.go_on();

        match opened {
            Ok(opened) => self.check_recovery(id, opened, is_new),
            Err(OpenError::Failed(_)) if is_interrupted => {
                self.record_journal_event(id, Sometimes::CutStart);
                self.exited.push((id, CrashKind::Power));
                None
            }
            Err(OpenError::Failed(error)) => {
                self.disk_failed(id, &error);
                None
            }
            // Corruption is a legitimate finding only if the harness has caused it.
            Err(OpenError::Damaged(_, readable)) if self.hosts.is_rotten(id) => {
                self.record_journal_event(id, Sometimes::Damaged);
                self.damaged.push((id, readable));
                None
            }
            Err(OpenError::Damaged(message, _)) => {
                let message = format!("n{id}'s intact journal was reported as corrupt: {message}");
                self.violated.get_or_insert(Violation::new(S::DURABILITY, message));
                None
            }
        }
    }

    /// Shuts a journal down cleanly: fsyncs it, and records that all writes are durable. Returns false if the node is
    /// down or the disk fails.
    pub(crate) fn close_journal(&mut self, id: u32) -> bool {
        let Self { hosts, tally, .. } = self;
        let host = hosts.get_mut(id).filter(|host| host.node.is_some());
        host.and_then(|host| host.storage.as_mut())
            .is_some_and(|storage| storage.close(tally).is_ok())
    }

    /// Corrupts the disk of a stopped node.
    pub(crate) fn corrupt_disk(&mut self, id: u32) {
        let Some((storage, faults)) = self.storage(id) else { return };
        storage.is_corrupt = true;
        if faults.swap(&storage.disk) {
            self.tally.sometimes(Sometimes::Swapped)
        } else {
            faults.flip_bits(&storage.disk)
        }
    }

    /// Adds or removes one fault that keeps a node's disk full.
    pub(crate) fn fill_disk(&mut self, id: u32, on: bool) {
        self.set_volume_fault(id, VolumeFault::Full, on);
        if let Some((storage, _)) = self.storage(id) {
            storage.fill(on);
        }
    }

    /// Adds or removes `by_us` of fsync latency on a node's disk.
    pub(crate) fn slow_down_disk(&mut self, id: u32, by_us: u64, on: bool) {
        self.set_volume_fault(id, VolumeFault::Slow(by_us), on);
        if let Some((storage, _)) = self.storage(id) {
            let now = storage.disk.latency_us();
            storage.disk.set_latency_us(if on { now + by_us } else { now.saturating_sub(by_us) });
        } else if let Some(host) = self.host(id) {
            let now = host.extra_sync_us;
            host.extra_sync_us = if on { now + by_us } else { now.saturating_sub(by_us) };
        }
    }

    /// Returns the extra fsync latency of a node's disk.
    pub(super) fn extra_sync_latency_us(&mut self, id: u32) -> u64 {
        let ideal_us = self.host(id).map_or(0, |host| host.extra_sync_us);
        self.storage(id).map_or(ideal_us, |(storage, _)| storage.disk.latency_us())
    }

    /// Sets the salvaged entries that a node gets at its first start.
    pub(super) fn set_salvaged(&mut self, id: u32, entries: Vec<S::Entry>) {
        if let Some((storage, _)) = self.storage(id) {
            storage.salvaged = entries;
        }
    }

    /// Makes a node's salvaged entries durable before it starts.
    fn write_salvaged(&mut self, id: u32) -> Result<Vec<S::Entry>, Failed> {
        let Self { hosts, tally, .. } = self;
        let Some(host) = hosts.get_mut(id) else { return Ok(Vec::new()) };
        let Some(storage) = &mut host.storage else { return Ok(Vec::new()) };
        let journal = &mut host.io.0.borrow_mut().journal;
        for entry in std::mem::take(&mut storage.salvaged) {
            journal.append(entry);
        }

        if journal.begin_sync() {
            storage.write(journal, tally)?;
            storage.sync()?;
            journal.end_sync();
            tally.sometimes(Sometimes::HeadStart);
        }
        Ok(journal.since(0).to_vec())
    }

    /// Checks the recovered entries against the reference journal.
    fn check_recovery(
        &mut self,
        id: u32,
        opened: Opened<S::Entry>,
        is_new: bool,
    ) -> Option<Vec<S::Entry>> {
        let host = self.host(id)?;

        // First, find out how many of the appended entries the journal has recovered.
        let is_prefix = |found: &[S::Entry], length: u64| {
            let shared = host.io.0.borrow();
            let prefix = shared.journal.since(0).get(..length as usize);
            prefix.is_some_and(|prefix| S::says_the_same(found, prefix))
        };
        let appended = host.io.0.borrow().journal.since(0).len() as u64;
        let (entries, upto) = host.storage.as_mut()?.opened(opened, appended, is_prefix);

        // An fsync has promised the durable entries, so recovery must reach at least that far.
        let durable = host.io.0.borrow().journal.durable();
        if upto < durable {
            let message =
                format!("n{id}'s journal had {durable} durable entries, but recovered {upto}");
            self.violated.get_or_insert(Violation::new(S::DURABILITY, message));
            return None;
        }

        // The reference journal drops the rest. What remains must be equivalent to the recovered entries.
        let (before, lost) = host.io.0.borrow_mut().journal.found(upto);
        let is_equivalent = S::says_the_same(&entries, host.io.0.borrow().journal.since(0));
        if !is_equivalent {
            let message =
                format!("n{id}'s recovered journal differs from its first {upto} entries");
            self.violated.get_or_insert(Violation::new(S::DURABILITY, message));
            return None;
        }

        // Unsynced entries that have survived are durable from here on, which the invariants must know.
        let to_index = |n: u64| usize::try_from(n).expect("fits in usize");
        self.look(|checker, context| checker.synced(context, id, to_index(before), to_index(upto)));
        self.record(&Event::Found(id, upto, lost));

        if is_new {
            let begun = self.write_salvaged(id);
            return begun.map_err(|error| self.disk_failed(id, &error)).ok();
        }

        self.tally.sometimes(Sometimes::Started);
        if self.storage(id).is_some_and(|(storage, _)| storage.is_full()) {
            self.tally.sometimes(Sometimes::StartedFull);
        }
        if upto > before {
            self.tally.sometimes(Sometimes::Survived);
        }
        if lost > 0 {
            self.tally.sometimes(Sometimes::Lost);
        }
        Some(entries)
    }

    /// Stops the process that has a node's journal open.
    pub(super) fn stop_journal(&mut self, id: u32, kind: CrashKind) {
        let Self { hosts, disk_faults: Some(faults), .. } = self else { return };
        if let Some(storage) = hosts.get_mut(id).and_then(|host| host.storage.as_mut()) {
            storage.stop(kind, faults.random());
        }
    }

    /// Runs journal maintenance, and writes the newly appended entries. Returns whether an fsync begins.
    pub(super) fn write_journal(&mut self, id: u32) -> bool {
        let Self { hosts, tally, log, at, .. } = self;
        let Some(host) = hosts.get_mut(id) else { return false };
        let (Some(storage), Some(node)) = (&mut host.storage, &host.node) else { return false };
        if !host.io.0.borrow().journal.needs_sync() {
            return false;
        }

        // Compaction comes first, so that the live entries that the node appends again are part of this write.
        let entries_before = host.io.0.borrow().journal.len();
        let written = storage.tidy(S::live(node), tally).and_then(|to_rewrite| {
            for entry in &to_rewrite {
                log.annotate(*at, || Annotation::Compacted {
                    node: id,
                    text: S::show_entry(entry),
                });
            }
            if !to_rewrite.is_empty() {
                S::append_again(node, to_rewrite);
            }
            storage.write(&host.io.0.borrow().journal, tally)
        });

        let begun = written.map(|()| host.io.0.borrow_mut().journal.begin_sync());
        self.annotate_appends(id, entries_before);
        begun.unwrap_or_else(|error| {
            self.disk_failed(id, &error);
            false
        })
    }

    /// Fsyncs a node's own journal. Returns false if that fails, in which case the process exits.
    pub(super) fn sync_journal(&mut self, id: u32) -> bool {
        let Some((storage, faults)) = self.storage(id) else { return true };
        faults.before_sync(&storage.disk);

        match storage.sync() {
            Ok(()) => {
                self.tally.sometimes(Sometimes::Synced);
                if S::AUDITS_FSYNCS
                    && let Some(problem) = self.audit_fsync(id)
                {
                    let message = format!("if n{id} lost power right after this fsync, {problem}");
                    self.violated.get_or_insert(Violation::new(S::DURABILITY, message));
                }
                true
            }
            Err(error) => {
                self.disk_failed(id, &error);
                false
            }
        }
    }

    /// Sometimes recovers a copy of a journal that was just fsynced, after a power failure. Describes what is lost.
    fn audit_fsync(&mut self, id: u32) -> Option<String> {
        let (storage, faults) = self.storage(id).filter(|(storage, _)| !storage.is_corrupt)?;
        let copy = faults.audit(&storage.disk)?;
        let JournalWrite { mark, upto } = storage.last_write();

        let opened = match S::open_journal(&self.setup, id, copy, &mut Tally::default()) {
            Ok(opened) => opened,
            Err(OpenError::Damaged(message, _)) => {
                return Some(format!("its journal would be corrupt: {message}"));
            }
            Err(OpenError::Failed(error)) => return Some(format!("it would not start: {error:?}")),
        };

        let appended = self.hosts.entries(id, 0)?;
        let is_intact =
            opened.mark >= mark && S::says_the_same(&opened.entries, &appended[..upto as usize]);
        (!is_intact).then(|| format!("it would not recover its {upto} durable entries"))
    }

    /// Returns a node's storage and the fault injector.
    fn storage(&mut self, id: u32) -> Option<(&mut Storage<S::Entry>, &mut DiskFaults)> {
        let Self { hosts, disk_faults, .. } = self;
        let host = hosts.get_mut(id)?;
        Some((host.storage.as_mut()?, disk_faults.as_mut()?))
    }

    /// Schedules an idle check of a node's own journal, if all its entries are durable.
    pub(super) fn schedule_idle_check(&mut self, id: u32) {
        let at = self.at;
        let is_scripted = self.pending.is_some();
        let Some(host) = self.host(id) else { return };
        let starts = host.starts;
        let entries = host.io.0.borrow().journal.len();
        let is_durable = host.io.0.borrow().journal.durable() == entries as u64;

        if host.storage.is_some() && is_durable && !is_scripted {
            self.queue.push(at + IDLE_US, QueuedEvent::JournalIdle { node: id, starts, entries });
        }
    }

    /// Makes the journal record that all writes are durable, unless an entry was appended since the check was
    /// scheduled.
    pub(super) fn on_journal_idle(&mut self, id: u32, entries: usize) {
        let Self { hosts, tally, .. } = self;
        let Some(host) = hosts.get_mut(id) else { return };
        let Some(storage) = &mut host.storage else { return };
        if host.io.0.borrow().journal.len() != entries {
            return;
        }

        // No entry is unsynced, so this is the empty write that records durability.
        let written = storage.write(&host.io.0.borrow().journal, tally);
        if let Err(error) = written.and_then(|()| storage.sync()) {
            self.disk_failed(id, &error);
        }
    }

    /// Draws the delay before a process that exited on its own restarts, in microseconds.
    pub(crate) fn restart_delay_us(&mut self) -> u64 {
        let (min, max) = RESTART_DELAY_US;
        self.disk_faults.as_mut().map_or(min, |faults| faults.random().random_range(min..max))
    }

    /// Makes a node's process exit after a disk error.
    fn disk_failed(&mut self, id: u32, error: &Failed) {
        if self.is_exiting(id) {
            return;
        }

        let event = match error {
            Failed::Full => Sometimes::FullDisk,
            Failed::Broken(_) => Sometimes::FailedSync,
        };
        self.record_journal_event(id, event);
        self.exited.push((id, CrashKind::Process));
    }

    /// Logs and counts a journal event.
    fn record_journal_event(&mut self, id: u32, event: Sometimes) {
        let name = <&str>::from(event);
        self.record(&Event::Noted(id, name));
        self.tally.sometimes(event);
    }
}
