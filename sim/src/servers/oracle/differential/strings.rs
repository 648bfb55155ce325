//! The sequential specification of the commands on one string key. It parses them itself, and shares no code with the
//! store.

use crate::servers::{client::reply_parser::Reply, oracle::errors::code};

/// The earliest and the latest that a Unix time in milliseconds can be.
pub type Bounds = (i64, i64);

/// The commands that a read-only script may call on its key.
pub const READS: [&str; 11] = [
    "GET",
    "MGET",
    "EXISTS",
    "TOUCH",
    "STRLEN",
    "TYPE",
    "GETRANGE",
    "TTL",
    "PTTL",
    "EXPIRETIME",
    "PEXPIRETIME",
];
const NEVER: Bounds = (i64::MAX, i64::MAX);

/// A value and its expiry time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    pub bytes: Vec<u8>,
    pub expiry: Bounds,
}

impl Entry {
    pub fn expires(&self) -> bool {
        self.expiry != NEVER
    }
}

/// The replies that a command may get.
#[derive(Clone, Debug)]
pub enum Pattern {
    Exactly(Reply),
    Null,
    /// An error with this code.
    Error(String),
    /// An integer within these bounds.
    Between(i64, i64),
    Array(Vec<Pattern>),
    /// Anything but an error.
    Success,
}

impl Pattern {
    pub fn status(text: &str) -> Self {
        Self::Exactly(Reply::Simple(text.into()))
    }

    pub fn bulk(bytes: &[u8]) -> Self {
        Self::Exactly(Reply::Bulk(String::from_utf8_lossy(bytes).into()))
    }

    pub fn error(code: &str) -> Self {
        Self::Error(code.into())
    }

    fn integer(number: impl Into<i64>) -> Self {
        Self::Exactly(Reply::Integer(number.into()))
    }

    /// Returns whether a reply fits, on a connection with this RESP version.
    pub fn matches(&self, reply: &Reply, resp: u8) -> bool {
        match (self, reply) {
            (Self::Exactly(expected), _) => reply == expected,
            (Self::Null, _) => *reply == Reply::Null(resp),
            (Self::Error(expected), _) => code(reply) == Some(expected),
            (Self::Between(min, max), Reply::Integer(number)) => (min..=max).contains(&number),
            (Self::Array(patterns), Reply::Array(all)) => {
                patterns.len() == all.len()
                    && patterns.iter().zip(all).all(|(pattern, one)| pattern.matches(one, resp))
            }
            (Self::Success, _) => code(reply).is_none(),
            (Self::Between(..) | Self::Array(_), _) => false,
        }
    }
}

/// The reason why a command has no result. It leaves the key as it was.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// It is not a command on strings, or an argument is too long. A block does not queue it.
    Rejected,
    /// An argument is invalid. In a block, only this command fails.
    Invalid,
    /// It does not apply to the value.
    Inapplicable,
    /// The result depends on rounding, or on a node's exact time.
    Undecidable,
}

/// A key during one atomic step.
#[derive(Clone, Debug)]
pub struct Cell {
    pub entry: Option<Entry>,
    /// Whether a command has stored a value, even an equal one.
    pub is_stored: bool,
    pub now: Bounds,
    /// The limit on values, in characters.
    pub max_value: usize,
}

fn integer(text: &[u8]) -> Option<i64> {
    let number = str::from_utf8(text).ok()?.parse::<i64>().ok()?;
    (number.to_string().as_bytes() == text).then_some(number)
}

fn argument(word: &str) -> Result<i64, Failure> {
    integer(word.as_bytes()).ok_or(Failure::Invalid)
}

/// Parses a number whose sums are exact at any precision.
fn float(text: &[u8]) -> Result<f64, Failure> {
    let number: f64 = String::from_utf8_lossy(text).parse().or(Err(Failure::Inapplicable))?;
    if text == b"inf" || number.is_nan() {
        Err(Failure::Inapplicable)
    } else if text.len() < 12 && number.abs() < 1e9 && (number * 8.0).fract() == 0.0 {
        Ok(number)
    } else {
        Err(Failure::Undecidable)
    }
}

/// Returns the milliseconds in the time unit of a command or an option.
fn unit_ms(name: &str) -> i64 {
    if name.starts_with('P') { 1 } else { 1_000 }
}

