//! The generation of the commands for one key. A command is a line of words, in which `KEY` stands for the key.
//!
//! The result is a plan for two connections, 0 and 1, which take turns. To send a command here is to append it to the
//! plan. A block is the commands between MULTI and EXEC. The numbers in a match on `below` are only weights, and so are
//! repeated choices.

mod commands;
mod transactions;

use std::time::Duration;

use kv::core::{quorum::Level, ring::RING_SIZE};
use sim_engine::{Random, low_level::swarm::pick};

use super::{
    model::{LONG_TTL_MS, Settings, is_plain_write},
    states::OTHER_KEY,
};
use crate::{
    generate::keys::in_slot,
    servers::oracle::{script_cache, step::Step},
};

/// The longest pause in which a value expires by every clock, in milliseconds.
const MAX_PAUSE_MS: u64 = 400;

/// The roles of the two connections in the plans for weak and slow reads.
const READER: usize = 0;
const WRITER: usize = 1;

/// A part of the plan for a key.
#[derive(Debug)]
pub enum Action {
    /// A connection sends a pipeline, and reads its replies.
    Pipeline { turn: usize, steps: Vec<Step> },
    /// A new connection replaces the one with this number.
    Connect { turn: usize },
    /// Time passes. Even a pause of zero ends a pipeline.
    Pause(Duration),
}

/// The kind of value that a key mostly holds, so that most commands apply to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Domain {
    Integers,
    Floats,
    Text,
    /// Text of two-byte characters, which count once towards the limit on values. It gets no SETRANGE, because the
    /// checkers of journals need valid UTF-8.
    Unicode,
}

/// The generator of one key's plan.
pub struct Generator<'a> {
    random: &'a mut Random,
    key: &'a str,
    settings: Settings,
    /// An absolute expiry time that the run does not reach, in seconds.
    distant_s: i64,
    /// The maximum skew of any clock.
    skew_ms: u64,
    domain: Domain,
    /// The write level of each connection.
    write_levels: [Level; 2],
    /// The connection that sends the next command.
    turn: usize,
    /// The last value that was drawn for a write.
    last_value: String,
    plan: Vec<Action>,
}

impl<'a> Generator<'a> {
    pub fn new(
        random: &'a mut Random,
        key: &'a str,
        settings: Settings,
        now_ms: i64,
        skew_ms: u64,
    ) -> Self {
        use Domain::{Floats, Integers, Text, Unicode};
        let domains = [Integers, Integers, Integers, Floats, Text, Text, Text, Unicode];

        Self {
            domain: pick(&domains, random),
            random,
            key,
            settings,
            distant_s: (now_ms + 50 * LONG_TTL_MS) / 1_000,
            skew_ms,
            write_levels: [settings.default_levels.write; 2],
            turn: 0,
            last_value: String::new(),
            plan: Vec::new(),
        }
    }

    /// Generates a plan of this many parts, such as transactions and scripts.
    pub fn plan(mut self, parts: usize) -> Vec<Action> {
        for turn in [1, 0] {
            self.turn = turn;
            self.connect();
        }

        for _ in 0..parts {
            match self.below(23) {
                0..5 => self.commands(),
                5..8 => self.block(),
                8..13 => self.watched_block(),
                13..16 => self.script(),
                16 => self.script_with_deadline(),
                17..20 => self.expiry(),
                _ => self.oddity(),
            }

            if self.random.random_bool(0.6) {
                self.send_any(&["GET KEY", "GET KEY", "MGET KEY", "PEXPIRETIME KEY"]);
            }

            // A change of turn ends the pipeline too.
            match self.below(6) {
                0 => self.turn = self.other_turn(),
                1 | 2 => self.end_pipeline(),
                _ => {}
            }
        }

        // A transaction reads the final state, whatever the connection's read level.
        self.send_all(&["UNWATCH", "MULTI", "GET KEY", "PEXPIRETIME KEY", "EXEC", "WAIT 0 0"]);
        self.plan
    }

    /// Generates a plan in which the first connection reads at weak levels, after each kind of command that must bring it up to date.
    pub fn weak_reads(mut self) -> Vec<Action> {
        self.connect_writer_and_reader(Level::Session);

        for round in 1..=3 {
            self.turn = WRITER;
            self.send(&format!("SET KEY {round}00"));

            self.turn = READER;
            match self.below(6) {
                0 => self.send("GETEX KEY"),
                1 => self.send_any(&["INCR KEY", "DEL KEY", "SETNX KEY 0"]),
                2 => self.send_all(&["MULTI", "INCR KEY", "EXEC"]),
                3 => {
                    self.send_all(&["WATCH KEY", "GET KEY", "GET KEY", "MULTI", "INCR KEY", "EXEC"])
                }
                _ => self.eval("EVAL", "INCR KEY"),
            }

            // These reads are concurrent, so they go to different replicas.
            self.send("MGET KEY KEY KEY");
        }

        self.read_own_writes();
        self.plan
    }

