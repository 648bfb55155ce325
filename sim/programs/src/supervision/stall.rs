//! The delay of one thread at one place, as a line of a scenario or of a file of stalls.
//!
//! ```text
//! thread=2 module=server offset=0x11c5 after_calls=3 pass=1 us=4000
//! thread=1 call=futex pass=2 us=250
//! address=0x7fffe1012345 steps=12 pass=7 us=64000
//! ```

use std::{collections::BTreeMap, fmt, str::FromStr};

use harness::low_level::text::quoted;

/// The name of the call from which a new thread returns.
pub(crate) const START: &str = "start";

const MAX_SHOWN_CHARS: usize = 160;
const MAX_PASS: u64 = 1_000_000;
const MAX_STEPS: u64 = 10_000;
const MAX_LENGTH_US: u64 = 3_600_000_000;

/// The place at which a thread stalls.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    /// After a system call.
    Call(String),
    /// Before an instruction of an executable or a library.
    Instruction { module: String, offset: u64 },
    /// Some instructions after an address in generated code.
    Generated { address: u64, steps: u64 },
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Stall {
    /// The thread's number on its node, from zero. Without one, the passes of all threads count.
    pub(crate) thread: Option<u64>,
    pub(crate) place: Place,
    /// The number of the thread's system calls after which its passes of the place count.
    pub(crate) after_calls: u64,
    /// The pass at which it stalls, from one.
    pub(crate) pass: u64,
    pub(crate) length_us: u64,
}

/// The source of a node's stalls.
#[derive(Clone, Default, PartialEq)]
pub(crate) enum Stalling {
    #[default]
    Off,
    Drawn,
    Listed(Vec<Stall>),
}

/// A remark on the order of threads, such as `thread 1002 stalls for 2 ms in flush at store.c:14`.
pub(crate) struct OrderNote {
    pub(crate) kind: NoteKind,
    pub(crate) text: String,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum NoteKind {
    /// The thread with this id stalls.
    Stall(u32),
    /// Another thread has run during the latest stall of this one.
    Meanwhile(u32),
    /// Without any stall, one thread has overtaken another, at the place with this hash.
    Switch(u64),
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(thread) = self.thread {
            write!(f, "thread={thread} ")?;
        }
        match &self.place {
            Place::Call(name) => write!(f, "call={name}")?,
            Place::Instruction { module, offset } => {
                write!(f, "module={module} offset={offset:#x}")?
            }
            Place::Generated { address, steps } => write!(f, "address={address:#x} steps={steps}")?,
        }
        if self.after_calls > 0 {
            write!(f, " after_calls={}", self.after_calls)?;
        }
        write!(f, " pass={} us={}", self.pass, self.length_us)
    }
}

/// The fields of a line that have not been read yet.
struct Fields<'a>(BTreeMap<String, &'a str>);

impl Fields<'_> {
    fn number(&mut self, name: &str, min: u64, max: u64) -> Result<Option<u64>, String> {
        let Some(text) = self.0.remove(name) else { return Ok(None) };
        let number = match text.to_ascii_lowercase().strip_prefix("0x") {
            Some(digits) => u64::from_str_radix(digits, 16),
            None => text.parse(),
        };

        let number = number.ok().filter(|number| (min..=max).contains(number));
        number.map(Some).ok_or(format!("`{name}` must be a number from {min} to {max}"))
    }

    fn place(&mut self) -> Result<Place, String> {
        if let Some(name) = self.0.remove("call") {
            return Ok(Place::Call(name.to_ascii_lowercase()));
        }
        if let Some(module) = self.0.remove("module") {
            let offset = self.number("offset", 0, u32::MAX.into())?.ok_or("`offset` is missing")?;
            return Ok(Place::Instruction { module: module.into(), offset });
        }

        let address = self.number("address", 1, i64::MAX as u64)?;
        let address = address.ok_or("it needs a `call`, a `module` or an `address`")?;
        Ok(Place::Generated { address, steps: self.number("steps", 0, MAX_STEPS)?.unwrap_or(0) })
    }

    fn into_stall(mut self) -> Result<Stall, String> {
        let stall = Stall {
            thread: self.number("thread", 0, u32::MAX.into())?,
            place: self.place()?,
            after_calls: self.number("after_calls", 0, u64::MAX)?.unwrap_or(0),
            pass: self.number("pass", 1, MAX_PASS)?.unwrap_or(1),
            length_us: self.number("us", 1, MAX_LENGTH_US)?.ok_or("`us` is missing")?,
        };

        match self.0.keys().next() {
            Some(name) => Err(format!("the field {} does not belong there", quoted(name))),
            None => Ok(stall),
        }
    }
}

impl FromStr for Stall {
    type Err = String;

    fn from_str(line: &str) -> Result<Self, String> {
        let shown: String = line.chars().take(MAX_SHOWN_CHARS).collect();
        let invalid = |cause: &str| format!("the stall {shown:?} is invalid: {cause}");

        let mut fields = BTreeMap::new();
        for word in line.split_whitespace() {
            let (name, value) =
                word.split_once('=').ok_or_else(|| invalid("each word must be NAME=VALUE"))?;
            if fields.insert(name.to_ascii_lowercase(), value).is_some() {
                return Err(invalid("it has a field twice"));
            }
        }
        Fields(fields).into_stall().map_err(|cause| invalid(&cause))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stall_reads_back_as_it_is_written() {
        for line in [
            "thread=2 module=libstdc++.so.6 offset=0x11c5 after_calls=3 pass=1 us=4000",
            "thread=1 call=futex pass=2 us=250",
            "address=0x7fffe1012345 steps=12 pass=7 us=64000",
        ] {
            assert_eq!(line.parse::<Stall>().unwrap().to_string(), line);
        }
        let loose: Stall = " US=5\tCall=Futex ".parse().unwrap();
        assert_eq!(loose.to_string(), "call=futex pass=1 us=5");
    }

    #[test]
    fn invalid_stall_names_its_cause() {
        for (line, cause) in [
            ("", "it needs a `call`"),
            ("call=read", "`us` is missing"),
            ("call=read us=0", "`us` must be a number from 1"),
            ("call=read us=1 us=2", "a field twice"),
            ("call=read offset=1 us=1", "does not belong there"),
            ("module=a us=1", "`offset` is missing"),
            ("read", "NAME=VALUE"),
        ] {
            let error = line.parse::<Stall>().unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
