//! Command dispatch: orders each command after the earlier ones that it depends on, and runs it.

use std::{fmt, ops::RangeInclusive};

use super::{
    Session,
    guarantees::Recall,
    pipeline::{Access, Shape},
    write_guard,
};
use crate::{
    core::{
        quorum::Level,
        record::Record,
        ring::RING_SIZE,
        time::Timestamp,
        types::{Key, Slot, Value},
    },
    node::Ports as _,
    resp::{
        codec::reply::{self, Dialect},
        command::{
            Command, RingCommand,
            client::{ClientCommand, Replies},
            cluster::ClusterCommand,
            value_query::Facet,
        },
        glob::{MAX_PATTERN_BYTES, PatternTooLong},
    },
    server::{
        admin::{
            cluster,
            health::{self, Unhealthy},
            info, introspection, ring,
        },
        config::identity,
    },
};

/// Maximum number of a slot's keys from which RANDOMKEY picks.
const MOST_DRAWN: usize = 64;

/// The error for FLUSHALL on a node that was started without `--allow-flush`.
const NO_FLUSH: &str = "ERR FLUSHALL and FLUSHDB are disabled because they delete every key in the cluster; start the node with --allow-flush";

/// Returns whether a command may visit all slots, all connections or thousands of keys. A session runs one such command
/// per turn, so that a pipeline of them cannot monopolize the worker.
fn is_bulk_work(command: &Command<'_>) -> bool {
    matches!(
        command,
        Command::Scan(_)
            | Command::Keys(_)
            | Command::Flush
            | Command::RandomKey
            | Command::Dbsize
            | Command::Info(_)
            | Command::Commands(_)
            | Command::RecordsList { .. }
            | Command::Cluster(ClusterCommand::Keys(..))
            | Command::Client(ClientCommand::List(_) | ClientCommand::Kill { .. })
    )
}

impl Session {
    /// Returns whether writes of one key must be sent one at a time, unless this node is its only replica. Of two
    /// concurrent writes, the first could get the newer version: LINEARIZABLE assigns a version only after a round
    /// trip, and QUORUM and ALL reissue a superseded write.
    pub(crate) fn writes_take_turns(&self) -> bool {
        self.write_level.is_majority()
    }

    /// Returns whether a command must wait for earlier commands of this connection.
    pub(crate) fn must_wait(&self, command: &Command<'_>) -> bool {
        if self.did_bulk_work && is_bulk_work(command) {
            return true;
        }
        let others =
            |key: &Key, access| self.pipeline.must_wait(key, access, || self.is_in_order(key));
        // At SESSION, a read also waits for earlier reads, so that it cannot return an older version than they do. The
        // reads within one command are unordered.
        let in_turn = self.recall.is_some();
        let read = |key: &Key| others(key, Access::Read) || in_turn && others(key, Access::Write);
        let one_by_one = self.writes_take_turns();
        let write =
            |key: &Key| others(key, Access::Write) || one_by_one && others(key, Access::Read);
        match command {
            Command::Get(key) | Command::Look(key, _) | Command::Left(key, _) => read(key),
            Command::Set(key, ..) | Command::RecordsRestore(key, _) => write(key),
            Command::Mget(keys) | Command::Exists(keys) => keys.iter().any(read),
            Command::Mset(pairs) => pairs.iter().any(|(key, _)| write(key)),
            Command::Del(keys) => keys.iter().any(|key| read(key) || write(key)),
            // Commands that concern all keys, or that change or close the connection, wait for all earlier commands.
            Command::Hello(..)
            | Command::Reset
            | Command::Quit
            | Command::Wait
            | Command::Dbsize
            | Command::Scan(_)
            | Command::Keys(_)
            | Command::RandomKey
            | Command::Flush
            | Command::RecordsList { .. }
            | Command::Cluster(ClusterCommand::Count(_) | ClusterCommand::Keys(..))
            | Command::Consistency { .. } => !self.pipeline.is_empty(),
            Command::Ping(_)
            | Command::Echo(_)
            | Command::Commands(_)
            | Command::Info(_)
            | Command::Client(_)
            | Command::Accepted
            | Command::Cluster(_)
            | Command::Time
            | Command::Slow(_)
            | Command::Help(_)
            | Command::ConfigGet(_)
            | Command::Transaction(_)
            | Command::Ring(_) => false,
        }
    }

