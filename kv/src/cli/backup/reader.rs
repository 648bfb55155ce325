//! Reads the records of a running cluster, with their versions, from a majority of each slot's replicas.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::RangeInclusive,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use serde::Deserialize;

use crate::{
    cli::{
        args::ConnectArgs,
        client::{AccessDenied, Connection, OptionNames, error_message, print_diagnostic},
    },
    core::{
        record::{Record, Version},
        ring::{RING_SIZE, slot_of},
        time::{Deadline, Timestamp},
        types::{Key, Slot, Value},
    },
    resp::{codec::reply_parser::RespValue, command::MAX_LISTED_RECORDS},
};

/// After retrying for this long, the command prints the cause.
const REPORT_RETRY_AFTER: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Time for a new ring to reach every member that is not partitioned.
const RING_SETTLE_TIME: Duration = Duration::from_secs(10);

/// The fields of the RING reply that a backup needs.
#[derive(Deserialize)]
struct Ring {
    cluster: String,
    epoch: u64,
    members: Vec<Member>,
    /// The members of each old replica set.
    replica_sets: Vec<String>,
}

#[derive(Deserialize)]
struct Member {
    id: String,
    client: Option<String>,
    state: String,
}

impl Ring {
    /// Says which slots lack a majority of their replicas without these members, if any do.
    fn lacks_quorum(&self, unreachable: &BTreeSet<String>) -> Option<String> {
        let lacking = self.replica_sets.iter().find(|set| {
            let missing = set.split(' ').filter(|id| unreachable.contains(*id)).count();
            2 * missing >= set.split(' ').count()
        });
        lacking.map(|set| format!("the slots on {set} need a majority of these"))
    }
}

/// The newest record of each key in a range of slots.
type NewestRecords = BTreeMap<(Slot, Key), Record>;

pub struct ClusterReader<'a> {
    connect: &'a ConnectArgs,
    timeout: Duration,
    pub cluster: String,
    /// The client addresses from which the ring is requested. The first is that of the last node that replied.
    contacts: VecDeque<String>,
    /// Open connections, by client address.
    connections: BTreeMap<String, Connection>,
    /// Members that were unreachable during the last read. They are skipped for as long as the others suffice.
    skipped: BTreeSet<String>,
    /// Members that were unreachable during any read, for the final report.
    pub unreachable: BTreeSet<String>,
    /// Slots per read, adapted to the amount of data in them.
    slots_per_read: u16,
}

/// After a read of at least this many bytes, the next one covers fewer slots.
const LARGE_READ_BYTES: usize = 32 * 1024 * 1024;
/// After a read of at most this many bytes, the next one covers more slots.
const SMALL_READ_BYTES: usize = LARGE_READ_BYTES / 8;

impl<'a> ClusterReader<'a> {
    /// Connects to a cluster. A read is retried for `timeout`.
    pub fn connect(connect: &'a ConnectArgs, timeout: Duration) -> Result<Self> {
        let mut reader = Self {
            connect,
            timeout,
            cluster: String::new(),
            contacts: VecDeque::from([connect.address().into()]),
            connections: BTreeMap::new(),
            skipped: BTreeSet::new(),
            unreachable: BTreeSet::new(),
            slots_per_read: 1,
        };
        reader.cluster = reader.ring()?.cluster;
        Ok(reader)
    }

    /// Iterates over the newest records of these slots, in chunks that fit in memory.
    pub fn chunks(
        &mut self,
        slots: RangeInclusive<u16>,
    ) -> impl Iterator<Item = Result<Vec<(Key, Record)>>> {
        let mut next = Some(*slots.start());
        std::iter::from_fn(move || {
            let first = next.filter(|first| first <= slots.end())?;
            let last = (first + (self.slots_per_read - 1)).min(*slots.end());
            next = last.checked_add(1);
            Some(self.slots(&(first..=last)))
        })
    }

    /// Requests the ring from the first contact that has it, and adds its members to the contacts.
    fn ring(&mut self) -> Result<Ring> {
        let mut result = self.ring_of_first_contact();
        for _ in 1..self.contacts.len() {
            if result.is_ok() {
                break;
            }
            self.contacts.rotate_left(1);
            result = self.ring_of_first_contact();
        }

        let ring = result?;
        for client in ring.members.iter().filter_map(|member| member.client.as_ref()) {
            if !self.contacts.contains(client) {
                self.contacts.push_back(client.clone());
            }
        }
        Ok(ring)
    }