    /// Plans commands that follow a slow read on its node. None may overtake that read, or use its result.
    pub fn slow_reads(mut self) -> Vec<Action> {
        self.connect_writer_and_reader(Level::All);

        for round in 1..=3 {
            if self.random.random_bool(0.5) {
                // The script is likely to time out with its read in flight. The other connection then
                // outdates that read.
                self.send("CLIENT DEADLINE 10");
                self.eval("EVAL_RO", "GET KEY");
                self.send("CLIENT DEADLINE 0");
                self.turn = WRITER;
                self.send(&format!("SET KEY {round}00"));
                self.turn = READER;
            } else {
                self.send("GET KEY");
            }

            match self.below(4) {
                0 => self.send_any(&["INCR KEY", "GETEX KEY", "SET KEY 7"]),
                1 => self.send_all(&["MULTI", "INCR KEY", "EXEC"]),
                2 => self.eval("EVAL_RO", "GET KEY"),
                _ => self.eval("EVAL", "INCR KEY"),
            }
            self.end_pipeline();
        }
        self.plan
    }

    /// Opens the second connection at QUORUM, and then the first, which reads at this level.
    fn connect_writer_and_reader(&mut self, level: Level) {
        for (turn, read) in [(WRITER, Level::Quorum), (READER, level)] {
            self.turn = turn;
            self.plan.push(Action::Connect { turn });
            self.send(&format!("CONSISTENCY READ {read} WRITE {}", Level::Quorum));
        }
    }

    /// Returns the connection whose turn it is not.
    fn other_turn(&self) -> usize {
        1 - self.turn
    }

    /// Draws a number below `end`.
    fn below(&mut self, end: usize) -> usize {
        self.random.random_range(0..end)
    }

    fn any(&mut self, choices: &[&str]) -> String {
        pick(choices, self.random).into()
    }

    /// Appends a step to the current connection's pipeline, or starts one.
    fn push(&mut self, step: Step) {
        match self.plan.last_mut() {
            Some(Action::Pipeline { turn, steps }) if *turn == self.turn => steps.push(step),
            _ => self.plan.push(Action::Pipeline { turn: self.turn, steps: vec![step] }),
        }
    }

    /// Converts a line to a step. Its expected reply is unused, because the model computes that.
    fn step(&self, line: &str) -> Step {
        let words = line.split(' ').map(|word| match word {
            "KEY" => self.key,
            "OTHER" => OTHER_KEY,
            _ => word,
        });
        Step::ok(&words.collect::<Vec<_>>())
    }

    fn send(&mut self, line: &str) {
        self.push(self.step(line));
    }

    fn send_all(&mut self, lines: &[&str]) {
        for line in lines {
            self.send(line);
        }
    }

    fn send_any(&mut self, lines: &[&str]) {
        let line = self.any(lines);
        self.send(&line);
    }

    /// Sends a command. A plain write that a conditional command might miss goes in a block.
    fn send_ordered(&mut self, line: &str) {
        let level = self.write_levels[self.turn];
        let is_weak = !level.is_majority() && !self.settings.is_single_node;
        if is_weak && is_plain_write(&line.split(' ').collect::<Vec<_>>(), level) {
            self.send_all(&["MULTI", line, "EXEC"]);
        } else {
            self.send(line);
        }
    }

    fn pause(&mut self, ms: u64) {
        self.plan.push(Action::Pause(Duration::from_millis(ms)));
    }

    /// Makes the next command wait for the replies to all earlier ones.
    fn end_pipeline(&mut self) {
        self.pause(0);
    }

    fn connect(&mut self) {
        self.plan.push(Action::Connect { turn: self.turn });
        self.configure();
    }

    /// Draws the levels and the RESP version of the current connection.
    fn configure(&mut self) {
        use Level::{All, Linearizable, One, Quorum, Session};
        let read =
            pick(&[One, One, Session, Session, Session, Quorum, All, Linearizable], self.random);
        let write =
            pick(&[One, Session, Quorum, Quorum, Quorum, All, All, Linearizable], self.random);
        self.write_levels[self.turn] = write;
        self.send(&format!("CONSISTENCY READ {read} WRITE {write}"));

        if self.random.random_bool(0.3) {
            self.send("HELLO 3");
        }
        // If the run lets a session track very few keys, this read of another leaves no capacity for the modeled one.
        if read == Session && self.random.random_bool(0.3) {
            self.push(Step::ok(&["EVAL_RO", "EXISTS KEY", "1", OTHER_KEY]));
        }
    }

    fn commands(&mut self) {
        for _ in 0..pick(&[1, 3, 8], self.random) {
            let line = self.command();
            self.send_ordered(&line);
        }
    }

