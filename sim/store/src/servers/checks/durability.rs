//! P10 durability for full servers, checked against what each disk holds instead of waiting for a power failure.
//!
//! The ledger lists the journal batches that each fsync made durable. A version that a client has seen must be in it by
//! the time that the durability setting promises, and a journal must recover exactly what the ledger has.

use std::{collections::BTreeMap, net::IpAddr, path::Path, time::Instant};

use kv::{
    core::{
        env::Entry,
        record::Version,
        ring::{MemberState, RING_SIZE, Ring, slot_of},
        time::Timestamp,
        types::{Epoch, Key, Slot},
    },
    journal::{
        format::{BATCH_HEAD, read_batch_head, read_entries},
        log::{Log, Settings},
    },
    server::{FsyncedBatch, fsynced, member_dirs, synced_files},
};
use sim_engine::{
    Violation,
    low_level::{disk::Disk, tally::Topic, world::INVARIANT},
};

use super::Complaint;
use crate::{
    adapter::{disk::SimDisk, journal::journals_equivalent},
    properties::{catalog::Guarantee, durability::copies},
    servers::{
        coverage::{Exemption, Sometimes},
        recorder::{Exposure, Recorder},
    },
};

/// The durable contents of one journal.
#[derive(Debug)]
struct Durable {
    machine: IpAddr,
    /// The number of the last fsynced batch.
    last_batch: u64,
    entries: Vec<Entry>,
    /// When each version of a key became durable.
    records: BTreeMap<Key, Vec<(Instant, Version)>>,
    /// When each GC horizon of a slot became durable. Tombstones up to a horizon may have been purged.
    horizons: BTreeMap<Slot, Vec<(Instant, Timestamp)>>,
}

/// The durable contents of all journals, by directory id.
#[derive(Debug, Default)]
pub struct Ledger {
    journals: BTreeMap<u64, Durable>,
}

impl Durable {
    fn new(machine: IpAddr) -> Self {
        Self {
            machine,
            last_batch: 0,
            entries: Vec::new(),
            records: BTreeMap::new(),
            horizons: BTreeMap::new(),
        }
    }

    /// Adds an entry that became durable at a given time.
    fn add(&mut self, entry: Entry, at: Instant) {
        match &entry {
            Entry::Record(key, record) => {
                self.records.entry(key.clone()).or_default().push((at, record.version));
            }
            Entry::Collected(slot, horizon, _) => {
                self.horizons.entry(*slot).or_default().push((at, *horizon));
            }
            _ => {}
        }
        self.entries.push(entry);
    }

    /// Returns whether the journal had this version or a newer one by a given time, or had purged one.
    fn had(&self, key: &Key, version: Version, by: Instant) -> bool {
        let mut records = self.records.get(key).into_iter().flatten();
        if records.any(|(durable_at, stored)| *durable_at <= by && *stored >= version) {
            return true;
        }

        let Some(horizons) = self.horizons.get(&slot_of(key, RING_SIZE)) else { return false };
        horizons
            .iter()
            .any(|(durable_at, horizon)| *durable_at <= by && *horizon >= version.timestamp)
    }

    fn rings(&self) -> impl Iterator<Item = &Ring> {
        self.entries.iter().filter_map(|entry| match entry {
            Entry::Ring(ring) => Some(&**ring),
            _ => None,
        })
    }
}

impl Ledger {
    /// Adds the batches that were fsynced since the last call.
    pub fn update(&mut self) {
        for FsyncedBatch { at, machine, bytes, .. } in fsynced() {
            let Some(head) = read_batch_head(&bytes) else { continue };
            let journal = self.journals.entry(head.folder).or_insert_with(|| Durable::new(machine));

            // Recovery writes the last batches again.
            if head.number <= journal.last_batch {
                continue;
            }
            journal.last_batch = head.number;

            for entry in read_entries(&head, &bytes[BATCH_HEAD..]).flatten() {
                journal.add(entry, at);
            }
        }
    }

    fn rings(&self) -> impl Iterator<Item = &Ring> {
        self.journals.values().flat_map(Durable::rings)
    }

    /// Returns whether a ring of this epoch or a later one is durable on a host. The initial ring need not be.
    pub fn has_ring(&self, machine: IpAddr, epoch: u64) -> bool {
        let journals = self.journals.values().filter(|journal| journal.machine == machine);
        epoch <= 1 || journals.flat_map(Durable::rings).any(|ring| ring.epoch() >= Epoch(epoch))
    }

