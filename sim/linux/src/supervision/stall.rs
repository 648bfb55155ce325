//! The delay of one thread at one place, as a line of a scenario or of a file of stalls.
//!
//! ```text
//! thread=2 module=server offset=0x11c5 after_calls=3 pass=1 us=4000
//! thread=1 call=futex pass=2 us=250
//! address=0x7fffe1012345 steps=12 pass=7 us=64000
//! file=pool/worker.py line=88 pass=every us=2000
//! ```

use std::{fmt, str::FromStr, time::Duration};

use harness::low_level::text::quoted;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use super::fields::Fields;

/// The name of the call from which a new thread returns.
pub(crate) const START: &str = "start";

/// The number of passes after which a stall at every pass ends. A hot loop would otherwise run into the program's timeouts.
pub(crate) const MAX_REPETITIONS: u64 = 128;
/// The number of stalls that a report describes, which are the last of its list. They then fit on a screen.
pub const MAX_DESCRIBED_STALLS: usize = 6;
const EVERY: &str = "every";
/// The characters of a file's name that would need quotes, in a line of fields or in the file around that.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'.').remove(b'/').remove(b'_').remove(b'-').remove(b'$');

const MAX_PASS: u64 = 1_000_000;
const MAX_STEPS: u64 = 10_000;
const MAX_LENGTH_US: u64 = 3_600_000_000;

/// The place at which a thread stalls.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    /// After a system call.
    Call(String),
    /// Before an instruction of an executable or a library.
    Instruction { module: String, offset: u64 },
    /// Some instructions after an address in generated code.
    Generated { address: u64, steps: u64 },
    /// Before a line of Python or Java. The file is named as within its package, so it is the same on each machine.
    Line { file: String, number: u32 },
}

/// The passes of a place at which a thread stalls.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Occurrence {
    /// This one, counted from one.
    Nth(u64),
    /// Each of the first `MAX_REPETITIONS`.
    Every,
}

impl Occurrence {
    pub fn includes(self, pass: u64) -> bool {
        match self {
            Self::Nth(own) => pass == own,
            Self::Every => pass <= MAX_REPETITIONS,
        }
    }

    pub fn last(self) -> u64 {
        match self {
            Self::Nth(own) => own,
            Self::Every => MAX_REPETITIONS,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Stall {
    /// The thread's number on its node, from zero. Without one, the passes of all threads count.
    pub thread: Option<u64>,
    pub place: Place,
    /// The number of the thread's system calls after which its passes of the place count.
    pub after_calls: u64,
    pub pass: Occurrence,
    pub length_us: u64,
}

impl Stall {
    pub fn is_at_line(&self) -> bool {
        matches!(self.place, Place::Line { .. })
    }
}

/// The source of a node's stalls.
#[derive(Clone, Default, PartialEq)]
pub enum Stalling {
    #[default]
    Off,
    Drawn,
    Listed(Vec<Stall>),
}

/// The longest delay that a user may set. Several must fit in one stall.
pub const MAX_DELAY: Duration = Duration::from_secs(600);

/// A disturbance that makes threads late for each other's timers. It consists of stalls, which a list can repeat.
#[derive(Clone, Copy)]
pub struct Delay {
    pub kind: DelayKind,
    /// Its stalls add up to less than this.
    pub max: Duration,
    pub seed: u64,
    pub moments: Moments,
}

/// The numbers of the moments among which a delay draws its first. Too high a number wastes runs, and too low a one misses the last.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Moments {
    /// The number of system calls before any counts.
    #[serde(default)]
    pub after_calls: u64,
    /// The starts of threads and processes.
    pub starts: u64,
    /// The ends of waits.
    pub wake_ups: u64,
    pub calls: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aim: Option<Aim>,
}

/// A first moment that a search does not leave to chance.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Aim {
    /// One of the starts, if there is any.
    Start,
    /// The start or the end of a wait with this position, from zero.
    WakeUp(u64),
}

impl Moments {
    /// Those of a large test, for a command that has not been measured.
    pub const UNKNOWN: Self =
        Self { after_calls: 0, starts: 8, wake_ups: 128, calls: 2_048, aim: None };
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DelayKind {
    /// One thread stalls until the timers of the others have fired.
    Late,
    /// From some moment on, all threads pause again and again.
    Slow,
}

/// The sites at which the faults of a run wait, each with the length of its stall.
#[derive(Default)]
pub struct AwaitedSites {
    /// Whether all sites of calls are reported, so that later runs can aim at them.
    pub watches_calls: bool,
    pub calls: Vec<(u32, Duration)>,
    /// The number seeds the choice of the instruction.
    pub instruction: Option<(u32, Duration)>,
}

/// A remark on the order of threads, such as `thread 1002 stalls for 2 ms in flush at store.c:14`.
pub struct OrderNote {
    pub kind: NoteKind,
    pub text: String,
}

#[derive(Clone, Copy, PartialEq)]
pub enum NoteKind {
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
            Place::Line { file, number } => {
                write!(f, "file={} line={number}", utf8_percent_encode(file, ESCAPED))?
            }
        }
        if self.after_calls > 0 {
            write!(f, " after_calls={}", self.after_calls)?;
        }
        match self.pass {
            Occurrence::Nth(pass) => write!(f, " pass={pass}")?,
            Occurrence::Every => write!(f, " pass={EVERY}")?,
        }
        write!(f, " us={}", self.length_us)
    }
}

