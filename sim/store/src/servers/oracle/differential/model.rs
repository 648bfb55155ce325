//! The model of two connections that take turns on one key: their transactions, what their levels let them see, and
//! their commands with an unknown outcome.
//!
//! The model keeps every state that the key may be in, and drops those that cannot explain a reply. A step is one
//! atomic access to the key, and a block is the commands between MULTI and EXEC. The key is settled when no command
//! with an unknown outcome can still change it. Where the guarantees leave the state open, the model stops as
//! undecidable.

use std::collections::BTreeSet;

use kv::core::quorum::Level;
use redis_model::Time;

use super::{
    connection::{Block, Connection, Watch, counted_bytes},
    states::{Access, OTHER_KEY, Script, State, Stop, Successor, reply_to},
    strings::{Cell, Failure, Pattern, READS},
};
use crate::servers::{
    client::reply_parser::Reply,
    oracle::{
        errors::{Outcome, code},
        script_cache,
        session::Levels,
    },
};

/// The number of possible states above which the model abandons the key.
const MAX_STATES: usize = 64;
/// No run lasts this long, so a value with a longer TTL does not expire.
pub const LONG_TTL_MS: i64 = 10_000_000;

/// The limit on a script in `docs/store/guarantees.md`.
const MAX_SCRIPT_BYTES: usize = 256 << 10;

/// The settings on which replies depend.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub default_levels: Levels,
    /// The limit on values, in characters.
    pub max_value: usize,
    /// The number of replicas of a key, unless the ring may change.
    pub replicas: Option<usize>,
    /// Whether the cluster has one node throughout, so that writes at every level are ordered.
    pub is_single_node: bool,
}

/// The commands that may still take effect. The next conditional command of their connection settles them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unsettled {
    None,
    /// A script. A plain write settles it too, because the script never runs on a later value.
    Script,
    /// Single conditional commands or blocks.
    Commands,
}

/// The model of one key.
#[derive(Debug)]
pub struct Model {
    key: String,
    settings: Settings,
    /// The states that explain all replies so far.
    states: BTreeSet<State>,
    connections: [Connection; 2],
    /// The connection whose turn it is. It may change only while the key is settled.
    pub turn: usize,
    /// The bounds of any node's clock during the current command.
    now: Time,
    unsettled: Unsettled,
    /// Whether every replica has the latest write.
    is_everywhere: bool,
}

/// Returns whether a command is a plain write outside a block or a script.
pub fn is_plain_write(words: &[&str], level: Level) -> bool {
    let is_conditional = |word: &&str| {
        ["NX", "XX", "IFEQ", "GET", "KEEPTTL"].iter().any(|it| word.eq_ignore_ascii_case(it))
    };
    match words[0] {
        // The options follow the name, the key and the value.
        "SET" => !words.iter().skip(3).any(is_conditional),
        // At a majority level, DEL runs as a conditional command.
        "DEL" => !level.is_majority(),
        name => ["SETEX", "PSETEX", "MSET", "UNLINK"].contains(&name),
    }
}

fn level_named(name: &str) -> Level {
    Level::EVERY.into_iter().find(|level| level.to_string() == name).expect("the level exists")
}

impl Model {
    /// Creates the model of a key that has never been written, and of new connections.
    pub fn new(key: &str, settings: Settings) -> Self {
        Self {
            key: key.into(),
            settings,
            states: [State::default()].into(),
            connections: [settings.default_levels; 2].map(Connection::new),
            turn: 0,
            now: Time::default(),
            unsettled: Unsettled::None,
            is_everywhere: true,
        }
    }

    pub fn is_settled(&self) -> bool {
        self.unsettled == Unsettled::None
    }

    pub fn is_in_block(&self) -> bool {
        self.connections[self.turn].block.is_some()
    }

    pub fn is_watching(&self) -> bool {
        self.connections[self.turn].watch == Watch::On
    }

    /// Returns whether the value may expire during the run.
    pub fn may_expire(&self) -> bool {
        let mut expiries = self.states.iter().filter_map(|state| state.entry.as_ref()?.expiry);
        expiries.any(|expiry| expiry.min < self.now.max + LONG_TTL_MS)
    }

    /// Returns the value, if it is certain, is text, and has no expiry time.
    pub fn lasting_value(&self) -> Option<&str> {
        let entry = self.states.first()?.entry.as_ref()?;
        let is_certain = self.states.len() == 1 && self.is_settled();
        if !is_certain || entry.expiry.is_some() {
            return None;
        }
        str::from_utf8(&entry.bytes).ok()
    }