    /// Lets a value expire, often while it is watched, and uses the key around or after that time.
    fn expiry(&mut self) {
        let ttl_ms = pick(&[1, 40, 100], self.random);
        let value = self.value();
        let option = self.any(&["", " GET"]);
        self.send_ordered(&format!("SET KEY {value} PX {ttl_ms}{option}"));

        let is_watched = self.random.random_bool(0.5);
        if is_watched {
            self.send("WATCH KEY");
        }

        // The clocks of the writer and the reader may be skewed in opposite directions.
        let expired_ms = (ttl_ms + 2 * self.skew_ms + 3).min(MAX_PAUSE_MS);
        let pause_ms = pick(&[ttl_ms / 2, expired_ms, expired_ms], self.random);
        self.pause(pause_ms);

        match self.below(3) {
            _ if is_watched => self.send_all(&["MULTI", "GET KEY", "EXEC"]),
            0 => self.eval("EVAL", "GET KEY"),
            1 => self.send("GETEX KEY"),
            _ => self.commands(),
        }

        self.turn = self.other_turn();
        self.send_all(&["GET KEY", "PERSIST KEY"]);
    }

    /// Calls a script, by its source or its digest, with the key and one drawn argument.
    fn eval(&mut self, verb: &str, script: &str) {
        let argument = self.operand();
        self.push(Step::ok(&[verb, script, "1", self.key, &argument]));
    }

    /// Calls a drawn script. It has a command on each line, and PCALL before one catches its error.
    fn script(&mut self) {
        let suffix = self.any(&["", "", "", "", "_RO"]);
        let is_read_only = !suffix.is_empty();

        let mut lines = Vec::new();
        for _ in 0..pick(&[1, 2, 4], self.random) {
            let is_read = is_read_only && self.random.random_bool(0.7);
            let line = if is_read { self.read() } else { self.command() };
            lines.push(self.any(&["", "PCALL "]) + &line);
        }

        // Some calls use the cached script instead, and some get a last line that is likely to fail.
        match self.below(16) {
            0 => return self.eval("EVAL", script_cache::SOURCE),
            1 | 2 => return self.eval(&format!("EVALSHA{suffix}"), script_cache::ID),
            3 | 4 => lines.push(self.rejected().replace("OTHER", OTHER_KEY)),
            5 => lines.push(self.any(&["MULTI", "UNWATCH", "GETSET KEY ARG"])),
            // The value is new, so the error must not claim that nothing was applied.
            6 => lines.extend([
                format!("SET KEY {}", 1_000 + self.below(100_000_000)),
                format!("ERROR_REPLY {}", self.any(&["BUSY", "UNAVAILABLE", "PAUSED", "CUSTOM"])),
            ]),
            _ => {}
        }
        self.eval(&format!("EVAL{suffix}"), &lines.join("\n"));
    }

    /// Runs a script that is likely to time out, and must then leave the next write alone.
    fn script_with_deadline(&mut self) {
        let ms = pick(&[1, 2, 5, 20], self.random);
        let value = self.value();

        // Reads of another slot hold the reply back, so that only the deadline can cancel the script. They are plain, because
        // the next write would wait for a conditional one.
        if self.random.random_bool(0.5) {
            let other_slot = RING_SIZE - 1 - self.below(1_000) as u16;
            let slow = format!("GET {}", in_slot(other_slot, "~"));
            self.end_pipeline();
            self.send_all(&[&slow, &slow]);
        }

        self.send(&format!("CLIENT DEADLINE {ms}"));
        self.eval("EVAL", "SET KEY 404");
        self.send("CLIENT DEADLINE 0");

        self.send_ordered(&format!("SET KEY {value}"));
        self.pause(40);
        self.send("GETEX KEY");
    }

    /// Reads at a weak level right after each write, when a replica may still lack it.
    fn read_own_writes(&mut self) {
        let read = pick(&[Level::One, Level::Session], self.random);
        self.write_levels[self.turn] = Level::All;
        self.send(&format!("CONSISTENCY READ {read} WRITE {}", Level::All));

        for _ in 0..2 {
            self.eval("EVAL", script_cache::SOURCE);
            if read == Level::One {
                self.send("WATCH KEY");
            }
            self.send_all(&["GET KEY", "UNWATCH", "DEL KEY", "GET KEY"]);
        }
    }

    /// Sends one of several special cases.
    fn oddity(&mut self) {
        match self.below(8) {
            // The command has to wait for the read, and must stay silent.
            0 | 1 => {
                self.send("GET KEY");
                self.push(self.step("CLIENT REPLY SKIP").silent());
                self.push(self.step("INCR KEY").silent());
                self.send("GETEX KEY");
            }
            // A script with a wrong number of keys, and a valid one without any.
            2 => {
                let key_count = self.any(&["0", "2", "3", "-1"]);
                let source = format!("DEL {}", self.key);
                self.push(Step::ok(&["EVAL", &source, &key_count, self.key, OTHER_KEY]));
                self.push(Step::ok(&["EVAL", "ECHO ARG", "0", "text"]));
            }
            3 => {
                let line = self.oversized();
                self.send(&line);
            }
            4 | 5 => self.read_own_writes(),
            // An idle connection to an in-memory node has a fast path for these.
            _ => {
                self.end_pipeline();
                self.send_all(&["INCR KEY"; 4]);
            }
        }
    }
}
