//! The driver of a system's own journal: recovery, writes, fsyncs, compaction, and process exit on disk errors.

use crate::{
    check::{
        violation::Violation,
        watch::{Watch as _, Watched},
    },
    journal::{Failed, Opened, Sometimes, Unopened},
    record::log::Event,
    world::{
        cluster::World,
        own_disk::{DiskFaults, Ending, Own},
        queue::Due,
    },
};

/// The idle time after which a journal records that all its writes are durable, in microseconds.
const REST_US: u64 = 100_000;
/// The range of delays before a process that exited on its own restarts, in microseconds.
const AWAY_US: (u64, u64) = (20_000, 1_000_000);

impl<S: Watched> World<S> {
    /// Opens a node's journal, and returns the recovered entries. Returns `None` if that fails and the process exits.
    pub(super) fn open_own(&mut self, id: u32) -> Option<Vec<S::Entry>> {
        let disk = self.host(id)?.own.as_ref()?.disk.clone();
        let is_new = disk.names().is_ok_and(|names| names.is_empty());
        let faults = self.disk_faults.as_mut().filter(|_| !is_new);
        let is_cut = faults.is_some_and(|faults| faults.before_start(&disk));
        let opened = S::open_journal(&self.setup, id, disk.clone(), &mut self.tally);
        disk.go_on();
        match opened {
            Ok(opened) => self.opened_own(id, opened, is_new),
            Err(Unopened::Failed(_)) if is_cut => {
                self.happens(id, Sometimes::CutStart);
                self.ended.push((id, Ending::Power));
                None
            }
            Err(Unopened::Failed(why)) => {
                self.disk_failed(id, &why);
                None
            }
            Err(Unopened::Damaged(_, readable)) if self.hosts.is_rotten(id) => {
                self.happens(id, Sometimes::Damaged);
                self.damaged.push((id, readable));
                None
            }
            Err(Unopened::Damaged(what, _)) => {
                let what = format!("n{id}'s intact journal was reported as corrupt: {what}");
                self.violated.get_or_insert(Violation::new(S::DURABILITY, what));
                None
            }
        }
    }

    /// Shuts a journal down cleanly: fsyncs it, and records that all writes are durable. Returns false if the node is
    /// down or the disk fails.
    pub(crate) fn close_own(&mut self, id: u32) -> bool {
        let Self { hosts, tally, .. } = self;
        let host = hosts.get_mut(id).filter(|host| host.node.is_some());
        host.and_then(|host| host.own.as_mut()).is_some_and(|own| own.close(tally).is_ok())
    }

    /// Corrupts the disk of a stopped node.
    pub(crate) fn rot(&mut self, id: u32) {
        let Some((own, faults)) = self.own(id) else { return };
        own.is_rotten = true;
        match faults.swap(&own.disk) {
            true => self.tally.sometimes(Sometimes::Swapped),
            false => faults.rot(&own.disk),
        }
    }

    /// Adds or removes one fault that keeps a node's disk full.
    pub(crate) fn fill_disk(&mut self, id: u32, on: bool) {
        if let Some((own, _)) = self.own(id) {
            own.fill(on);
        }
    }

    /// Adds or removes `by_us` of fsync latency on a node's disk.
    pub(crate) fn slow_down_disk(&mut self, id: u32, by_us: u64, on: bool) {
        if let Some((own, _)) = self.own(id) {
            let now = own.disk.latency_us();
            own.disk.set_latency_us(if on { now + by_us } else { now.saturating_sub(by_us) });
        }
    }

    /// Returns the extra fsync latency of a node's disk.
    pub(super) fn slower_us(&mut self, id: u32) -> u64 {
        self.own(id).map_or(0, |(own, _)| own.disk.latency_us())
    }

    /// Sets the salvaged entries that a node gets at its first start.
    pub(super) fn begin_own(&mut self, id: u32, entries: Vec<S::Entry>) {
        if let Some((own, _)) = self.own(id) {
            own.head_start = entries;
        }
    }

    /// Makes a node's salvaged entries durable before it starts.
    fn write_head_start(&mut self, id: u32) -> Result<Vec<S::Entry>, Failed> {
        let Self { hosts, tally, .. } = self;
        let Some(host) = hosts.get_mut(id) else { return Ok(Vec::new()) };
        let Some(own) = &mut host.own else { return Ok(Vec::new()) };
        let journal = &mut host.io.0.borrow_mut().journal;
        std::mem::take(&mut own.head_start).into_iter().for_each(|entry| _ = journal.append(entry));
        if journal.begin_sync() {
            own.write(journal, tally)?;
            own.sync()?;
            journal.end_sync();
            tally.sometimes(Sometimes::HeadStart);
        }
        Ok(journal.since(0).to_vec())
    }