    /// Puts the connection in the state of a new one.
    pub fn reset(&mut self) {
        self.end_transaction();
        *self.connection() = Connection::new(self.settings.default_levels);
    }

    /// Returns the connection whose turn it is.
    fn connection(&mut self) -> &mut Connection {
        &mut self.connections[self.turn]
    }

    /// Returns a key without a value, on which a command can be tried at the current time.
    fn empty_cell(&self) -> Cell {
        Cell { entry: None, is_written: false, now: self.now, max_value: self.settings.max_value }
    }

    /// Checks a reply that does not depend on the key's state. After a transient error, the model cannot go on.
    fn expect(&mut self, pattern: Pattern, reply: &Reply) -> Result<(), Stop> {
        if pattern.matches(reply, self.connection().resp) {
            Ok(())
        } else if Outcome::of(reply) == Outcome::Answered {
            Err(Stop::Mismatch(vec![pattern]))
        } else {
            Err(Stop::Undecidable)
        }
    }

    /// Checks the reply to the next command, which ran within `now`.
    pub fn apply(&mut self, words: &[&str], reply: &Reply, now: Time) -> Result<(), Stop> {
        self.now = now;

        // The node has not looked at the command, not even to note a failed WATCH.
        if code(reply) == Some("LOADING") {
            return Err(Stop::Undecidable);
        }

        match words {
            ["RESET"] => {
                self.reset();
                self.expect(Pattern::status("RESET"), reply)
            }
            ["EXEC", _extra_argument] => {
                self.end_transaction();
                self.expect(Pattern::error("EXECABORT"), reply)
            }
            _ if self.is_in_block() => self.apply_in_block(words, reply),
            _ => self.apply_outside_block(words, reply),
        }
    }

    fn apply_in_block(&mut self, words: &[&str], reply: &Reply) -> Result<(), Stop> {
        match words {
            ["MULTI"] | ["WATCH", ..] => self.expect(Pattern::error("ERR"), reply),
            ["DISCARD"] => {
                self.end_transaction();
                self.expect(Pattern::status("OK"), reply)
            }
            ["EXEC"] => {
                self.exec(reply)?;
                self.end_transaction();
                Ok(())
            }
            _ => self.queue(words, reply),
        }
    }

    fn apply_outside_block(&mut self, words: &[&str], reply: &Reply) -> Result<(), Stop> {
        match words {
            ["EXEC" | "DISCARD"] => self.expect(Pattern::error("ERR"), reply),
            ["MULTI"] => {
                self.connection().block = Some(Block::default());
                self.expect(Pattern::status("OK"), reply)
            }
            ["UNWATCH"] => {
                self.end_transaction();
                self.expect(Pattern::status("OK"), reply)
            }
            ["WATCH", keys @ ..] => self.watch(keys, reply),
            _ => match self.connection_command(words) {
                Some(pattern) => self.expect(pattern, reply),
                None => self.key_command(words, reply),
            },
        }
    }

    /// Applies a command without a key, and returns its expected reply. Returns `None` for any other command.
    fn connection_command(&mut self, words: &[&str]) -> Option<Pattern> {
        let replicas = self.settings.replicas;
        let connection = self.connection();
        Some(match *words {
            ["CONSISTENCY", "READ", read, "WRITE", write] => {
                if connection.read != level_named(read) {
                    connection.is_current = false;
                }
                connection.read = level_named(read);
                connection.write = level_named(write);
                Pattern::status("OK")
            }
            ["HELLO", "3"] => {
                connection.resp = 3;
                Pattern::Success
            }
            ["CLIENT", "DEADLINE", _] => Pattern::status("OK"),
            ["WAIT", ..] => match replicas {
                // WAIT does not count the first replica. A majority has `count / 2` others, and it may claim no more.
                Some(count) if connection.has_majority_write => {
                    Pattern::Between(0, count as i64 / 2)
                }
                _ => Pattern::Success,
            },
            ["EVAL", "ECHO ARG", "0", argument] => Pattern::bulk(argument.as_bytes()),
            _ => return None,
        })
    }

