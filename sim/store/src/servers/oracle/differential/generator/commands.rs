//! The generation of single commands, with arguments at their boundaries.
//!
//! A command is a line of words, in which `KEY` stands for the modeled key and `OTHER` for another. An option starts
//! with its separating space. The numbers in a match on `below` are only weights, and so are repeated choices.

use sim_engine::low_level::swarm::pick;

use super::{Domain, Generator};
use crate::servers::oracle::differential::{model::LONG_TTL_MS, strings::READS};

const INTEGERS: [&str; 9] = [
    "0",
    "1",
    "-1",
    "7",
    "9223372036854775807",
    "9223372036854775806",
    "-9223372036854775807",
    "-9223372036854775808",
    "-3",
];
const NON_INTEGERS: [&str; 6] = ["", "01", "+1", "-0", "1.5", "9223372036854775808"];
const FLOATS: [&str; 10] = ["0", "3", "-3", "0.5", "-0.125", "10.50", "2e2", "inf", "nan", "x"];
/// Commands with an invalid argument.
const INVALID: [&str; 18] = [
    "SET KEY v NX XX",
    "SET KEY v XX NX",
    "SET KEY v NX IFEQ a",
    "SET KEY v IFEQ a XX",
    "SET KEY v IFEQ",
    "SET KEY v KEEPTTL EX 9",
    "SET KEY v GET EX 9 PX 9",
    "SET KEY v XX EX 0",
    "GETEX KEY PX -1",
    "GETEX KEY PERSIST EX 9",
    "GETEX KEY NX",
    "EXPIRE KEY 0 NX XX",
    "EXPIRE KEY 0 NX LT",
    "EXPIRE KEY 0 GT LT",
    "EXPIRE KEY 0 GET",
    "EXPIRE KEY 9223372036854775807",
    "PEXPIRE KEY 9223372036854775807",
    "SETRANGE KEY -1 v",
];
/// Commands that neither a block nor a script may hold.
const REJECTED: [&str; 9] = [
    "NO-SUCH-COMMAND",
    "INCR",
    "GET KEY KEY",
    "DBSIZE",
    "EVAL PING 0",
    "GET OTHER",
    "GETDEL OTHER",
    "MGET KEY OTHER",
    "DEL KEY OTHER",
];

