//! Command dispatch: orders each command after the earlier ones that it depends on, and runs it.
//!
//! A *plain* request is one that is not conditional. A *parked* one waits for its key while later commands go ahead.
//! Admission (`start.rs`) rejects data commands while no node serves, so their handlers expect a node.

use std::{fmt, ops::RangeInclusive};

use super::{
    Session,
    guarantees::SessionVersions,
    pipeline::{Access, ReplyKind, results::bulk_or_null},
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
        codec::{
            args::Args,
            reply::{self, Dialect},
        },
        command::{
            Command, RingCommand,
            client::{ClientCommand, ReplyMode},
            cluster::ClusterCommand,
            value_query::ValueQuery,
        },
        glob::{MAX_PATTERN_BYTES, PatternTooLong},
        table::verb::AdminVerb,
    },
    server::{
        admin::{
            cluster,
            health::{self, Unhealthy},
            info, introspection, ring,
        },
        config::identity,
        state::Server,
    },
};

/// Maximum number of a slot's keys from which RANDOMKEY picks.
const RANDOM_KEY_SAMPLE: usize = 64;

/// Maximum number of keys that RANDOMKEY and CLUSTER GETKEYSINSLOT examine for a user who may not read them all.
const MAX_EXAMINED_KEYS: usize = 65_536;

/// The error for FLUSHALL on a node that was started without `--allow-flush`.
const FLUSH_DISABLED: &str = "ERR FLUSHALL and FLUSHDB are disabled because they delete every key in the cluster; start the node with --allow-flush";