impl Cell {
    /// Runs a command, all of whose keys are this one.
    pub fn run(&mut self, words: &[&str]) -> Result<Pattern, Failure> {
        let previous = self.value();
        match *words {
            ["SET", _, value, ref options @ ..] => self.set(value, options),
            ["SETEX", _, time, value] => self.set(value, &["EX", time]),
            ["PSETEX", _, time, value] => self.set(value, &["PX", time]),
            ["MSET", .., value] => self.set(value, &[]),
            ["GETSET", _, value] => self.set(value, &["GET"]),
            ["SETNX", _, value] => {
                let is_absent = self.entry.is_none();
                self.set(value, &["NX"]).map(|_| Pattern::integer(is_absent))
            }
            ["DEL" | "UNLINK", _, ..] => Ok(Pattern::integer(self.entry.take().is_some())),
            ["GETDEL", _] => {
                self.entry = None;
                Ok(previous)
            }
            ["GETEX", _, ref options @ ..] => self.getex(options).map(|()| previous),
            ["INCR", _] => self.add(1),
            ["DECR", _] => self.add(-1),
            ["INCRBY", _, by] => self.add(argument(by)?),
            ["DECRBY", _, by] => self.add(argument(by)?.checked_neg().ok_or(Failure::Invalid)?),
            ["INCRBYFLOAT", _, by] => {
                let sum = float(by.as_bytes())? + float(self.bytes().unwrap_or(b"0"))?;
                self.edit(sum.to_string().into()).map(|()| self.value())
            }
            ["APPEND", _, tail] => {
                let bytes = [self.bytes().unwrap_or_default(), self.operand(tail)?].concat();
                self.edit(bytes).map(|()| self.length())
            }
            ["SETRANGE", _, offset, part] => self.set_range(offset, part).map(|()| self.length()),
            [
                name @ ("EXPIRE" | "PEXPIRE" | "EXPIREAT" | "PEXPIREAT"),
                _,
                time,
                ref options @ ..,
            ] => self.expire(self.time(name, argument(time)?)?, options).map(Pattern::integer),
            ["PERSIST", _] => self.expire(NEVER, &["XX"]).map(Pattern::integer),
            _ => self.read(words),
        }
    }

    fn read(&self, words: &[&str]) -> Result<Pattern, Failure> {
        Ok(match *words {
            ["GET", _] => self.value(),
            ["MGET", ref keys @ ..] => Pattern::Array(vec![self.value(); keys.len()]),
            ["EXISTS" | "TOUCH", ref keys @ ..] => {
                Pattern::integer(self.bytes().map_or(0, |_| keys.len() as i64))
            }
            ["STRLEN", _] => self.length(),
            ["TYPE", _] => Pattern::status(self.bytes().map_or("none", |_| "string")),
            ["GETRANGE", _, from, "-1"] => {
                let from = argument(from)? as usize;
                Pattern::bulk(self.bytes().and_then(|all| all.get(from..)).unwrap_or_default())
            }
            [name @ ("TTL" | "PTTL"), _] => self.expiry_since(self.now, unit_ms(name)),
            [name @ ("EXPIRETIME" | "PEXPIRETIME"), _] => self.expiry_since((0, 0), unit_ms(name)),
            ["PING"] => Pattern::status("PONG"),
            ["PING" | "ECHO", text] => Pattern::bulk(text.as_bytes()),
            ["TIME"] => Pattern::Array(vec![Pattern::Success; 2]),
            ["SELECT", "0"] | ["UNWATCH"] => Pattern::status("OK"),
            _ => return Err(Failure::Rejected),
        })
    }

    fn bytes(&self) -> Option<&[u8]> {
        self.entry.as_ref().map(|entry| &entry.bytes[..])
    }

    fn value(&self) -> Pattern {
        self.bytes().map_or(Pattern::Null, Pattern::bulk)
    }

    fn length(&self) -> Pattern {
        Pattern::integer(self.bytes().unwrap_or_default().len() as i64)
    }

    fn expiry(&self) -> Bounds {
        self.entry.as_ref().map_or(NEVER, |entry| entry.expiry)
    }

    fn expiry_since(&self, origin: Bounds, unit_ms: i64) -> Pattern {
        let rounded = |ms: i64| (ms.max(0) + unit_ms / 2) / unit_ms;
        match self.entry.as_ref().map(|entry| entry.expiry) {
            None => Pattern::integer(-2),
            Some(NEVER) => Pattern::integer(-1),
            Some((min, max)) => Pattern::Between(rounded(min - origin.1), rounded(max - origin.0)),
        }
    }

    fn fits(&self, bytes: &[u8]) -> bool {
        str::from_utf8(bytes).map_or(bytes.len(), |text| text.chars().count()) <= self.max_value
    }

