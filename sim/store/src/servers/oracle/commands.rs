//! Command generation from the server's command table.
//!
//! Each generator returns [`Step`]s: commands, each with what the oracle expects of its reply. A *silent* step
//! expects no reply. An entry that is repeated in a list for `pick` is drawn more often. No member has the id
//! `n9999`.

use kv::{
    core::{quorum::Level, ring::RING_SIZE, time::Timestamp},
    resp::{
        table::{
            COMMANDS,
            spec::CommandSpec,
            unsupported::UNSUPPORTED,
            verb::{AccessVerb, AdminVerb, ClientSubcommand, ClusterSubcommand, Verb},
        },
        ttl::Unit,
    },
};
use sim_engine::low_level::swarm::pick;

use super::{
    Oracle,
    check::{CURSORS_PER_SLOT, cursor_of},
    model::Stored,
    step::{Expect, Query, Step, Ttl},
};
use crate::reference::slot_of;
use crate::{
    scenario::Storage,
    servers::{client::reply_parser::Reply, recorder::wall_us},
};

/// An expiry time that no run reaches, in Unix seconds.
const FAR_FUTURE_S: u64 = 5_000_000_000;
/// The number of frequent commands, with which the table begins.
const FREQUENT_COMMANDS: usize = 7;
const HOUR_US: u64 = 3_600_000_000;
/// The server's limit on the name of a connection.
const MAX_CLIENT_NAME_BYTES: usize = 256;

fn bulk(text: &str) -> Reply {
    Reply::Bulk(text.into())
}

/// Returns the words that name a command or subcommand.
fn name(spec: &CommandSpec) -> Vec<&'static str> {
    spec.name.split('|').collect()
}

/// Returns the length of a unit in milliseconds.
fn millis(unit: Unit) -> u64 {
    if unit == Unit::Seconds { 1_000 } else { 1 }
}

impl Oracle {
    /// Generates the next commands of a pipeline: usually one that accesses keys.
    pub(super) fn draw_steps(&mut self) -> Vec<Step> {
        let all = COMMANDS.iter().flat_map(|spec| [spec].into_iter().chain(spec.subcommands));

        // One roll chooses among the frequent commands (40%), those with keys (15%), SCAN (7%) and all commands. Its
        // top 8% make the command invalid.
        let roll = self.random.random_range(0..100);
        let is_invalid = roll >= 92;
        let specs: Vec<&CommandSpec> = match roll {
            0..40 => COMMANDS[..FREQUENT_COMMANDS].iter().collect(),
            40..55 => all.filter(|spec| spec.keys.is_some()).collect(),
            55..62 => all.filter(|spec| spec.verb == Verb::Scan).collect(),
            _ => all.collect(),
        };

        let spec = pick(&specs, &mut self.random);
        if is_invalid { vec![self.invalid(spec)] } else { self.steps(spec) }
    }

    /// Generates a plain GET or SET, which may take the fast path.
    pub(super) fn plain_step(&mut self) -> Step {
        let key = self.key();
        if self.random.random_bool(0.5) {
            return Step::new(&["GET", &key], Expect::Read(key.clone(), Query::Value));
        }

        let value = self.value();
        let expect = Expect::Write(vec![(key.clone(), value.clone())], Ttl::None);
        Step::new(&["SET", &key, &value], expect)
    }

    /// Generates an MSET of these keys.
    pub(super) fn mset(&mut self, keys: Vec<String>) -> Step {
        let pairs: Vec<(String, String)> =
            keys.into_iter().map(|key| (key, self.value())).collect();
        let words = pairs.clone().into_iter().flat_map(|(key, value)| [key, value]);
        Step::new(&["MSET"], Expect::Write(pairs, Ttl::None)).with(words)
    }

    /// Generates a SCAN from a cursor.
    pub(super) fn scan(&mut self, cursor: u64, count: u32) -> Step {
        let suffix = pick(&["", "", "1"], &mut self.random);
        let words = ["SCAN", &cursor.to_string(), "COUNT", &count.to_string()];
        let step = Step::new(&words, Expect::Scan(cursor, suffix));
        if suffix.is_empty() { step } else { step.with(["MATCH".into(), format!("*{suffix}")]) }
    }