    /// Checks the reply to a command with a key, outside a block.
    fn key_command(&mut self, words: &[&str], reply: &Reply) -> Result<(), Stop> {
        let is_read_only = words[0].ends_with("_RO");
        let access = match *words {
            ["EVAL" | "EVAL_RO", source, ..] if source.len() > MAX_SCRIPT_BYTES => {
                return self.expect(Pattern::error("ERR"), reply);
            }
            ["EVAL" | "EVAL_RO", source, "1", _key, argument] => {
                Access::Script(Script { source, argument, is_read_only })
            }
            // These two are on keys outside the model. The script runs EXISTS on a key that is never written.
            ["EVAL_RO", _, "1", OTHER_KEY] => return self.expect(Pattern::Between(0, 0), reply),
            ["GET", key] if key != self.key && key != OTHER_KEY => return Ok(()),
            // The oracle may flush the caches at any time.
            ["EVALSHA" | "EVALSHA_RO", ..] if code(reply) == Some("NOSCRIPT") => return Ok(()),
            ["EVALSHA" | "EVALSHA_RO", .., argument] => {
                Access::Script(Script { source: script_cache::SOURCE, argument, is_read_only })
            }

            _ if self.is_malformed(words) => return self.expect(Pattern::error("ERR"), reply),
            _ if READS.contains(&words[0]) => Access::Read(words),
            _ if is_plain_write(words, self.connection().write) => Access::Write(words),
            _ => Access::Update(words),
        };
        self.access(access, reply)
    }

    /// Returns whether a command fails whatever the key holds.
    fn is_malformed(&self, words: &[&str]) -> bool {
        matches!(self.empty_cell().run(words), Err(Failure::Rejected | Failure::Invalid))
    }

    /// Drops the connection's block and its watch.
    fn end_transaction(&mut self) {
        let connection = self.connection();
        connection.block = None;
        connection.watch = Watch::Off;

        for mut state in std::mem::take(&mut self.states) {
            state.guards[self.turn] = None;
            self.states.insert(state);
        }
    }

    /// Checks the reply to a WATCH outside a block.
    fn watch(&mut self, keys: &[&str], reply: &Reply) -> Result<(), Stop> {
        match self.connection().watch {
            // The next EXEC must fail, whatever this reply is.
            Watch::Failed => Ok(()),
            // It is a valid first WATCH, of a key outside the model.
            Watch::Off if keys == [OTHER_KEY] => Err(Stop::Undecidable),
            // A transaction has only one key.
            _ if keys.contains(&OTHER_KEY) => {
                self.connection().watch = Watch::Failed;
                self.expect(Pattern::error("ERR"), reply)
            }
            // The first WATCH stays in force.
            Watch::On => self.expect(Pattern::status("OK"), reply),
            Watch::Off => {
                self.connection().watch =
                    if code(reply).is_some() { Watch::Failed } else { Watch::On };
                self.access(Access::Watch, reply)
            }
        }
    }

    /// Checks the reply to a command that a block must queue or reject.
    fn queue(&mut self, words: &[&str], reply: &Reply) -> Result<(), Stop> {
        let failure = self.empty_cell().run(words).err();
        let is_on_key = words.contains(&self.key.as_str());
        let bytes = counted_bytes(words, self.settings.max_value);

        let Connection { watch, block, .. } = self.connection();
        let block = block.as_mut().expect("the connection is in a block");
        block.max_bytes += bytes;
        if is_on_key && failure != Some(Failure::Invalid) {
            block.uses_key = true;
        }

        let is_rejected = block.rejects(words, failure, *watch, reply)?;
        block.commands.push(words.iter().map(ToString::to_string).collect());
        if is_rejected {
            block.is_aborted = true;
            self.expect(Pattern::error("ERR"), reply)
        } else {
            self.expect(Pattern::status("QUEUED"), reply)
        }
    }

    /// Checks the reply to the EXEC of the open block.
    fn exec(&mut self, reply: &Reply) -> Result<(), Stop> {
        let block = self.connection().block.take().expect("the connection is in a block");
        let commands: Vec<Vec<&str>> =
            block.commands.iter().map(|words| words.iter().map(String::as_str).collect()).collect();

        let pattern = match self.connection().watch {
            _ if block.is_aborted => Pattern::error("EXECABORT"),
            Watch::Failed => Pattern::Null,
            // The replies do not depend on the key's state.
            Watch::Off if !block.uses_key => {
                let replies = commands.iter().map(|words| reply_to(words, &mut self.empty_cell()));
                Pattern::Array(replies.collect::<Option<_>>().ok_or(Stop::Undecidable)?)
            }
            Watch::Off | Watch::On => return self.access(Access::Exec(&commands), reply),
        };
        self.expect(pattern, reply)
    }