    fn operand<'a>(&self, word: &'a str) -> Result<&'a [u8], Failure> {
        if self.fits(word.as_bytes()) { Ok(word.as_bytes()) } else { Err(Failure::Rejected) }
    }

    /// Returns the expiry time that a command or an option names.
    fn time(&self, name: &str, count: i64) -> Result<Bounds, Failure> {
        let ms = count.checked_mul(unit_ms(name)).ok_or(Failure::Invalid)?;
        let origin = if name.ends_with("AT") || ms <= 0 { (0, 0) } else { self.now };
        origin.0.checked_add(ms).zip(origin.1.checked_add(ms)).ok_or(Failure::Invalid)
    }

    fn time_option(&self, name: &str, count: &str) -> Result<Bounds, Failure> {
        match (name, argument(count)?) {
            ("EX" | "PX" | "EXAT" | "PXAT", count @ 1..) => self.time(name, count),
            _ => Err(Failure::Invalid),
        }
    }

    /// Stores a value, which an expiry time in the past deletes.
    fn store(&mut self, bytes: Vec<u8>, expiry: Bounds) {
        self.entry = (expiry.1 >= self.now.0).then_some(Entry { bytes, expiry });
        self.is_stored = true;
    }

    /// Replaces the value, and keeps the expiry time.
    fn edit(&mut self, bytes: Vec<u8>) -> Result<(), Failure> {
        if !self.fits(&bytes) {
            return Err(Failure::Inapplicable);
        }
        self.store(bytes, self.expiry());
        Ok(())
    }

    fn add(&mut self, by: i64) -> Result<Pattern, Failure> {
        let sum = self.bytes().map_or(Some(0), integer).and_then(|number| number.checked_add(by));
        let sum = sum.ok_or(Failure::Inapplicable)?;
        self.edit(sum.to_string().into()).map(|()| Pattern::integer(sum))
    }

    fn set_range(&mut self, offset: &str, part: &str) -> Result<(), Failure> {
        let offset = usize::try_from(argument(offset)?).or(Err(Failure::Invalid))?;
        let (part, old) = (self.operand(part)?, self.bytes().unwrap_or_default());
        if part.is_empty() {
            return Ok(());
        }
        if offset > old.len() + self.max_value {
            return Err(Failure::Inapplicable);
        }
        let head = old.iter().chain(std::iter::repeat(&0)).take(offset);
        self.edit(head.chain(part).chain(old.iter().skip(offset + part.len())).copied().collect())
    }

    fn set(&mut self, value: &str, options: &[&str]) -> Result<Pattern, Failure> {
        let (mut conditions, mut expiries, mut previous) = (Vec::new(), Vec::new(), None);
        let mut options = options.iter();
        while let Some(option) = options.next() {
            let mut next = || options.next().ok_or(Failure::Invalid);
            match option.to_ascii_uppercase().as_str() {
                "GET" => previous = Some(self.value()),
                "NX" => conditions.push(self.entry.is_none()),
                "XX" => conditions.push(self.entry.is_some()),
                "IFEQ" => conditions.push(self.bytes() == Some(self.operand(next()?)?)),
                "KEEPTTL" => expiries.push(self.expiry()),
                name => expiries.push(self.time_option(name, next()?)?),
            }
        }
        if conditions.len() > 1 || expiries.len() > 1 {
            return Err(Failure::Invalid);
        }
        let value = self.operand(value)?;
        if conditions == [false] {
            return Ok(previous.unwrap_or(Pattern::Null));
        }
        self.store(value.into(), expiries.pop().unwrap_or(NEVER));
        Ok(previous.unwrap_or_else(|| Pattern::status("OK")))
    }

    fn getex(&mut self, options: &[&str]) -> Result<(), Failure> {
        let expiry = match *options {
            [] => return Ok(()),
            ["PERSIST"] => return self.expire(NEVER, &["XX"]).map(drop),
            [name, count] => self.time_option(name, count)?,
            _ => return Err(Failure::Invalid),
        };
        self.expire(expiry, &[]).map(drop)
    }

    /// Changes the expiry time. Returns whether there is a value, and the options allow the change.
    fn expire(&mut self, new: Bounds, options: &[&str]) -> Result<bool, Failure> {
        let old = self.expiry();
        let holds = match options.join(" ").to_ascii_uppercase().as_str() {
            "" => true,
            "NX" => old == NEVER,
            "XX" => old != NEVER,
            "GT" | "XX GT" => is_before(old, new)?,
            "LT" => is_before(new, old)?,
            "XX LT" => old != NEVER && is_before(new, old)?,
            _ => return Err(Failure::Invalid),
        };
        let Some(entry) = self.entry.take_if(|_| holds) else { return Ok(false) };
        self.store(entry.bytes, new);
        Ok(true)
    }
}

fn is_before(first: Bounds, second: Bounds) -> Result<bool, Failure> {
    let (is_certain, is_possible) = (first.1 < second.0, first.0 < second.1);
    if is_certain == is_possible { Ok(is_certain) } else { Err(Failure::Undecidable) }
}