/// Redis's error for HELLO before a login.
const HELLO_NOAUTH: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time";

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
    pub(crate) fn serializes_writes(&self) -> bool {
        self.write_level.is_majority()
    }

    /// Returns whether a plain read or write must wait for this connection's earlier requests of its key.
    ///
    /// At SESSION, a read also waits for earlier reads, so that it cannot return an older version than they do. The reads
    /// within one command are unordered.
    #[inline]
    pub(super) fn must_wait_for_key(&self, key: &Key, access: Access) -> bool {
        let conflicts = |kind| self.pipeline.must_wait(key, kind, || self.is_in_order(key));

        // Reads conflict with writes. To wait for requests of its own kind too, a request is also checked as the other kind.
        let (own_kind, other_kind) = match access {
            Access::Write => (Access::Write, Access::Read),
            _ => (Access::Read, Access::Write),
        };
        if conflicts(own_kind) {
            return true;
        }

        let waits_for_own_kind = if access == Access::Write {
            self.serializes_writes()
        } else {
            self.versions.is_some() // Versions are tracked only at SESSION.
        };
        waits_for_own_kind && conflicts(other_kind)
    }

    /// Returns whether a command must wait for earlier commands of this connection.
    pub(crate) fn must_wait(&self, command: &Command<'_>) -> bool {
        if self.did_bulk_work && is_bulk_work(command) {
            return true;
        }

        let read_waits = |key: &Key| self.must_wait_for_key(key, Access::Read);
        let write_waits = |key: &Key| self.must_wait_for_key(key, Access::Write);
        match command {
            // A conditional command takes more round trips than a plain write, which would overtake it on another key.
            Command::Set(..) | Command::Mset(_) | Command::Del(_)
                if self.pipeline.has_updates() =>
            {
                true
            }
            // WATCH raises a weak read to QUORUM. If the read were parked, a later command could end the watch first.
            Command::Get(key) | Command::Look(key, _) | Command::Left(key, _)
                if self.watch.is_some() && !self.read_level.is_majority() =>
            {
                read_waits(key)
            }
            // GET, STRLEN (`Look`), TTL (`Left`) and SET do not block the connection: their requests are parked.
            Command::Get(_) | Command::Look(..) | Command::Left(..) | Command::Set(..) => false,
            Command::RecordsRestore(key, _) => write_waits(key),
            Command::Mget(keys) | Command::Exists(keys) => keys.iter().any(read_waits),
            Command::Mset(pairs) => pairs.iter().any(|(key, _)| write_waits(key)),
            Command::Del(keys) => keys.iter().any(|key| read_waits(key) || write_waits(key)),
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

    /// Runs a command that has passed admission, and need not wait.
    pub(crate) fn command(&mut self, command: Command<'_>) {
        self.did_bulk_work |= is_bulk_work(&command);

        match command {
            Command::Get(key) => self.read(ReplyKind::Get, key),
            Command::Look(key, query) => self.read(ReplyKind::Query(query), key),
            Command::Mget(keys) => self.read_all(ReplyKind::Mget, keys),
            Command::Exists(keys) => self.read_all(ReplyKind::Exists, keys),
            Command::Left(key, unit) => {
                let now_ms = self.now().micros() / 1_000;
                self.read(ReplyKind::Query(ValueQuery::Left(unit, now_ms)), key);
            }
            Command::Set(key, value, expiry) => {
                let deadline = expiry.map(|expiry| expiry.deadline(self.now()));
                self.write(key, value.until(deadline));
            }
            Command::Mset(pairs) => self.write_all(pairs),
            Command::Del(keys) => self.delete(keys),
            Command::Ping(text) => self.ping(text),
            Command::Echo(text) => self.reply_with(|out, _| reply::bulk(out, text)),
            Command::Hello(version, name) => self.hello(version, name),
            Command::Client(command) => self.client(command),
            Command::RandomKey => self.random_key(),
            Command::Accepted => self.ok(),
            Command::Cluster(ClusterCommand::Keys(slot, count)) if !self.auth.is_unrestricted() => {
                self.readable_keys_in(slot, count)
            }
            Command::Cluster(command) => {
                let server = self.server().expect("admission requires a serving node");
                self.reply_with(|out, dialect| {
                    cluster::encode_reply(&server, &command, out, dialect)
                });
            }
            Command::Wait => self.wait_for_replicas(),
            Command::Time => self.time(),
            Command::Slow(command) => {
                let process = self.process.clone();
                self.reply_with(|out, _| process.slowlog.execute(&command, out));
            }
            Command::Quit => {
                self.ok();
                self.is_closing = true;
            }
            Command::Reset => self.reset(),
            Command::Consistency { read, write } => self.consistency(read, write),
            Command::Help(entry) => self.reply_with(|out, _| introspection::help(out, entry)),
            Command::Commands(about) => {
                self.reply_with(|out, dialect| introspection::commands(out, dialect, &about))
            }
            Command::ConfigGet(patterns) => self.config_get(&patterns),
            Command::Info(sections) => {
                let text = info::text(&self.process, &sections);
                self.reply_with(|out, dialect| reply::verbatim(out, &text, dialect));
            }
            Command::Transaction(command) => self.transaction(command),
            Command::Ring(command) => self.ring(&command),
            Command::RecordsList { slots, after, count } => {
                self.list_records(slots, after.as_ref(), count);
            }
            Command::RecordsRestore(key, record) => self.restore(key, record),
            Command::Scan(scan) => self.scan(scan),
            Command::Keys(pattern) => self.list_matching(pattern),
            Command::Flush if self.process.settings.allow_flush => self.list_all(ReplyKind::Flush),
            Command::Flush => self.refuse(&FLUSH_DISABLED),
            Command::Dbsize => self.count_keys(),
        }
    }

    /// Runs RESET: returns the connection's settings and its user to their defaults, and ends its transaction.
    fn reset(&mut self) {
        self.dialect = Dialect::default();
        self.read_level = self.process.settings.default_read;
        self.versions = SessionVersions::for_level(self.read_level);
        self.write_level = self.process.settings.default_write;
        self.connection.with_info(|info| {
            info.name = String::new();
            info.dialect = Dialect::default();
        });
        self.pipeline.deadline = None;

        self.multi = None;
        self.watch = None;
        self.log_out();

        // RESET gets a reply after CLIENT REPLY OFF, but not after SKIP.
        if self.reply_mode != ReplyMode::On {
            self.pipeline.is_muted = false;
        }
        self.reply_mode = ReplyMode::On;
        self.reply_with(|out, _| reply::simple(out, "RESET"));
    }

    /// Runs PING. Probes take PONG to mean healthy, so a node that cannot serve this connection replies with the reason
    /// instead.
    fn ping(&mut self, text: Option<&[u8]>) {
        let level = self.read_level.weaker(self.write_level);
        let health =
            self.server().map_or(Err(Unhealthy::Loading), |server| health::check(&server, level));
        match (health, text) {
            (Err(error), _) => self.refuse(&error),
            (Ok(()), Some(text)) => self.reply_with(|out, _| reply::bulk(out, text)),
            (Ok(()), None) => self.reply_with(|out, _| reply::simple(out, "PONG")),
        }
    }

    /// Runs CONFIG GET. The patterns share one length limit, which bounds the command's work.
    fn config_get(&mut self, patterns: &[&[u8]]) {
        let bytes = patterns.iter().map(|pattern| pattern.len()).sum();
        if bytes > MAX_PATTERN_BYTES {
            return self.refuse(&PatternTooLong(bytes));
        }

        let process = self.process.clone();
        self.reply_with(|out, dialect| {
            introspection::config(
                out,
                dialect,
                patterns,
                &process.settings,
                process.max_memory,
                process.availability_zone().as_ref(),
            );
        });
    }

    /// Parses and runs a command, whose arguments satisfy its arity. An operator's spare connection may run it too.
    pub(super) fn run_admin(&mut self, verb: AdminVerb, args: Args<'_>) {
        let Some(server) = self.server() else { return self.refuse(&health::LOADING) };

        match ring::run_admin(&server, verb, args) {
            Ok(None) => self.ok(),
            Ok(Some(report)) => self.reply_with(|out, _| reply::bulk(out, report.as_bytes())),
            Err(error) => self.refuse(&format!("ERR {error}")),
        }
    }

    /// Runs RING, which also works on a node that does not serve yet.
    fn ring(&mut self, command: &RingCommand<'_>) {
        let result = match self.process.node() {
            Some(server) => ring::run(&server, command),
            None => Err(ring::RingError::NotJoinedYet),
        };

        if result.is_err() {
            self.counters.refused += 1;
        }
        self.reply_with(|out, _| match (result, command) {
            (Ok(text), RingCommand::Show) => reply::bulk(out, text.as_bytes()),
            (Ok(text), _) => reply::simple(out, &text),
            (Err(error), _) => reply::error(out, &format!("ERR {error}")),
        });
    }

    /// Runs RECORDS LIST. The reply holds the cluster id, the node id, the epoch and a last-page flag, then each
    /// record's key, timestamp, node, value and expiry time.
    fn list_records(&mut self, slots: RangeInclusive<u16>, after: Option<&Key>, count: usize) {
        let server = self.server().expect("admission requires a serving node");
        let cluster = server.node.ring().cluster().to_string();
        let id = server.node.id().to_string();

        match server.node.page(slots, after, count) {
            Ok(page) => self.reply_with(|out, dialect| {
                // Four fields of the page, then five for each record.
                reply::array(out, 4 + 5 * page.records.len());
                for text in [cluster.as_str(), &id, &page.epoch.0.to_string()] {
                    reply::bulk(out, text.as_bytes());
                }
                reply::integer(out, page.is_last.into());

                for (key, record) in &page.records {
                    encode_record(out, key, record, dialect);
                }
            }),
            Err(error) => self.reply_with(|out, _| reply::error(out, &format!("TRYAGAIN {error}"))),
        }
    }

    /// Runs HELLO, with the RESP version and the connection name that it sets, if any.
    fn hello(&mut self, version: Option<u8>, name: Option<&[u8]>) {
        if self.auth.user().is_none() {
            return self.refuse(&HELLO_NOAUTH);
        }
        if let Some(name) = name
            && let Err(error) = self.set_name(name)
        {
            return self.reply_with(|out, _| reply::error(out, &error));
        }

        let dialect = match version {
            Some(3) => Dialect::Resp3,
            Some(_) => Dialect::Resp2,
            None => self.dialect,
        };
        self.dialect = dialect;
        self.connection.with_info(|info| info.dialect = dialect);

        let number = self.connection.id;
        let mode = self.process.settings.mode();
        let zone = self.process.availability_zone();
        self.reply_with(|out, dialect| {
            introspection::hello(out, dialect, number, mode, zone.as_ref())
        });
    }

    /// Runs CONSISTENCY: sets the levels that are given.
    fn consistency(&mut self, read: Option<Level>, write: Option<Level>) {
        // Without arguments, the command reports the levels.
        if read.is_none() && write.is_none() {
            let read = self.read_level.to_string();
            let write = self.write_level.to_string();
            return self.reply_with(|out, dialect| {
                reply::map(out, 2, dialect);
                for text in ["read", &read, "write", &write] {
                    reply::bulk(out, text.as_bytes());
                }
            });
        }

        // Selecting SESSION again keeps the versions seen so far.
        if let Some(level) = read
            && level != self.read_level
        {
            self.read_level = level;
            self.versions = SessionVersions::for_level(level);
        }
        self.write_level = write.unwrap_or(self.write_level);
        self.ok();
    }

    /// Runs RANDOMKEY: picks one of this node's live keys from the first non-empty slot, starting at a random slot.
    fn random_key(&mut self) {
        let server = self.server().expect("admission requires a serving node");
        let random = identity::random();
        let (_records, live_keys) = server.node.counts();
        let key = if live_keys > 0 { self.pick_key(&server, random) } else { None };

        self.reply_with(|out, dialect| match &key {
            Some(key) => reply::bulk(out, key.as_bytes()),
            None => reply::null(out, dialect),
        });
    }

    /// Picks a key that the user may read. The low bits of `random` choose the first slot, and its high bits the key.
    fn pick_key(&self, server: &Server, random: u64) -> Option<Key> {
        let first = u16::try_from(random % u64::from(RING_SIZE)).expect("a slot fits in u16");
        let mut examined = 0;

        for slot in (first..RING_SIZE).chain(0..first) {
            let limit = knob!(RANDOM_KEY_SAMPLE).min(MAX_EXAMINED_KEYS - examined);
            let mut keys = server.node.keys_in(Slot(slot), limit);
            examined += keys.len();

            self.auth.hide_keys(&mut keys);
            if !keys.is_empty() {
                let index = usize::try_from(random >> 32).unwrap_or_default() % keys.len();
                return Some(keys.swap_remove(index));
            }
        }
        None
    }

    /// Runs CLUSTER GETKEYSINSLOT for a user who may not read every key.
    fn readable_keys_in(&mut self, slot: Slot, count: usize) {
        let server = self.server().expect("admission requires a serving node");
        let mut keys = server.node.keys_in(slot, MAX_EXAMINED_KEYS);
        self.auth.hide_keys(&mut keys);
        let keys: Vec<&[u8]> = keys.iter().take(count).map(Key::as_bytes).collect();
        self.reply_with(|out, _| reply::command(out, &keys));
    }

    /// Runs WAIT: replies with the number of other replicas known to have every acknowledged write of this connection.
    /// It never blocks, because each write waited for its replicas before its own reply.
    fn wait_for_replicas(&mut self) {
        let server = self.server().expect("admission requires a serving node");
        let ring = server.node.ring();
        let owners = ring.replication().min(ring.members().len());
        let acked = self.weakest_write.unwrap_or(self.write_level).count_of(owners);
        self.reply_with(|out, _| reply::integer(out, acked - 1));
    }

    /// Returns the node's wall-clock time.
    fn now(&self) -> Timestamp {
        let server = self.server().expect("admission requires a serving node");
        server.node.ports().now()
    }

    /// Runs TIME: replies with the seconds since the Unix epoch, and the remaining microseconds.
    fn time(&mut self) {
        let micros = self.now().micros();
        self.reply_with(|out, _| {
            reply::array(out, 2);
            for part in [micros / 1_000_000, micros % 1_000_000] {
                reply::bulk(out, part.to_string().as_bytes());
            }
        });
    }

    pub(super) fn ok(&mut self) {
        self.reply_with(|out, _| reply::simple(out, "OK"));
    }

    /// Rejects a command with an error, and aborts any open MULTI block.
    pub(crate) fn refuse(&mut self, error: &impl fmt::Display) {
        self.counters.refused += 1;
        if let Some(multi) = &mut self.multi {
            multi.is_aborted = true;
        }
        self.reply_with(|out, _| reply::error(out, &error.to_string()));
    }
}

/// Encodes the five fields of a record in the reply to RECORDS LIST.
fn encode_record(out: &mut Vec<u8>, key: &Key, record: &Record, dialect: Dialect) {
    let Record { version, value } = record;
    reply::bulk(out, key.as_bytes());
    reply::bulk(out, version.timestamp.0.to_string().as_bytes());
    reply::bulk(out, version.node.to_string().as_bytes());

    bulk_or_null(out, value.as_ref(), dialect);
    match value.as_ref().and_then(Value::deadline) {
        Some(expiry) => reply::bulk(out, expiry.as_millis().to_string().as_bytes()),
        None => reply::null(out, dialect),
    }
}