    /// Returns whether a plain read of the connection must see the latest write.
    fn sees_latest(&self) -> bool {
        let Connection { read, is_current, .. } = self.connections[self.turn];
        let is_in_session = read == Level::Session && is_current;
        let is_on_every_replica =
            self.settings.replicas.is_some_and(|count| count == 1 || self.is_everywhere);

        let is_covered =
            read.is_majority() || self.is_watching() || is_in_session || is_on_every_replica;
        is_covered && self.is_settled()
    }

    /// Returns whether the guarantees order a step after all earlier ones.
    fn is_ordered(&self, access: Access<'_>) -> bool {
        match access {
            Access::Read(_) | Access::Update(_) | Access::Exec(_) => true,
            Access::Watch | Access::Script(_) => self.is_settled(),
            Access::Write(_) => {
                let level = self.connections[self.turn].write;
                let reaches_majority = level.is_majority() || self.settings.is_single_node;
                reaches_majority && self.unsettled != Unsettled::Commands
            }
        }
    }

    /// Keeps the states that explain the reply to a step.
    fn access(&mut self, access: Access<'_>, reply: &Reply) -> Result<(), Stop> {
        let outcome = Outcome::of(reply);
        let is_read = matches!(access, Access::Read(_) | Access::Watch);
        let has_no_effect = match outcome {
            Outcome::NotApplied => true,
            Outcome::Unknown => is_read,
            Outcome::Answered => false,
        };
        if has_no_effect {
            return Ok(());
        }

        if !self.is_ordered(access) || self.states.len() > MAX_STATES {
            return Err(Stop::Undecidable);
        }

        let empty = self.empty_cell();
        let mut successors = Vec::new();
        for state in &self.states {
            let of_state = state.successors(self.turn, access, &empty);
            successors.extend(of_state.ok_or(Stop::Undecidable)?);
        }
        if outcome == Outcome::Unknown {
            return self.note_unknown_outcome(access, successors);
        }

        let states = self.explaining_states(access, successors, reply)?;
        // The value has certainly changed if no state from before has it.
        let was_possible = |new: &State| self.states.iter().any(|old| old.entry == new.entry);
        let is_changed = !states.iter().any(was_possible);
        self.states = states;
        if !is_read {
            self.note_write(access, is_changed);
        }
        Ok(())
    }

    /// Keeps the states before and after a step, because it may or may not take effect.
    fn note_unknown_outcome(
        &mut self,
        access: Access<'_>,
        successors: Vec<Successor>,
    ) -> Result<(), Stop> {
        self.states.extend(successors.into_iter().map(|successor| successor.state));
        self.unsettled = match access {
            Access::Script(_) if !self.may_expire() => Unsettled::Script,
            Access::Update(_) | Access::Exec(_) if !self.may_expire() => Unsettled::Commands,
            // The model cannot settle a plain write, or a step on a value that may expire meanwhile.
            _ => return Err(Stop::Undecidable),
        };
        Ok(())
    }

    /// Returns the states of the successors that may have this reply.
    fn explaining_states(
        &self,
        access: Access<'_>,
        mut successors: Vec<Successor>,
        reply: &Reply,
    ) -> Result<BTreeSet<State>, Stop> {
        // The result of a plain read, or the count of a plain delete, may come from a stale replica.
        let may_be_stale =
            matches!(access, Access::Read(_) | Access::Write(["DEL" | "UNLINK", ..]));
        if may_be_stale && !self.sees_latest() {
            for successor in &mut successors {
                successor.pattern = Pattern::Success;
            }
        }

        let resp = self.connections[self.turn].resp;
        let (fitting, others): (Vec<_>, Vec<_>) =
            successors.into_iter().partition(|successor| successor.pattern.matches(reply, resp));
        if fitting.is_empty() {
            return Err(Stop::Mismatch(others.into_iter().map(|other| other.pattern).collect()));
        }
        Ok(fitting.into_iter().map(|successor| successor.state).collect())
    }

    /// Notes which replicas and which session have seen an acknowledged write.
    fn note_write(&mut self, access: Access<'_>, is_changed: bool) {
        // Only plain writes and DEL use the connection's write level. All other writes wait for a majority.
        let uses_level = matches!(access, Access::Write(_) | Access::Update(["DEL", ..]));
        self.is_everywhere = uses_level && self.connection().write == Level::All;
        self.unsettled = Unsettled::None;

        if is_changed && !uses_level {
            self.connection().has_majority_write = true;
        }

        self.connection().is_current = true;
        let other_turn = 1 - self.turn;
        self.connections[other_turn].is_current = false;
    }
}