    /// Generates a command that must be rejected, and must have no effect.
    fn invalid(&mut self, spec: &CommandSpec) -> Step {
        let key = self.key();
        let limits = self.setup.config.limits;

        match self.random.random_range(0..7) {
            // A Redis command that the server does not support.
            0 => {
                let names = pick(UNSUPPORTED, &mut self.random).names;
                Step::refused(&[pick(names, &mut self.random), &key, "1"])
            }
            // An option that is unknown or lacks its argument.
            1 => {
                let option = pick(&["IFEQ", "EX", "BOGUS"], &mut self.random);
                Step::refused(&["SET", &key, "refused", option])
            }
            // A value that is too long, a key that is too long, and a TTL of zero.
            2 => Step::refused(&["SET", &key, &"é".repeat(limits.value + 1)]),
            3 => Step::refused(&["MSET", &key, "refused", &"k".repeat(limits.key + 1), "refused"]),
            4 => Step::refused(&["SET", &key, "refused", "PX", "0"]),
            // One argument too many, as the arity counts the name. EXEC has an error of its own for that.
            5 if spec.arity > 0 && spec.verb != Verb::Exec => {
                Step::refused(&name(spec)).with(vec![key; spec.arity.unsigned_abs().into()])
            }
            _ => Step::refused(&["NO-SUCH-COMMAND", &key]),
        }
    }

    /// Generates a command that reads one property of a random key.
    fn read(&mut self, spec: &CommandSpec, query: Query) -> Step {
        let key = self.key();
        Step::new(&name(spec), Expect::Read(key.clone(), query)).with([key])
    }

    /// Generates a call of a command. Most take one step. The arms that `return` may take several.
    #[warn(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    fn steps(&mut self, spec: &CommandSpec) -> Vec<Step> {
        let name = name(spec);
        // This builds the command from its arguments.
        let with = |words: &[&str], expect| Step::new(&[&name, words].concat(), expect);
        let ok = Expect::ok();
        let refused = Expect::Error("ERR");