    /// Returns the newest durable ring.
    pub fn newest_ring(&self) -> Option<Ring> {
        self.rings().max_by_key(|ring| ring.epoch()).cloned()
    }

    /// Returns the durable rings of later epochs.
    pub fn rings_after(&self, epoch: Epoch) -> BTreeMap<Epoch, Ring> {
        let mut rings = BTreeMap::new();
        for ring in self.rings().filter(|ring| ring.epoch() > epoch) {
            rings.entry(ring.epoch()).or_insert_with(|| ring.clone());
        }
        rings
    }

    /// Checks that each epoch has one ring. Returns the size of the smallest replica set of any ring, at most `owners`.
    pub fn least_owners(&self, mut owners: usize) -> Result<usize, Violation> {
        let mut by_epoch = BTreeMap::new();
        for ring in self.rings() {
            let first = *by_epoch.entry(ring.epoch()).or_insert(ring);
            if first != ring {
                let message = format!("conflicting rings for epoch {}", ring.epoch());
                return Err(Violation::new(INVARIANT, message));
            }

            // During a change, a ring has an old and a new set of members, and either may be the smaller one.
            for is_in_set in [MemberState::is_old, MemberState::is_new] {
                let members = ring.members().values().filter(|member| is_in_set(member.state));
                owners = owners.min(members.count());
            }
        }
        Ok(owners)
    }

    /// Checks that a version that a client has seen (an exposure) was durable on as many disks as its level needs, by
    /// the given time. `owners` is the size of a replica set.
    pub fn check(
        &self,
        exposure: &Exposure,
        version: Version,
        by: Instant,
        owners: usize,
    ) -> Result<(), Violation> {
        let key = Key::trusted(&exposure.key);
        let needed = copies(exposure.level, owners);
        let disks = self.journals.values().filter(|journal| journal.had(&key, version, by)).count();
        Guarantee::Durability.count_checks(1);
        if disks >= needed {
            return Ok(());
        }

        let message = format!(
            "premature reply: {:?} was returned at {}, but {} ms later it was durable on only {disks} of {needed} disks",
            exposure.value,
            exposure.level,
            (by - exposure.at).as_millis(),
        );
        Err(Violation::new("P10", message).about(&exposure.key))
    }

    /// Checks that the journal in a data directory would recover its fsynced entries if the power failed now.
    pub fn check_recovery(
        &self,
        data: &Path,
        settings: Settings,
        recorder: &Recorder,
    ) -> Result<(), Complaint> {
        // A process that has just started may have created neither its directory nor its journal.
        let mut journals = if data.exists() {
            member_dirs(data)
                .map_err(|error| format!("its directory would be unreadable: {error:#}"))?
        } else {
            Vec::new()
        };
        let Some((_member, dir)) = journals.pop() else {
            recorder.exempt(Exemption::NoJournal);
            return Ok(());
        };

        // Recovery writes to the journal, so it runs on a copy.
        let files = synced_files(&dir)
            .map_err(|error| format!("its journal would be unreadable: {error}"))?;
        let disk = Disk::default();
        for (name, bytes) in files {
            let written = disk.create(&name).and_then(|file| file.write_at(0, &bytes));
            written.expect("a disk without faults accepts writes");
        }

        let mut entries = Vec::new();
        let id_if_empty = 0;
        let log = Log::open(SimDisk(disk), settings, id_if_empty, |entry| entries.push(entry))
            .map_err(|error| format!("its journal would not open: {error}"))?;

        let Some(durable) = self.journals.get(&log.directory_id()) else {
            recorder.exempt(Exemption::NoJournal);
            return Ok(());
        };
        // Unsynced batches that survived an earlier power failure enter the ledger only when the node restarts.
        if log.last() > durable.last_batch {
            recorder.exempt(Exemption::JournalAheadOfLedger);
            return Ok(());
        }

        if log.last() < durable.last_batch || !journals_equivalent(&entries, &durable.entries) {
            return Err(format!(
                "it would not recover its {} fsynced entries",
                durable.entries.len()
            ));
        }
        recorder.count(Topic::Event, <&str>::from(Sometimes::JournalAudited));
        Ok(())
    }
}