    fn ring_of_first_contact(&mut self) -> Result<Ring> {
        let contact = self.contacts[0].clone();
        let ring: Ring = match self.request(&contact, &[b"RING".to_vec()])? {
            RespValue::Bytes(text) => serde_json::from_slice(&text)?,
            other => bail!(error_message(other)),
        };

        // The first ring decides which cluster is read.
        ensure!(
            self.cluster.is_empty() || ring.cluster == self.cluster,
            "{contact} now belongs to cluster {}, not {}",
            ring.cluster,
            self.cluster
        );
        Ok(ring)
    }

    /// Sends a command to a node. Drops the connection if it fails.
    fn request(&mut self, address: &str, command: &[Vec<u8>]) -> Result<RespValue> {
        let mut connection = match self.connections.remove(address) {
            Some(connection) => connection,
            None => Connection::connect_to(self.connect, address, OptionNames::NODE)?,
        };
        let reply = connection.request(command)?;
        self.connections.insert(address.to_string(), connection);
        Ok(reply)
    }

    /// Reads a range of slots, and adapts the size of the next range.
    fn slots(&mut self, slots: &RangeInclusive<u16>) -> Result<Vec<(Key, Record)>> {
        let newest_records = self.read_with_retries(slots)?;
        let newest_records: Vec<(Key, Record)> =
            newest_records.into_iter().map(|((_, key), record)| (key, record)).collect();
        let bytes: usize = newest_records.iter().map(|(key, record)| record.bytes(key)).sum();
        match bytes {
            // Four times as many such slots still stay below the limit.
            0..=SMALL_READ_BYTES => self.slots_per_read = (4 * self.slots_per_read).min(256),
            LARGE_READ_BYTES.. => self.slots_per_read = (self.slots_per_read / 4).max(1),
            _ => {}
        }
        Ok(newest_records)
    }

    /// Reads a range of slots, retrying until the timeout while the ring changes or too many members are unreachable.
    fn read_with_retries(&mut self, slots: &RangeInclusive<u16>) -> Result<NewestRecords> {
        let started = Instant::now();
        let timeout = self.timeout;
        let mut is_reported = false;
        loop {
            match self.try_read(slots, started.elapsed() < RING_SETTLE_TIME.min(timeout / 2)) {
                Ok(newest_records) => return Ok(newest_records),
                Err(error) if started.elapsed() > timeout || error.is::<AccessDenied>() => {
                    return Err(error.context(format!(
                        "cannot read slots {} to {}",
                        slots.start(),
                        slots.end()
                    )));
                }
                Err(error) => {
                    if !is_reported && started.elapsed() > REPORT_RETRY_AFTER {
                        is_reported = true;
                        print_diagnostic(&format_args!(
                            "retrying for up to {} s: {error:#}",
                            timeout.as_secs_f64()
                        ));
                    }
                    std::thread::sleep(RETRY_DELAY);
                }
            }
        }
    }

    /// Reads a range of slots from all reachable members. While `may_settle` holds, a member at another epoch fails the
    /// attempt instead of counting as unreachable, so that records held only by that member are not missed.
    fn try_read(&mut self, slots: &RangeInclusive<u16>, may_settle: bool) -> Result<NewestRecords> {
        let ring = self.ring()?;
        let mut newest_records = NewestRecords::new();
        let mut unreachable = Vec::new();
        // A joining member has no records that the others lack.
        for member in ring.members.iter().filter(|member| member.state != "Joining") {
            let read = match &member.client {
                _ if self.skipped.contains(&member.id) => {
                    Err(anyhow!("unreachable in the last read"))
                }
                Some(client) => {
                    self.read(client, (&member.id, ring.epoch), slots, &mut newest_records)
                }
                None => Err(anyhow!("its client address is unknown")),
            };
            match read {
                Ok(()) => {}
                Err(error) if may_settle && error.is::<RingChanged>() => return Err(error),
                Err(error) => unreachable.push((member.id.clone(), error)),
            }
        }
        let ids: BTreeSet<String> = unreachable.iter().map(|(id, _)| id.clone()).collect();
        if let Some(reason) = ring.lacks_quorum(&ids) {
            // The next attempt contacts every member again.
            self.skipped.clear();
            let (id, error) = unreachable.pop().expect("a member is unreachable");
            return Err(error.context(format!(
                "{} of {} members could not be read, including {id}; {reason}",
                ids.len(),
                ring.members.len()
            )));
        }
        self.skipped = ids;
        self.unreachable.extend(self.skipped.iter().cloned());
        Ok(newest_records)
    }