    pub(crate) fn command(&mut self, command: Command<'_>) {
        let Some(command) = self.outside_a_block(command) else { return };
        self.did_bulk_work |= is_bulk_work(&command);
        match command {
            Command::Get(key) => self.read(Shape::Get, key),
            Command::Look(key, facet) => self.read(Shape::Look(facet), key),
            Command::Mget(keys) => self.read_all(Shape::Mget, keys),
            Command::Exists(keys) => self.read_all(Shape::Exists, keys),
            Command::Left(key, unit) => {
                let now = self.now().micros() / 1_000;
                self.read(Shape::Look(Facet::Left(unit, now)), key);
            }
            Command::Set(key, value, until) => {
                let deadline = until.map(|until| until.deadline(self.now()));
                self.write(key, value.until(deadline));
            }
            Command::Mset(pairs) => self.write_all(pairs),
            Command::Del(keys) => self.delete_within_limit(keys),
            Command::Ping(text) => self.ping(text),
            Command::Echo(text) => self.literal(|out, _| reply::bulk(out, text)),
            Command::Hello(version, name) => self.hello(version, name),
            Command::Client(command) => self.client(command),
            Command::RandomKey => self.random_key(),
            Command::Accepted => self.ok(),
            Command::Cluster(command) => {
                let server = self.server().expect("admission requires a serving node");
                self.literal(|out, dialect| cluster::answer(&server, &command, out, dialect));
            }
            Command::Wait => self.wait_for_owners(),
            Command::Time => self.time(),
            Command::Slow(command) => {
                let door = self.door.clone();
                self.literal(|out, _| door.slow.answer(&command, out));
            }
            Command::Quit => {
                self.ok();
                self.ends = true;
            }
            Command::Reset => {
                self.dialect = Dialect::default();
                self.read_level = self.door.settings.default_read;
                self.recall = Recall::at(self.read_level);
                self.write_level = self.door.settings.default_write;
                self.connection.say(|said| (said.name, said.dialect) = Default::default());
                self.pipeline.deadline = None;
                self.block = None;
                // RESET gets a reply after CLIENT REPLY OFF, but not after SKIP.
                self.pipeline.mutes &= self.replies_wanted == Replies::On;
                self.replies_wanted = Replies::On;
                self.literal(|out, _| reply::simple(out, "RESET"));
            }
            Command::Consistency { read, write } => self.consistency(read, write),
            Command::Help(entry) => self.literal(|out, _| introspection::help(out, entry)),
            Command::Commands(about) => {
                self.literal(|out, d| introspection::commands(out, d, &about))
            }
            Command::ConfigGet(patterns) => self.config_get(&patterns),
            Command::Info(sections) => {
                let text = info::text(&self.door, &sections);
                self.literal(|out, dialect| reply::verbatim(out, &text, dialect));
            }
            Command::Transaction(command) => self.transaction(command),
            Command::Ring(command) => self.ring(&command),
            Command::RecordsList { slots, after, count } => {
                self.list_records(slots, after.as_ref(), count);
            }
            Command::RecordsRestore(key, record) => self.restore(key, record),
            Command::Scan(scan) => self.scan(scan),
            Command::Keys(pattern) => self.list_matching(pattern),
            Command::Flush if self.door.settings.allow_flush => self.list_all(Shape::Flush),
            Command::Flush => self.refuse(&NO_FLUSH),
            Command::Dbsize => {
                let live = self.server().map_or(0, |server| cluster::keys(&server));
                self.literal(|out, _| reply::integer(out, live));
            }
        }
    }

    /// Deletes are allowed above the memory limit, but those of absent keys must not grow the dataset without bound.
    fn delete_within_limit(&mut self, keys: Vec<Key>) {
        let full =
            self.server().and_then(|server| write_guard::check_tombstones(&server, &keys).err());
        self.pipeline.idle_delete_error = full.map(|full| full.to_string().into());
        self.delete(keys);
    }

    /// Runs PING. Probes take PONG to mean healthy, so a node that cannot serve this connection replies with the reason
    /// instead.
    fn ping(&mut self, text: Option<&[u8]>) {
        let level = self.read_level.weaker(self.write_level);
        let health = self.server().map_or(Err(Unhealthy::Loading), |of| health::check(&of, level));
        match (health, text) {
            (Err(why), _) => self.refuse(&why),
            (Ok(()), Some(text)) => self.literal(|out, _| reply::bulk(out, text)),
            (Ok(()), None) => self.literal(|out, _| reply::simple(out, "PONG")),
        }
    }

    /// Runs CONFIG GET. The patterns share one length limit, which bounds the command's work.
    fn config_get(&mut self, patterns: &[&[u8]]) {
        let bytes = patterns.iter().map(|pattern| pattern.len()).sum();
        if bytes > MAX_PATTERN_BYTES {
            return self.refuse(&PatternTooLong(bytes));
        }
        let door = self.door.clone();
        self.literal(|out, dialect| {
            introspection::config_with(out, dialect, patterns, &door.settings, door.max_memory);
        });
    }

    fn ring(&mut self, command: &RingCommand<'_>) {
        let answer = match self.door.node() {
            Some(server) => ring::run(&server, command),
            None => Err(ring::Refusal::NoPlaceYet),
        };
        self.outcomes.refused += u64::from(answer.is_err());
        self.literal(|out, _| match (answer, command) {
            (Ok(text), RingCommand::Show) => reply::bulk(out, text.as_bytes()),
            (Ok(text), _) => reply::simple(out, &text),
            (Err(why), _) => reply::error(out, &format!("ERR {why}")),
        });
    }