    /// Checks the recovered entries against the reference journal.
    fn opened_own(
        &mut self,
        id: u32,
        opened: Opened<S::Entry>,
        is_new: bool,
    ) -> Option<Vec<S::Entry>> {
        let host = self.host(id)?;
        let (entries, upto) = host.own.as_mut()?.opened(opened);
        let durable = host.io.0.borrow().journal.durable();
        if upto < durable {
            let what =
                format!("n{id}'s journal had {durable} durable entries, but recovered {upto}");
            self.violated.get_or_insert(Violation::new(S::DURABILITY, what));
            return None;
        }
        let (before, lost) = host.io.0.borrow_mut().journal.found(upto);
        let says_the_same = S::says_the_same(&entries, host.io.0.borrow().journal.since(0));
        if !says_the_same {
            let what = format!("n{id}'s recovered journal differs from its first {upto} entries");
            self.violated.get_or_insert(Violation::new(S::DURABILITY, what));
            return None;
        }
        let place = |n: u64| usize::try_from(n).expect("fits in usize");
        self.look(|watch, scene| watch.synced(scene, id, place(before), place(upto)));
        self.record(&Event::Found(id, upto, lost));
        if is_new {
            let begun = self.write_head_start(id);
            return begun.map_err(|why| self.disk_failed(id, &why)).ok();
        }
        self.tally.sometimes(Sometimes::Started);
        if self.own(id).is_some_and(|(own, _)| own.is_full()) {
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
    pub(super) fn stop_own(&mut self, id: u32, ending: Ending) {
        let Self { hosts, disk_faults: Some(faults), .. } = self else { return };
        if let Some(own) = hosts.get_mut(id).and_then(|host| host.own.as_mut()) {
            own.stop(ending, faults.random());
        }
    }

    /// Runs journal maintenance, and writes the newly appended entries. Returns whether an fsync begins.
    pub(super) fn write_own(&mut self, id: u32) -> bool {
        let Self { hosts, tally, .. } = self;
        let Some(host) = hosts.get_mut(id) else { return false };
        let (Some(own), Some(node)) = (&mut host.own, &host.node) else { return false };
        if !host.io.0.borrow().journal.needs_sync() {
            return false;
        }
        let written = own.tidy(S::live(node), tally).and_then(|again| {
            if !again.is_empty() {
                S::append_again(node, again);
            }
            own.write(&host.io.0.borrow().journal, tally)
        });
        match written {
            Ok(()) => host.io.0.borrow_mut().journal.begin_sync(),
            Err(why) => {
                self.disk_failed(id, &why);
                false
            }
        }
    }

    /// Fsyncs a node's own journal. Returns false if that fails, in which case the process exits.
    pub(super) fn sync_own(&mut self, id: u32) -> bool {
        let Some((own, faults)) = self.own(id) else { return true };
        faults.before_sync(&own.disk);
        match own.sync() {
            Ok(()) => {
                self.tally.sometimes(Sometimes::Synced);
                true
            }
            Err(why) => {
                self.disk_failed(id, &why);
                false
            }
        }
    }

    /// Returns a node's storage and the fault injector.
    fn own(&mut self, id: u32) -> Option<(&mut Own<S::Entry>, &mut DiskFaults)> {
        let Self { hosts, disk_faults, .. } = self;
        let host = hosts.get_mut(id)?;
        Some((host.own.as_mut()?, disk_faults.as_mut()?))
    }

    /// Schedules an idle check of a node's own journal, if all its entries are durable.
    pub(super) fn may_rest(&mut self, id: u32) {
        let (at, is_scripted) = (self.at, self.waiting.is_some());
        let Some(host) = self.host(id) else { return };
        let (starts, entries) = (host.starts, host.io.0.borrow().journal.len());
        let is_done = host.io.0.borrow().journal.durable() == entries as u64;
        if host.own.is_some() && is_done && !is_scripted {
            self.queue.push(at + REST_US, Due::Rested { node: id, starts, entries });
        }
    }

    /// Makes the journal record that all writes are durable, unless an entry was appended since the check was
    /// scheduled.
    pub(super) fn rested(&mut self, id: u32, entries: usize) {
        let Self { hosts, tally, .. } = self;
        let Some(host) = hosts.get_mut(id) else { return };
        let Some(own) = &mut host.own else { return };
        if host.io.0.borrow().journal.len() != entries {
            return;
        }
        let written = own.write(&host.io.0.borrow().journal, tally);
        if let Err(why) = written.and_then(|()| own.sync()) {
            self.disk_failed(id, &why);
        }
    }

    /// Draws the delay before a process that exited on its own restarts, in microseconds.
    pub(crate) fn stays_away_us(&mut self) -> u64 {
        let faults = self.disk_faults.as_mut();
        faults.map_or(AWAY_US.0, |faults| faults.random().random_range(AWAY_US.0..AWAY_US.1))
    }

    /// Makes a node's process exit after a disk error.
    fn disk_failed(&mut self, id: u32, why: &Failed) {
        if self.ended.iter().all(|(of, _)| *of != id) {
            self.happens(
                id,
                match why {
                    Failed::Full => Sometimes::FullDisk,
                    Failed::Broken(_) => Sometimes::FailedSync,
                },
            );
            self.ended.push((id, Ending::Process));
        }
    }

    /// Logs and counts a journal event.
    fn happens(&mut self, id: u32, what: Sometimes) {
        let name = <&str>::from(what);
        self.record(&Event::Noted(id, name));
        self.tally.sometimes(what);
    }
}