    /// Merges one member's records of these slots into `newest_records`.
    fn read(
        &mut self,
        client: &str,
        (id, epoch): (&str, u64),
        slots: &RangeInclusive<u16>,
        newest_records: &mut NewestRecords,
    ) -> Result<()> {
        let numbers = [slots.start(), slots.end()].map(ToString::to_string);
        let mut command: Vec<Vec<u8>> = [b"RECORDS", &b"LIST"[..]].map(<[u8]>::to_vec).to_vec();
        command.extend(
            numbers.into_iter().chain([MAX_LISTED_RECORDS.to_string()]).map(String::into_bytes),
        );
        loop {
            let page = match self.request(client, &command)? {
                RespValue::All(answers) => {
                    Page::parse(answers).context("invalid reply to RECORDS LIST")?
                }
                RespValue::Error(error) if error.starts_with("TRYAGAIN") => bail!(RingChanged),
                other => bail!(error_message(other)),
            };
            // Another process may have taken over the address of a failed member.
            let is_expected_node = page.cluster == self.cluster && page.id == id;
            ensure!(
                is_expected_node,
                "its address is used by {} of cluster {}",
                page.id,
                page.cluster
            );
            ensure!(page.epoch == epoch, RingChanged);
            if let Some((key, _)) = page.records.last() {
                command.truncate(5);
                command.push(key.as_bytes().to_vec());
            }
            for (key, record) in page.records {
                let slot = slot_of(key.as_bytes(), RING_SIZE);
                let newest = newest_records.entry((slot, key)).or_insert_with(|| record.clone());
                if record.version > newest.version {
                    *newest = record;
                }
            }
            if page.is_last {
                return Ok(());
            }
        }
    }
}

/// A member's epoch differs from that of the connected node.
#[derive(Debug, thiserror::Error)]
#[error("the ring changed during the read")]
struct RingChanged;

/// A reply to RECORDS LIST.
struct Page {
    cluster: String,
    id: String,
    epoch: u64,
    is_last: bool,
    records: Vec<(Key, Record)>,
}

impl Page {
    fn parse(answers: Vec<RespValue>) -> Option<Self> {
        let mut answers = answers.into_iter();
        let mut text = || answers.next()?.text();
        let cluster = text()?;
        let id = text()?;
        let epoch = text()?;
        let RespValue::Number(is_last) = answers.next()? else { return None };
        let mut records = Vec::new();
        while let Some(key) = answers.next() {
            let RespValue::Bytes(key) = key else { return None };
            let time = answers.next()?.text()?;
            let node = answers.next()?.text()?;
            let value = match answers.next()? {
                RespValue::Bytes(value) => Some(Value::trusted(&value)),
                RespValue::Nothing => None,
                _ => return None,
            };
            let deadline = match answers.next()? {
                RespValue::Bytes(ms) => Some(std::str::from_utf8(&ms).ok()?.parse::<u64>().ok()?),
                RespValue::Nothing => None,
                _ => return None,
            };
            let deadline = deadline.map(Deadline::try_from).transpose().ok()?;
            let value = value.map(|value| value.until(deadline));
            let timestamp = Timestamp(time.parse().ok()?);
            let version = Version { timestamp, node: node.parse().ok()? };
            records.push((Key::trusted(&key), Record { version, value }));
        }
        let is_last = is_last == 1;
        // An empty page that is not the last would be requested forever.
        (is_last || !records.is_empty()).then_some(())?;
        Some(Self { cluster, id, epoch: epoch.parse().ok()?, is_last, records })
    }
}