        vec![match spec.verb {
            // Commands on keys.
            Verb::Get => self.read(spec, Query::Value),
            Verb::Strlen => self.read(spec, Query::Length),
            Verb::Type => self.read(spec, Query::Type),
            Verb::ObjectEncoding | Verb::MemoryUsage => self.read(spec, Query::Presence),
            Verb::Left(unit) => self.read(spec, Query::Ttl(unit)),
            Verb::Ends(unit) => self.read(spec, Query::ExpiryTime(unit)),
            Verb::GetRange => self.get_range(spec),
            Verb::Watch => return self.watch(),
            Verb::Set | Verb::SetFor(_) => self.set(spec),
            Verb::Mget | Verb::Exists | Verb::Del | Verb::Mset => self.multi_key(spec.verb, spec),
            Verb::Unlink => self.multi_key(Verb::Del, spec),
            Verb::Update(verb) => self.update(verb, spec),
            Verb::Script(verb) => self.script(verb, spec),
            Verb::Scan => self.next_scan(),
            Verb::RecordsRestore => self.restore(),

            // Commands on the connection and the settings.
            Verb::ClusterAbout(which) => self.cluster_command(which, &name),
            Verb::ClientAbout(which) => return self.client_command(which, &name),
            Verb::Multi => return self.transaction(),
            Verb::Reset => return self.reset(),
            // A command after QUIT must get no reply.
            Verb::Quit => return vec![with(&[], Expect::Quit), self.invalid(spec).silent()],
            Verb::Consistency => self.consistency(),
            Verb::Access(AccessVerb::Hello) => self.hello(),
            Verb::ConfigGet => self.config_get(),
            Verb::Access(AccessVerb::ClientKill) => {
                return self.client_command(ClientSubcommand::Kill, &name);
            }
            Verb::Access(verb) => access_command(verb, spec),
            Verb::Admin(verb) => admin_command(verb),

            // Commands with fixed arguments.
            Verb::Ping | Verb::Echo => with(&["a\r\nb"], Expect::Reply(bulk("a\r\nb"))),
            Verb::Time => with(&[], Expect::Time),
            Verb::Ring => with(&[], Expect::Ring),
            // Each run requests all sections once, after the audit.
            Verb::Info => with(&["keyspace"], Expect::Success),
            Verb::CommandCount => with(&[], Expect::Reply(Reply::Integer(COMMANDS.len() as i64))),
            Verb::CommandGetkeys => {
                with(&["GET", "k"], Expect::Reply(Reply::Array(vec![bulk("k")])))
            }
            Verb::CommandDocs | Verb::CommandInfo => with(&["set"], Expect::Success),
            Verb::SlowAbout(_) if spec.arity == 3 => with(&["command"], Expect::Success),
            Verb::Command | Verb::CommandList | Verb::SlowAbout(_) => with(&[], Expect::Success),
            Verb::RandomKey => with(&[], Expect::Success),
            Verb::Wait => with(&["1", "0"], Expect::Success),
            Verb::RecordsList => with(&["0", "99", "5"], Expect::Success),
            Verb::Accepted | Verb::Unwatch => with(&[], ok),
            Verb::OnOrOff => with(&["on"], ok),
            Verb::Select => with(&["0"], ok),

            // The operator changes the ring. These name no member.
            Verb::RingEvict | Verb::RingLeave => with(&["n9999"], Expect::Anything),
            Verb::RingJoin | Verb::RingCancel => with(&["?"], refused),

            // These visit every slot, so only the final audit runs them.
            Verb::Flush if !self.setup.tuning.server.allow_flush => with(&[], refused),
            Verb::Keys | Verb::Dbsize | Verb::Flush => with(&["*", "*"], refused),

            // These need an open block or a subcommand.
            Verb::Exec | Verb::Discard | Verb::Object | Verb::Memory | Verb::Slowlog => {
                with(&[], refused)
            }
            Verb::Latency | Verb::Cluster | Verb::Client | Verb::Config | Verb::Records => {
                with(&[], refused)
            }
            Verb::AclContainer | Verb::ScriptContainer => Step::refused(&name),
        }]
    }

    fn get_range(&mut self, spec: &CommandSpec) -> Step {
        let from = self.random.random_range(-8..8_i64);
        let to = self.random.random_range(-8..8_i64);
        self.read(spec, Query::Range(from, to)).with([from.to_string(), to.to_string()])
    }

    /// Generates a write of one key, with or without one of the ways to set an expiry time.
    fn set(&mut self, spec: &CommandSpec) -> Step {
        let key = self.key();
        let value = self.value();
        let write = |ttl| Expect::Write(vec![(key.clone(), value.clone())], ttl);
        let count = pick(&[1, 300, 1_000_000], &mut self.random);

        if let Verb::SetFor(unit) = spec.verb {
            let words = [spec.name, &key, &count.to_string(), &value];
            return Step::new(&words, write(Ttl::After(count * millis(unit))));
        }

        let set_with = |option: &str, number: u64, ttl| {
            Step::new(&["SET", &key, &value, option, &number.to_string()], write(ttl))
        };
        match self.random.random_range(0..12) {
            0 => set_with("EX", count, Ttl::After(count * 1_000)),
            1 => set_with("PX", count, Ttl::After(count)),
            2 => set_with("EXAT", FAR_FUTURE_S + count, Ttl::At((FAR_FUTURE_S + count) * 1_000)),
            // This time has long passed.
            3 => set_with("PXAT", count, Ttl::At(count)),
            _ => Step::new(&["SET", &key, &value], write(Ttl::None)),
        }
    }

    /// Generates a command with several keys, which may repeat.
    fn multi_key(&mut self, verb: Verb, spec: &CommandSpec) -> Step {
        let count = pick(&[1, 1, 2, 3, 5, 20], &mut self.random);
        let keys: Vec<String> = (0..count).map(|_| self.key()).collect();
        let mut distinct = keys.clone();
        distinct.sort_unstable();
        distinct.dedup();

        let expect = match verb {
            Verb::Mget => Expect::Mget(keys.clone()),
            Verb::Exists => Expect::Exists(keys.clone()),
            Verb::Del => Expect::Del(distinct),
            _ => return self.mset(keys),
        };
        Step::new(&[spec.name], expect).with(keys)
    }

    /// Generates a SCAN that follows the last cursor, or that starts at or shortly before a key.
    fn next_scan(&mut self) -> Step {
        let at_key = cursor_of(&self.key());
        let at_slot = at_key - at_key % CURSORS_PER_SLOT;
        let at_previous_slot = at_slot.saturating_sub(CURSORS_PER_SLOT);

        let cursors = [self.cursor, self.cursor, at_key, at_slot, at_previous_slot];
        let cursor = pick(&cursors, &mut self.random);
        let count = pick(&[1, 1, 10], &mut self.random);
        self.scan(cursor, count)
    }

    /// Generates a restore: of a new key, under a version older than any write, or under one from the future.
    fn restore(&mut self) -> Step {
        let value = self.value();
        // This is in the past by every node's clock.
        let past_us = wall_us() - 1_000 * (self.skew_ms + 1);
        let expiry = self.random.random_bool(0.3).then_some(FAR_FUTURE_S * 1_000);
        let stored = Stored { value: value.clone(), expiry: expiry.map(|at| at..=at) };

        let restore = |oracle: &Self, key: &str, micros, expect| {
            // A version must identify one write, so the serial number makes the timestamp unique.
            let time = (Timestamp::from_micros(micros).0 + oracle.serial).to_string();
            Step::new(&["RECORDS", "RESTORE", key, &time, "n9999", &value], expect)
                .with(expiry.map(|at| at.to_string()))
        };

        match self.random.random_range(0..4) {
            0 if self.setup.config.max_clock_drift.0 > 0 => {
                let key = self.key();
                restore(self, &key, past_us + HOUR_US, Expect::Error("CLOCK"))
            }
            1 => {
                let key = self.key();
                let oldest_us = 1;
                restore(self, &key, oldest_us, Expect::RestoreOld(key.clone(), stored))
            }
            _ => {
                let key = self.new_key();
                restore(self, &key, past_us, Expect::Restore(key.clone(), stored))
            }
        }
    }

    fn cluster_command(&mut self, which: ClusterSubcommand, name: &[&str]) -> Step {
        let key = self.key();
        let limit = pick(&[1, 3, 1_000], &mut self.random);
        let slot = slot_of(&key, RING_SIZE).0;
        let with = |words: &[&str], expect| Step::new(&[name, words].concat(), expect);

        match which {
            ClusterSubcommand::KeySlot => with(&[&key], Expect::Reply(Reply::Integer(slot.into()))),
            ClusterSubcommand::GetKeysInSlot => {
                with(&[&slot.to_string(), &limit.to_string()], Expect::KeysInSlot(slot, limit))
            }
            ClusterSubcommand::CountKeysInSlot => with(&[&slot.to_string()], Expect::Success),
            ClusterSubcommand::CountFailureReports => with(&["unknown"], Expect::Error("ERR")),
            ClusterSubcommand::Info => with(&[], Expect::Text("cluster_state:".into())),
            ClusterSubcommand::Slots
            | ClusterSubcommand::Shards
            | ClusterSubcommand::Nodes
            | ClusterSubcommand::MyId => with(&[], Expect::Success),
        }
    }

    fn client_command(&mut self, which: ClientSubcommand, name: &[&str]) -> Vec<Step> {
        let with = |words: &[&str], expect| Step::new(&[name, words].concat(), expect);
        let ok = Expect::ok();
        let own_name = self.serial.to_string();

        match which {
            ClientSubcommand::SetName | ClientSubcommand::GetName => vec![
                Step::ok(&["CLIENT", "SETNAME", &own_name]),
                Step::refused(&["CLIENT", "SETNAME", &"n".repeat(MAX_CLIENT_NAME_BYTES + 1)]),
                Step::new(&["CLIENT", "GETNAME"], Expect::Reply(bulk(&own_name))),
            ],
            ClientSubcommand::Reply if self.random.random_bool(0.5) => {
                vec![with(&["SKIP"], ok).silent(), self.muted_step()]
            }
            ClientSubcommand::Reply => {
                let off = with(&["OFF"], ok.clone()).silent();
                let on = with(&["ON"], ok);
                vec![off, self.muted_step(), self.muted_step(), on]
            }
            ClientSubcommand::Deadline => vec![self.deadline()],
            ClientSubcommand::SetInfo => vec![with(&["LIB-NAME", "oracle"], ok)],
            ClientSubcommand::Id => vec![with(&[], Expect::Success)],
            ClientSubcommand::Info | ClientSubcommand::List => {
                vec![with(&[], Expect::Text("id=".into()))]
            }
            ClientSubcommand::Kill => {
                vec![with(&["ID", "999999999"], Expect::Reply(Reply::Integer(0)))]
            }
        }
    }

    /// Generates a command on keys whose reply is suppressed.
    fn muted_step(&mut self) -> Step {
        let spec = pick(&COMMANDS[..FREQUENT_COMMANDS], &mut self.random);
        self.steps(&spec).remove(0).silent()
    }

    /// Generates a deadline that some commands miss.
    pub(super) fn deadline(&mut self) -> Step {
        self.session.has_deadline = true;
        let timeout_ms = self.setup.config.request_timeout.0 / 1_000;
        let ms = pick(&[1, timeout_ms / 20 + 1, timeout_ms / 3 + 1], &mut self.random);
        Step::ok(&["CLIENT", "DEADLINE", &ms.to_string()])
    }

    /// Generates a RESET, and selects the levels again. That would end a session, so weak levels skip it.
    fn reset(&mut self) -> Vec<Step> {
        if !self.session.is_strong() {
            return Vec::new();
        }

        let server = self.setup.tuning.server;
        let defaults = levels(server.default_read, server.default_write);
        vec![Step::new(&["RESET"], Expect::Reset), defaults, self.session.select_levels()]
    }

    fn consistency(&self) -> Step {
        levels(self.session.read, self.session.write)
    }

    fn hello(&mut self) -> Step {
        let version = pick(&[None, Some(2), Some(3)], &mut self.random);
        let mode = if self.setup.tuning.server.cluster_clients { "cluster" } else { "standalone" };
        Step::new(&["HELLO"], Expect::Hello(version, bulk(mode)))
            .with(version.map(|it| it.to_string()))
    }

    /// Generates a query of the Redis setting that corresponds to the run's durability.
    fn config_get(&self) -> Step {
        let (name, value) = match self.setup.tuning.server.storage {
            Storage::Always => ("appendfsync", "always"),
            Storage::Interval => ("appendfsync", "everysec"),
            Storage::Unsynced => ("appendfsync", "no"),
            Storage::Memory => ("appendonly", "no"),
        };
        let reply = Reply::Array(vec![bulk(name), bulk(value)]);
        Step::new(&["CONFIG", "GET", name], Expect::Reply(reply))
    }
}

