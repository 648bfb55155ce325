//! The states that a key may be in, and the atomic steps that lead from one to the next. There are several while a value
//! is about to expire, and after a timeout.
//!
//! A cell is the working copy of the key during a step, and a pattern is the set of replies that the step may get. A
//! result is undecidable if it depends on a node's exact time.

use redis_model::{Entry, Time};

use super::strings::{Cell, Failure, Pattern, READS};

/// A key that the connections never write.
pub const OTHER_KEY: &str = "{other}~";

/// The reason why the model cannot go on.
#[derive(Debug)]
pub enum Stop {
    /// The guarantees do not determine the state of the key.
    Undecidable,
    /// The reply is none of these.
    Mismatch(Vec<Pattern>),
}

/// Whether a watched key has been written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    None,
    /// Its tombstone may have been renewed, so EXEC may fail.
    Possible,
    Certain,
}

/// A WATCH that has read the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Guard {
    /// Whether the key had a value then.
    was_live: bool,
    /// The changes to the key since then.
    change: Change,
}

/// A key, and the guard of each connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct State {
    pub entry: Option<Entry>,
    pub guards: [Option<Guard>; 2],
}

/// A reply that a step may get, and the state that it then leaves.
pub struct Successor {
    pub pattern: Pattern,
    pub state: State,
}

/// An atomic step on the key. A command is given as its words.
#[derive(Clone, Copy, Debug)]
pub enum Access<'a> {
    Read(&'a [&'a str]),
    /// A plain write.
    Write(&'a [&'a str]),
    /// A single conditional command.
    Update(&'a [&'a str]),
    Watch,
    /// The EXEC of a block with these commands.
    Exec(&'a [Vec<&'a str>]),
    Script(Script<'a>),
}

/// A call of a script for the stand-in interpreter.
#[derive(Clone, Copy, Debug)]
pub struct Script<'a> {
    /// One command on each line, in which `ARG` stands for the argument.
    pub source: &'a str,
    pub argument: &'a str,
    pub is_read_only: bool,
}

impl State {
    /// Returns the possible results of a connection's step, or `None` if they are undecidable. `empty` is a cell without
    /// a value, which supplies the time and the limit on values.
    pub fn successors(
        &self,
        connection: usize,
        access: Access<'_>,
        empty: &Cell,
    ) -> Option<Vec<Successor>> {
        let mut successors = Vec::new();
        for view in self.views(empty.now) {
            let is_live = view.is_some();

            // EXEC replies null if the watched key has changed, which includes its expiry.
            if let (Access::Exec(_), Some(guard)) = (access, self.guards[connection]) {
                let change = if guard.was_live == is_live { guard.change } else { Change::Certain };
                if change >= Change::Possible {
                    successors.push(Successor { pattern: Pattern::Null, state: self.clone() });
                }
                if change == Change::Certain {
                    continue;
                }
            }

            let mut cell = Cell { entry: view, ..empty.clone() };
            let pattern = access.run(&mut cell)?;

            let mut next = self.clone();
            match access {
                // A read keeps even a value that it finds expired, because that may be live by another clock.
                Access::Read(_) => {}
                Access::Watch => {
                    next.guards[connection] =
                        Some(Guard { was_live: is_live, change: Change::None })
                }
                _ => next.commit(cell),
            }
            successors.push(Successor { pattern, state: next });
        }
        Some(successors)
    }

    /// Returns what a node may find: the entry, nothing, or either while clocks may disagree on its expiry.
    fn views(&self, now: Time) -> Vec<Option<Entry>> {
        let Some(entry) = &self.entry else { return vec![None] };

        let mut views = Vec::new();
        let may_be_live = entry.expiry.is_none_or(|at| !at.is_surely_before(now));
        let may_be_expired = entry.expiry.is_some_and(|at| !now.is_surely_before(at));
        if may_be_live {
            views.push(Some(entry.clone()));
        }
        if may_be_expired {
            views.push(None);
        }
        views
    }

    /// Stores the result of a step that may write, and updates the guards.
    fn commit(&mut self, cell: Cell) {
        let change = match cell.entry {
            _ if cell.is_written => Change::Certain,
            Some(_) => Change::None,
            // A command that finds no value may write a tombstone.
            None => Change::Possible,
        };

        // A later step cannot undo a change, so each guard keeps the most certain one.
        for guard in self.guards.iter_mut().flatten() {
            guard.change = guard.change.max(change);
        }
        self.entry = cell.entry;
    }
}

/// Runs a command. Returns `None` if its reply is undecidable.
pub fn reply_to(words: &[&str], cell: &mut Cell) -> Option<Pattern> {
    match cell.run(words) {
        Ok(pattern) => Some(pattern),
        Err(Failure::Undecidable) => None,
        Err(_) => Some(Pattern::error("ERR")),
    }
}

impl Access<'_> {
    /// Runs the step. Returns `None` if its reply is undecidable.
    fn run(self, cell: &mut Cell) -> Option<Pattern> {
        match self {
            Self::Read(words) | Self::Write(words) | Self::Update(words) => reply_to(words, cell),
            Self::Watch => Some(Pattern::status("OK")),
            Self::Exec(block) => {
                let replies = block.iter().map(|words| reply_to(words, cell));
                replies.collect::<Option<_>>().map(Pattern::Array)
            }
            Self::Script(script) => script.run(cell),
        }
    }
}

impl Script<'_> {
    /// Runs the script. One that raises an error writes nothing, and one that returns an error keeps its writes.
    fn run(self, cell: &mut Cell) -> Option<Pattern> {
        let mut draft = cell.clone();
        let mut last = None;
        for line in self.source.split('\n') {
            let words: Vec<&str> = line
                .split(' ')
                .map(|word| if word == "ARG" { self.argument } else { word })
                .collect();

            let reply = match words.as_slice() {
                ["ERROR_REPLY", code] => Pattern::error(code),
                // PCALL returns an error, where a plain call raises it.
                ["PCALL", command @ ..] => self.call(command, &mut draft)?,
                command => {
                    let reply = self.call(command, &mut draft)?;
                    if matches!(reply, Pattern::Error(_)) {
                        return Some(reply);
                    }
                    reply
                }
            };
            last = Some(reply);
        }

        *cell = draft;
        last
    }

    /// Runs one command of the script, unless the script may not call it.
    fn call(self, words: &[&str], cell: &mut Cell) -> Option<Pattern> {
        let is_forbidden_write = self.is_read_only && !READS.contains(&words[0]);
        let is_forbidden = is_forbidden_write || words.contains(&OTHER_KEY) || words == ["UNWATCH"];
        if is_forbidden { Some(Pattern::error("ERR")) } else { reply_to(words, cell) }
    }
}