    /// Runs RECORDS LIST. The reply holds the cluster id, the node id, the epoch and a last-page flag, then each
    /// record's key, timestamp, node, value and expiry time.
    fn list_records(&mut self, slots: RangeInclusive<u16>, after: Option<&Key>, count: usize) {
        let server = self.server().expect("admission requires a serving node");
        let cluster = server.node.ring().cluster().to_string();
        let id = server.node.id().to_string();
        match server.node.page(slots, after, count) {
            Ok(page) => self.literal(|out, dialect| {
                reply::array(out, 4 + 5 * page.records.len());
                for text in [cluster.as_str(), &id, &page.epoch.0.to_string()] {
                    reply::bulk(out, text.as_bytes());
                }
                reply::integer(out, page.is_last.into());
                for (key, Record { version, value }) in &page.records {
                    reply::bulk(out, key.as_bytes());
                    reply::bulk(out, version.timestamp.0.to_string().as_bytes());
                    reply::bulk(out, version.node.to_string().as_bytes());
                    match value {
                        Some(value) => reply::bulk(out, value.as_bytes()),
                        None => reply::null(out, dialect),
                    }
                    match value.as_ref().and_then(Value::deadline) {
                        Some(deadline) => {
                            reply::bulk(out, deadline.as_millis().to_string().as_bytes());
                        }
                        None => reply::null(out, dialect),
                    }
                }
            }),
            Err(why) => self.literal(|out, _| reply::error(out, &format!("TRYAGAIN {why}"))),
        }
    }

    fn hello(&mut self, version: Option<u8>, name: Option<&[u8]>) {
        if let Some(Err(why)) = name.map(|name| self.set_name(name)) {
            return self.literal(|out, _| reply::error(out, &why));
        }
        let dialect = match version {
            Some(3) => Dialect::Resp3,
            Some(_) => Dialect::Resp2,
            None => self.dialect,
        };
        self.dialect = dialect;
        self.connection.say(|said| said.dialect = dialect);
        let (number, mode) = (self.connection.number, self.door.settings.mode());
        self.literal(|out, dialect| introspection::hello(out, dialect, number, mode));
    }

    fn consistency(&mut self, read: Option<Level>, write: Option<Level>) {
        if read.is_none() && write.is_none() {
            let (read, write) = (self.read_level.to_string(), self.write_level.to_string());
            return self.literal(|out, dialect| {
                reply::map(out, 2, dialect);
                for text in ["read", &read, "write", &write] {
                    reply::bulk(out, text.as_bytes());
                }
            });
        }
        if let Some(level) = read.filter(|level| *level != self.read_level) {
            self.read_level = level;
            self.recall = Recall::at(level);
        }
        self.write_level = write.unwrap_or(self.write_level);
        self.ok();
    }

    /// Runs RANDOMKEY: picks one of this node's live keys from the first non-empty slot, starting at a random slot.
    fn random_key(&mut self) {
        let server = self.server().expect("admission requires a serving node");
        let (node, random) = (&server.node, identity::random());
        let first = random % u64::from(RING_SIZE);
        let slots = (0..RING_SIZE).map(|slot| (first + u64::from(slot)) % u64::from(RING_SIZE));
        let slots = slots.map(|slot| Slot(u16::try_from(slot).expect("a slot fits in u16")));
        let mut keys = Some(slots).filter(|_| node.counts().1 > 0).into_iter().flatten();
        let keys =
            keys.find_map(|slot| Some(node.keys_in(slot, MOST_DRAWN)).filter(|k| !k.is_empty()));
        let key = keys.map(|mut keys| {
            let place = usize::try_from(random >> 32).unwrap_or_default() % keys.len();
            keys.swap_remove(place)
        });
        self.literal(|out, dialect| match &key {
            Some(key) => reply::bulk(out, key.as_bytes()),
            None => reply::null(out, dialect),
        });
    }

    /// Runs WAIT: replies with the number of other replicas known to have every acknowledged write of this connection.
    /// It never blocks, because each write waited for its replicas before its own reply.
    fn wait_for_owners(&mut self) {
        let server = self.server().expect("admission requires a serving node");
        let ring = server.node.ring();
        let owners = ring.replication().min(ring.members().len());
        let have = self.weakest_write.unwrap_or(self.write_level).count_of(owners);
        self.literal(|out, _| reply::integer(out, have - 1));
    }

    /// Returns the node's wall-clock time.
    fn now(&self) -> Timestamp {
        let server = self.server().expect("admission requires a serving node");
        server.node.ports().now()
    }

    fn time(&mut self) {
        let micros = self.now().micros();
        self.literal(|out, _| {
            reply::array(out, 2);
            for part in [micros / 1_000_000, micros % 1_000_000] {
                reply::bulk(out, part.to_string().as_bytes());
            }
        });
    }

    fn ok(&mut self) {
        self.literal(|out, _| reply::simple(out, "OK"));
    }

    /// Rejects a command with an error, and aborts any open MULTI block.
    pub(crate) fn refuse(&mut self, error: &impl fmt::Display) {
        self.outcomes.refused += 1;
        self.block.iter_mut().for_each(|block| block.is_spoilt = true);
        self.literal(|out, _| reply::error(out, &error.to_string()));
    }
}