/// Generates AUTH or an ACL command, for a node without users. The AccessControl drill covers one that has some.
fn access_command(verb: AccessVerb, spec: &CommandSpec) -> Step {
    match verb {
        AccessVerb::Auth => Step::ok(&["AUTH", "default", "anything"]),
        AccessVerb::AclLoad => Step::refused(&name(spec)),
        AccessVerb::AclWhoAmI => Step::new(&name(spec), Expect::Reply(bulk("default"))),
        _ => Step::new(&name(spec), Expect::Success),
    }
}

/// Generates an admin command with an invalid argument, so that the ring stays unchanged.
#[warn(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
fn admin_command(verb: AdminVerb) -> Step {
    match verb {
        AdminVerb::RingUpgrade => Step::refused(&["ring", "upgrade", "?"]),
        AdminVerb::RingRebalance => Step::refused(&["ring", "rebalance", "weight", "n1", "0"]),
        AdminVerb::RingLeaveZone => Step::refused(&["ring", "leave-zone", "nowhere"]),
        AdminVerb::RingLimits => Step::refused(&["ring", "limits", "max-key", "0"]),
    }
}

/// Returns the query of a connection's levels.
fn levels(read: Level, write: Level) -> Step {
    let words = ["read", &read.to_string(), "write", &write.to_string()].map(bulk);
    Step::new(&["CONSISTENCY"], Expect::Reply(Reply::Array(words.into())))
}