impl Generator<'_> {
    /// Draws an argument of the key's domain, which is the kind of value that it mostly holds.
    pub(super) fn operand(&mut self) -> String {
        let max = self.settings.max_value;
        match (self.domain, self.below(10)) {
            (Domain::Integers, 0 | 1) => self.any(&NON_INTEGERS),
            (Domain::Integers, _) => self.any(&INTEGERS),
            (Domain::Floats, _) => self.any(&FLOATS),
            (Domain::Unicode, _) => {
                "é".repeat(pick(&[0, 1, 2, max / 2, max - 1, max], self.random))
            }
            (Domain::Text, 0 | 1) => "x".repeat(max - self.below(3)),
            (Domain::Text, _) => self.any(&["", "a", "A", "ab", "abc", "nx", "5"]),
        }
    }

    /// Draws a value to store, and remembers it so that a later IFEQ can match.
    pub(super) fn value(&mut self) -> String {
        self.last_value = self.operand();
        self.last_value.clone()
    }

    /// Draws one of four names, and its argument. They stand for a TTL in seconds, a TTL in milliseconds, and an absolute
    /// time in each unit.
    fn time(&mut self, names: [&'static str; 4]) -> (&'static str, i64) {
        let index = self.below(4);
        let is_ttl = index < 2;
        let is_in_seconds = index.is_multiple_of(2);
        let is_past = self.below(10) == 0;

        let ms = match (is_ttl, is_past) {
            (true, true) => pick(&[0, -1_000], self.random),
            (true, false) => self.random.random_range(2 * LONG_TTL_MS..100 * LONG_TTL_MS),
            (false, true) => 1_000,
            // The times are often equal, which distinguishes GT and LT from comparisons that allow equality.
            (false, false) => 1_000 * self.distant_s + pick(&[0, 0, 0, 1, 500, 1_000], self.random),
        };
        (names[index], if is_in_seconds { ms / 1_000 } else { ms })
    }

    /// Draws an expiry option: none, one with a time, or the command's own `keyword`, such as KEEPTTL.
    fn ttl_option(&mut self, keyword: &str) -> String {
        let (name, time) = self.time(["EX", "PX", "EXAT", "PXAT"]);
        let option = format!(" {name} {time}");
        self.any(&["", keyword, &option, &option])
    }

    /// Draws a SET, which may have a condition, GET and an expiry.
    fn set(&mut self) -> String {
        let same = format!(" IFEQ {}", self.last_value);
        let other = format!(" ifeq {}", self.operand());
        let mut options = [
            self.any(&["", "", " NX", " nx", " XX", &same, &other]),
            self.any(&["", "", " GET"]),
            self.ttl_option(" KEEPTTL"),
        ];

        // The order of the options must not matter.
        options.rotate_left(self.below(3));
        format!("SET KEY {}{}", self.value(), options.concat())
    }

    /// Draws a command that computes the new value from the old one.
    fn edit(&mut self) -> String {
        let operand = self.operand();
        let max = self.settings.max_value;

        match (self.domain, self.below(6)) {
            (_, 0) | (Domain::Integers, 1) => self.any(&["INCR KEY", "INCR KEY", "DECR KEY"]),
            (Domain::Integers, _) => format!("{} KEY {operand}", self.any(&["INCRBY", "DECRBY"])),
            (Domain::Floats, _) => format!("INCRBYFLOAT KEY {operand}"),
            (Domain::Text, 1 | 2) | (Domain::Unicode, _) => format!("APPEND KEY {operand}"),
            (Domain::Text, _) => {
                let offset = pick(&[0, 0, 1, 2, 6, max - 2, max - 1, max, 9 * max], self.random);
                format!("SETRANGE KEY {offset} {operand}")
            }
        }
    }

    pub(super) fn read(&mut self) -> String {
        match pick(&READS, self.random) {
            name @ ("MGET" | "EXISTS") => format!("{name} KEY KEY"),
            "GETRANGE" => format!("GETRANGE KEY {} -1", self.below(3)),
            name => format!("{name} KEY"),
        }
    }

    /// Draws any command on the key.
    pub(super) fn command(&mut self) -> String {
        match self.below(32) {
            0..8 => self.edit(),
            8..14 => self.set(),
            14..18 => {
                let (name, time) = self.time(["EXPIRE", "PEXPIRE", "EXPIREAT", "PEXPIREAT"]);
                let options = ["", " NX", " XX", " GT", " gt", " LT", " lt", " XX GT", " XX LT"];
                format!("{name} KEY {time}{}", self.any(&options))
            }
            18 | 19 => format!("GETEX KEY{}", self.ttl_option(" PERSIST")),
            20 => "PERSIST KEY".into(),
            21 | 22 => self.any(&["DEL KEY", "DEL KEY KEY", "GETDEL KEY", "UNLINK KEY"]),
            23 | 24 => format!("{} KEY {}", self.any(&["SETNX", "GETSET"]), self.value()),
            25 | 26 => {
                let heads = ["SET KEY", "MSET KEY x KEY", "SETEX KEY 50000", "PSETEX KEY 70000000"];
                format!("{} {}", self.any(&heads), self.value())
            }
            27 => self.any(&INVALID),
            _ => self.read(),
        }
    }

    /// Draws a write whose value is one character too long.
    pub(super) fn oversized(&mut self) -> String {
        let head = self.any(&["GETSET KEY", "SETNX KEY", "APPEND KEY", "SET KEY"]);
        format!("{head} {}", "x".repeat(self.settings.max_value + 1))
    }

    /// Draws a command that aborts a block or fails in a script.
    pub(super) fn rejected(&mut self) -> String {
        if self.random.random_bool(0.1) { self.oversized() } else { self.any(&REJECTED) }
    }
}
