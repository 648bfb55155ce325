//! The model of the keys, and of the commands on them.

use std::collections::BTreeMap;

use crate::{
    float,
    reply::Reply,
    syntax::{Command, Failure, NOT_AN_INTEGER, Options, integer},
    time::Time,
};

/// Orrery's default limit on values, in characters.
const DEFAULT_MAX_VALUE: usize = 200;
const MAX_REDIS_BYTES: usize = 512 << 20;

type Outcome = Result<Reply, Failure>;

/// The content of a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// The value.
    pub bytes: Vec<u8>,
    /// The last millisecond in which the value is live.
    pub expiry: Option<Time>,
}

/// The modification state of a key. WATCH compares two of these.
#[derive(Clone, Copy, Default, PartialEq)]
pub struct History {
    /// Its writes and expiries.
    pub changes: u64,
    /// The commands that found no value, and may have written a tombstone in Orrery.
    renewals: u64,
}

/// The keys of a server. Times are Unix times in milliseconds.
#[derive(Clone)]
pub struct Keyspace {
    /// Whether the server is Redis. Each use stands for an entry in `docs/store/commands.md`.
    pub is_redis: bool,
    /// The live keys.
    pub entries: BTreeMap<String, Entry>,
    /// The number of writes of all keys.
    pub writes: u64,
    histories: BTreeMap<String, History>,
    now: Time,
    clock_error: i64,
    max_value: usize,
}

impl Default for Keyspace {
    fn default() -> Self {
        Self::new(Time::EPOCH, DEFAULT_MAX_VALUE)
    }
}

/// Returns the milliseconds in the time unit of a command or an option.
fn unit(name: &str) -> i64 {
    if name.starts_with('p') { 1 } else { 1_000 }
}

impl Keyspace {
    /// Creates the empty keyspace of an Orrery cluster, whose values have at most `max_value` characters.
    pub fn new(now: Time, max_value: usize) -> Self {
        Self {
            is_redis: false,
            entries: BTreeMap::new(),
            writes: 0,
            histories: BTreeMap::new(),
            now,
            clock_error: 0,
            max_value,
        }
    }

    /// Sets an exact clock, which decides every expiry. It has always been within `clock_error` of the server's, so a reply
    /// with a time may be off by that much.
    pub fn set_time(&mut self, now: i64, clock_error: i64) {
        self.now = Time::exactly(now);
        self.clock_error = clock_error;

        let has_expired =
            |entry: &Entry| entry.expiry.is_some_and(|at| at.is_surely_before(self.now));
        for (key, _) in self.entries.extract_if(.., |_, entry| has_expired(entry)) {
            self.histories.entry(key).or_default().changes += 1;
        }
    }

    /// Returns what has happened to a key so far.
    pub fn history(&self, key: &str) -> History {
        self.histories.get(key).copied().unwrap_or_default()
    }

    /// Records that a conditional command has found these keys.
    pub fn renew_tombstones(&mut self, keys: &[&str]) {
        for key in keys.iter().filter(|key| !self.is_redis && !self.entries.contains_key(**key)) {
            if let Some(history) = self.histories.get_mut(*key) {
                history.renewals += 1;
            }
        }
    }