#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
fn is_system_call(name: &str) -> bool {
    name.parse::<syscalls::Sysno>().is_ok()
}

/// This platform lacks the table of calls, and runs no program.
#[cfg(not(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu")))]
fn is_system_call(_: &str) -> bool {
    true
}

fn read_place(fields: &mut Fields<'_>) -> Result<Place, String> {
    if let Some(name) = fields.text("call") {
        let call = name.to_ascii_lowercase();
        if call != START && !is_system_call(&call) {
            return Err(format!("{} is neither a system call nor `{START}`", quoted(name)));
        }
        return Ok(Place::Call(call));
    }
    if let Some(module) = fields.text("module") {
        if module.is_empty() || module.contains('/') {
            return Err("`module` must be the name of a file, without its directory".into());
        }
        let offset = fields.number("offset", 0, u32::MAX.into())?.ok_or("`offset` is missing")?;
        return Ok(Place::Instruction { module: module.into(), offset });
    }
    if let Some(file) = fields.text("file") {
        let number = fields.number("line", 1, u32::MAX.into())?.ok_or("`line` is missing")?;
        let file = percent_decode_str(file).decode_utf8().ok().filter(|file| !file.is_empty());
        let file = file.ok_or("`file` must be a name in UTF-8")?.into();
        return Ok(Place::Line { file, number: number as u32 });
    }

    let address = fields.number("address", 1, i64::MAX as u64)?;
    let address = address.ok_or("it needs a `call`, a `module`, a `file` or an `address`")?;
    Ok(Place::Generated { address, steps: fields.number("steps", 0, MAX_STEPS)?.unwrap_or(0) })
}

fn read_occurrence(fields: &mut Fields<'_>) -> Result<Occurrence, String> {
    if fields.take_word("pass", EVERY) {
        return Ok(Occurrence::Every);
    }
    let pass =
        fields.number("pass", 1, MAX_PASS).map_err(|error| format!("{error}, or `{EVERY}`"))?;
    Ok(Occurrence::Nth(pass.unwrap_or(1)))
}

impl FromStr for Stall {
    type Err = String;

    fn from_str(line: &str) -> Result<Self, String> {
        Fields::parse(line, "stall", |fields| {
            let stall = Self {
                thread: fields.number("thread", 0, u32::MAX.into())?,
                place: read_place(fields)?,
                after_calls: fields.number("after_calls", 0, u64::MAX)?.unwrap_or(0),
                pass: read_occurrence(fields)?,
                length_us: fields.number("us", 1, MAX_LENGTH_US)?.ok_or("`us` is missing")?,
            };
            if stall.is_at_line() && (stall.thread.is_some() || stall.after_calls > 0) {
                return Err(
                    "a line counts all passes, so it takes no `thread` or `after_calls`".into()
                );
            }
            Ok(stall)
        })
    }
}

impl TryFrom<String> for Stall {
    type Error = String;

    fn try_from(line: String) -> Result<Self, String> {
        line.parse()
    }
}

impl From<Stall> for String {
    fn from(stall: Stall) -> Self {
        stall.to_string()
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
            "file=my%20pool/caf%C3%A9%22.py line=88 pass=every us=2000",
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
            ("file=a.py us=1", "`line` is missing"),
            ("file=a.py line=1 thread=1 us=1", "takes no `thread`"),
            ("call=read pass=all us=1", "or `every`"),
            ("read", "NAME=VALUE"),
        ] {
            let error = line.parse::<Stall>().unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