    /// Returns the keys of a command, or none if its arguments are invalid.
    pub fn accessed_keys<'a>(&self, command: &Command<'a>) -> Vec<&'a str> {
        let mut empty = Self { is_redis: self.is_redis, ..Self::new(self.now, self.max_value) };
        match empty.apply(command) {
            Err(Failure::Argument(_)) => Vec::new(),
            _ => command.keys(),
        }
    }

    /// Runs a command on an exact clock, and records the tombstones that it may write.
    pub fn run(&mut self, command: &Command<'_>) -> Reply {
        if command.name == "unlink" {
            // It leaves a tombstone even for a key that never existed.
            for key in &command.args {
                self.histories.entry(key.to_string()).or_default();
            }
        }
        if command.is_write {
            self.renew_tombstones(&command.keys());
        }
        self.apply(command).unwrap_or_else(Failure::reply)
    }

    /// Runs a command on keys, PING or ECHO.
    ///
    /// # Errors
    ///
    /// The command has changed nothing.
    pub fn apply(&mut self, command: &Command<'_>) -> Result<Reply, Failure> {
        let name = &*command.name;
        match (name, &command.args[..]) {
            ("set", [key, value, options @ ..]) => self.set(name, key, value, options),
            ("setex", [key, time, value]) => self.set(name, key, value, &["ex", time]),
            ("psetex", [key, time, value]) => self.set(name, key, value, &["px", time]),
            ("getset", [key, value]) => self.set(name, key, value, &["get"]),
            ("setnx", [key, value]) => {
                let is_absent = self.bytes(key).is_none();
                self.set(name, key, value, &["nx"]).map(|_| Reply::Integer(is_absent.into()))
            }
            ("mset", pairs) if pairs.len() % 2 == 1 => Err(Failure::arity(name)),
            ("mset", pairs) => {
                for pair in pairs.chunks(2) {
                    self.store(pair[0], pair[1].into(), None);
                }
                Ok(Reply::OK)
            }
            ("del" | "unlink", keys) => {
                Ok(Reply::Integer(keys.iter().filter_map(|key| self.take(key)).count() as i64))
            }
            ("getdel", [key]) => Ok(self.take(key).map_or(Reply::Null, Reply::Bulk)),
            ("getex", [key, options @ ..]) => self.getex(key, options),
            ("incr", [key]) => self.add(key, 1),
            ("decr", [key]) => self.add(key, -1),
            ("incrby", [key, by]) => self.add(key, integer(by)?),
            ("decrby", [key, by]) => match integer(by)?.checked_neg() {
                Some(by) => self.add(key, by),
                None => Err(Failure::Argument("decrement would overflow".into())),
            },
            ("incrbyfloat", [key, by]) => {
                let sum = float::add(self.bytes(key).unwrap_or(b"0"), by.as_bytes())?;
                self.edit(key, sum.into()).map(|()| self.get(key))
            }
            ("append", [key, tail]) => {
                let bytes = [self.bytes(key).unwrap_or_default(), tail.as_bytes()].concat();
                self.edit(key, bytes).map(|()| self.length(key))
            }
            ("setrange", [key, offset, part]) => self.set_range(key, integer(offset)?, part),
            ("expire" | "pexpire" | "expireat" | "pexpireat", [key, time, options @ ..]) => {
                self.expire(name, key, time, options)
            }
            ("persist", [key]) => Ok(Reply::Integer(self.persist(key).into())),
            (_, args) => self.read(name, args),
        }
    }

    fn read(&self, name: &str, args: &[&str]) -> Outcome {
        Ok(match (name, args) {
            ("get", [key]) => self.get(key),
            ("mget", keys) => Reply::Array(keys.iter().map(|key| self.get(key)).collect()),
            ("exists" | "touch", keys) => {
                Reply::Integer(keys.iter().filter_map(|key| self.bytes(key)).count() as i64)
            }
            ("strlen", [key]) => self.length(key),
            ("type", [key]) => Reply::Status(self.bytes(key).map_or("none", |_| "string")),
            ("getrange" | "substr", [key, start, end]) => {
                self.range(key, integer(start)?, integer(end)?)
            }
            ("ttl" | "pttl", [key]) => self.expiry_since(key, self.now, unit(name)),
            ("expiretime" | "pexpiretime", [key]) => {
                self.expiry_since(key, Time::EPOCH, unit(name))
            }
            ("object|encoding", [key]) => self.encoding(key),
            ("memory|usage", [key, options @ ..]) => self.usage(key, options)?,
            ("ping", []) => Reply::Status("PONG"),
            ("echo", [text]) => Reply::Bulk(text.as_bytes().into()),
            ("unwatch", []) => Reply::OK,
            _ => panic!("the model lacks {name} {args:?}"),
        })
    }

    fn bytes(&self, key: &str) -> Option<&[u8]> {
        self.entries.get(key).map(|entry| &entry.bytes[..])
    }

    fn expiry(&self, key: &str) -> Option<Time> {
        self.entries.get(key)?.expiry
    }

    fn get(&self, key: &str) -> Reply {
        self.bytes(key).map_or(Reply::Null, |bytes| Reply::Bulk(bytes.into()))
    }

    fn length(&self, key: &str) -> Reply {
        Reply::Integer(self.bytes(key).unwrap_or_default().len() as i64)
    }

    fn range(&self, key: &str, start: i64, end: i64) -> Reply {
        let bytes = self.bytes(key).filter(|_| !(end < start && start < 0)).unwrap_or_default();
        let [start, end] =
            [start, end].map(|at| if at < 0 { 0.max(at + bytes.len() as i64) } else { at });
        Reply::Bulk(bytes.iter().take(end as usize + 1).skip(start as usize).copied().collect())
    }

    fn expiry_since(&self, key: &str, origin: Time, unit: i64) -> Reply {
        let Some(entry) = self.entries.get(key) else { return Reply::Integer(-2) };
        let Some(at) = entry.expiry else { return Reply::Integer(-1) };
        let rounded = |ms: i64| (ms.max(0) + unit / 2) / unit;
        let shortest = at.min - origin.max - self.clock_error;
        let longest = at.max - origin.min + self.clock_error;
        Reply::Between(rounded(shortest), rounded(longest))
    }

    fn encoding(&self, key: &str) -> Reply {
        let names: &[&str] = match self.bytes(key) {
            None => return Reply::Null,
            Some(bytes) if integer(&String::from_utf8_lossy(bytes)).is_ok() => {
                &["int", "embstr", "raw"]
            }
            Some(bytes) if bytes.len() <= 44 => &["embstr", "raw"],
            Some(_) => &["raw"],
        };
        // Redis may keep a value that it has edited in a less compact encoding.
        let names = if self.is_redis { names } else { &names[..1] };
        Reply::OneOf(names.iter().map(|name| Reply::Bulk(name.as_bytes().into())).collect())
    }

    fn usage(&self, key: &str, options: &[&str]) -> Outcome {
        for option in options.chunks(2) {
            if option.len() < 2
                || !option[0].eq_ignore_ascii_case("samples")
                || integer(option[1])? < 0
            {
                return Err(Failure::syntax());
            }
        }
        Ok(match self.bytes(key) {
            Some(bytes) => Reply::Between(bytes.len() as i64, i64::MAX),
            // Redis counts an expired value until it has freed it.
            None if self.is_redis => Reply::OneOf(vec![Reply::Null, Reply::Between(1, i64::MAX)]),
            None => Reply::Null,
        })
    }

    fn count_write(&mut self, key: &str) {
        self.writes += 1;
        self.histories.entry(key.into()).or_default().changes += 1;
    }

    fn take(&mut self, key: &str) -> Option<Vec<u8>> {
        let entry = self.entries.remove(key)?;
        self.count_write(key);
        Some(entry.bytes)
    }

    fn store(&mut self, key: &str, bytes: Vec<u8>, expiry: Option<Time>) {
        self.count_write(key);
        if expiry.is_some_and(|at| at.is_surely_before(self.now)) {
            self.entries.remove(key);
        } else {
            self.entries.insert(key.into(), Entry { bytes, expiry });
        }
    }

    /// Replaces the value, and keeps the expiry time.
    fn edit(&mut self, key: &str, bytes: Vec<u8>) -> Result<(), Failure> {
        let length = str::from_utf8(&bytes).map_or(bytes.len(), |text| text.chars().count());
        if length > self.max_value && !self.is_redis {
            return Err(Failure::TooLong);
        }
        self.store(key, bytes, self.expiry(key));
        Ok(())
    }

    fn add(&mut self, key: &str, by: i64) -> Outcome {
        let number = integer(&String::from_utf8_lossy(self.bytes(key).unwrap_or(b"0")));
        let sum = number.or(Err(Failure::Value(NOT_AN_INTEGER)))?.checked_add(by);
        let sum = sum.ok_or(Failure::Value("increment or decrement would overflow"))?;
        self.edit(key, sum.to_string().into()).map(|()| Reply::Integer(sum))
    }

    fn set_range(&mut self, key: &str, offset: i64, part: &str) -> Outcome {
        let offset = usize::try_from(offset)
            .map_err(|_| Failure::Argument("offset is out of range".into()))?;
        if !part.is_empty() {
            if offset + part.len() > MAX_REDIS_BYTES {
                return Err(Failure::TooLong);
            }
            let old = self.bytes(key).unwrap_or_default().iter().copied();
            let head = old.clone().chain(std::iter::repeat(0)).take(offset);
            self.edit(
                key,
                head.chain(part.bytes()).chain(old.skip(offset + part.len())).collect(),
            )?;
        }
        Ok(self.length(key))
    }

    /// Returns the time that a command or an option names, unless it overflows.
    fn time(&self, name: &str, count: i64) -> Option<Time> {
        // A TTL that is not positive has ended by every clock, which an offset from the bounds of `now` would not show.
        let has_ended = count <= 0 && !self.now.is_exact();
        let origin = if name.ends_with("at") || has_ended { Time::EPOCH } else { self.now };
        origin.checked_add(count.checked_mul(unit(name))?)
    }

    fn option_time(&self, command: &str, (name, count): (&str, &str)) -> Result<Time, Failure> {
        let count = integer(count)?;
        self.time(name, count).filter(|_| count > 0).ok_or_else(|| Failure::expiry(command))
    }

    fn set(&mut self, name: &str, key: &str, value: &str, options: &[&str]) -> Outcome {
        let known = ["ifeq", "nx", "xx", "get", "keepttl"];
        let options = Options::parse(options, if self.is_redis { &known[1..] } else { &known })?;
        let expiry = match options.expiry {
            None => None,
            Some(("keepttl", _)) => self.expiry(key),
            Some(option) => Some(self.option_time(name, option)?),
        };
        let holds = match options.condition {
            None => true,
            Some(("nx", _)) => self.bytes(key).is_none(),
            Some(("xx", _)) => self.bytes(key).is_some(),
            Some((_, expected)) => self.bytes(key) == Some(expected.as_bytes()),
        };
        let previous = options.get.map(|_| self.get(key));
        if holds {
            self.store(key, value.into(), expiry);
        }
        Ok(previous.unwrap_or(if holds { Reply::OK } else { Reply::Null }))
    }

    fn getex(&mut self, key: &str, options: &[&str]) -> Outcome {
        let previous = self.get(key);
        match Options::parse(options, &["persist"])?.expiry {
            None => {}
            Some(_) if self.is_redis && self.bytes(key).is_none() => {}
            Some(("persist", _)) => _ = self.persist(key),
            Some(option) => _ = self.set_expiry(key, Some(self.option_time("getex", option)?)),
        }
        Ok(previous)
    }

    /// Returns whether the key had a value.
    fn set_expiry(&mut self, key: &str, expiry: Option<Time>) -> bool {
        let Some(bytes) = self.take(key) else { return false };
        self.store(key, bytes, expiry);
        true
    }

    fn persist(&mut self, key: &str) -> bool {
        self.expiry(key).is_some() && self.set_expiry(key, None)
    }

    fn expire(&mut self, name: &str, key: &str, count: &str, options: &[&str]) -> Outcome {
        let [mut nx, mut xx, mut gt, mut lt] = [false; 4];
        for option in options {
            match &*option.to_lowercase() {
                "nx" => nx = true,
                "xx" => xx = true,
                "gt" => gt = true,
                "lt" => lt = true,
                _ => return Err(Failure::Argument(format!("Unsupported option {option}"))),
            }
        }
        if nx && (xx || gt || lt) || gt && lt {
            let names = if nx { "NX and XX, GT or LT" } else { "GT and LT" };
            return Err(Failure::Argument(format!(
                "{names} options at the same time are not compatible"
            )));
        }
        let new = self.time(name, integer(count)?).ok_or_else(|| Failure::expiry(name))?;
        let is_refused = match self.expiry(key) {
            None => xx || gt,
            Some(old) => nx || gt && !old.is_before(new)? || lt && !new.is_before(old)?,
        };
        // Unlike in SET, the current millisecond counts as past.
        let new = if new == self.now { Time::EPOCH } else { new };
        Ok(Reply::Integer((!is_refused && self.set_expiry(key, Some(new))).into()))
    }
}
