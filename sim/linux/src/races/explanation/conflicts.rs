//! The search for the second half of a race in compiled code.
//!
//! A stall moves the next accesses of its thread behind those that others make meanwhile. That matters only if two of them *conflict*: they
//! have the same address, and one writes. Most stalls reorder several such pairs, so each has a cost, and the report shows the cheapest:
//! the pair that is nearest to the stall, and is about data rather than the lock around it.

use harness::low_level::sort;

use crate::{
    abi::Id,
    code::{Access, Frame, Origin},
    platform::{Foreseen, Region},
};

/// The cost of each source line between the stall and its thread's access.
const LINE_COST: u32 = 2;
/// That of a read by the other thread. It is less than a line, so it only makes a write win at the same line.
const READ_COST: u32 = 1;
/// The stalls of a run that get a lookahead. It is twice the number that a report describes, because one may strike at every pass.
const MAX_WATCHED_STALLS: u32 = 12;
/// The steps that other threads get during a stall. They cover the start of a few threads, and take about half a CPU second.
const STEPS_PER_STALL: u32 = 40_000;
/// The stalls that get those. A longer list is seldom read line by line, and its later stalls have the debug registers.
const MAX_STEPPED_STALLS: u32 = 4;
/// The hits after which an address is no longer watched. A thread that polls it would otherwise stop at each round.
const MAX_HITS: u32 = 64;

/// The subject of an access, inferred from the library functions that make it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Subject {
    /// The user's own code makes it, or an atomic operation.
    Variable,
    Channel,
    ConditionVariable,
    WaitGroup,
    /// It is within another function, such as one of a map.
    Contents,
    Lock,
    /// It is a count of references, or the state of a stream. Threads share those in most programs, and seldom race on them.
    Incidental,
}

/// Parts of the lowercase names of functions. A condition variable comes before a lock, because its functions name that too.
const SUBJECTS: [(Subject, &[&str]); 6] = [
    (Subject::Incidental, &["alloc::sync::", "_sp_counted", "std::io::stdio", "fmt.", "printf"]),
    (
        Subject::ConditionVariable,
        &["pthread_cond", "condition_variable", "condvar", "sync.(*cond)"],
    ),
    (Subject::Channel, &["runtime.chan", "closechan", "runtime.select", "mpsc", "channel"]),
    (Subject::WaitGroup, &["waitgroup"]),
    (Subject::Lock, &["mutex", "rwlock", "pthread_spin"]),
    (Subject::Variable, &["atomic"]),
];
/// The same for a runtime's allocator and scheduler, whose state is no part of a program's race.
const HOUSEKEEPING: [&str; 9] = [
    "pthread_create",
    "runtime.gcwrite",
    "runtime.gopark",
    "runtime.malloc",
    "runtime.mcall",
    "runtime.morestack",
    "runtime.newproc",
    "runtime.systemstack",
    "sudog",
];
/// The ends of the names of C's allocator. A container's functions have these words too, such as `_M_realloc_insert`.
const ALLOCATOR: [&str; 4] = ["malloc", "calloc", "realloc", "free"];

impl Subject {
    fn cost(self) -> u32 {
        match self {
            Self::Variable | Self::Channel | Self::ConditionVariable => 0,
            // These lose only a tie. Most workers end with a wait group, and a library's memory has no name.
            Self::Contents | Self::WaitGroup => 1,
            // The data that a lock guards is used within a few lines.
            Self::Lock => 4 * LINE_COST,
            Self::Incidental => 8 * LINE_COST,
        }
    }

    /// Returns its noun, if it is a means of synchronization. A read and a write of one mean nothing to its user.
    pub(crate) fn noun(self) -> Option<&'static str> {
        match self {
            Self::Channel => Some("channel"),
            Self::ConditionVariable => Some("condition variable"),
            Self::WaitGroup => Some("wait group"),
            Self::Lock => Some("lock"),
            Self::Variable | Self::Contents | Self::Incidental => None,
        }
    }
}

fn has_name(frame: &Frame, parts: &[&str]) -> bool {
    let name = frame.function.as_deref().unwrap_or_default().to_ascii_lowercase();
    parts.iter().any(|part| name.contains(part))
}

fn is_housekeeping(frame: &Frame) -> bool {
    let name = frame.function.as_deref().unwrap_or_default();
    frame.is_loader()
        || has_name(frame, &HOUSEKEEPING)
        || ALLOCATOR.iter().any(|end| name.ends_with(end))
}

/// An access on behalf of a line of the user's code.
pub(crate) struct Use {
    pub(crate) access: Access,
    pub(crate) subject: Subject,
    /// They begin with that line.
    pub(crate) frames: Vec<Frame>,
}

impl Use {
    /// Returns `None` for an access of the runtime's own.
    pub(crate) fn new(access: Access, mut frames: Vec<Frame>) -> Option<Self> {
        let own = frames.iter().position(|frame| !frame.is_runtime() && frame.line().is_some())?;
        if frames[..own].iter().any(is_housekeeping) {
            return None;
        }

        // The function that the user has called says most.
        let subject_of = |library: &[Frame]| {
            let mut frames = library.iter().rev();
            let known =
                frames.find_map(|frame| SUBJECTS.iter().find(|(_, parts)| has_name(frame, parts)));
            known.map(|(subject, _)| *subject)
        };

        // The locks and the channels of a dependency count like those of the runtime.
        let project = frames.iter().position(|frame| frame.origin == Origin::Project);
        let is_synchronization =
            |end: &usize| subject_of(&frames[..*end]).and_then(Subject::noun).is_some();
        let own =
            project.filter(|project| *project > own).filter(is_synchronization).unwrap_or(own);

        let plain = if own == 0 { Subject::Variable } else { Subject::Contents };
        let subject = subject_of(&frames[..own]).unwrap_or(plain);
        Some(Self { access, subject, frames: frames.split_off(own) })
    }
}

/// A use that a stalled thread is about to make.
pub(crate) struct DelayedUse {
    pub(crate) usage: Use,
    pub(crate) goroutine: Option<u64>,
    pub(crate) variable: Option<String>,
    /// Whether it is of the line at which its thread stalls.
    pub(crate) is_at_stall: bool,
    region: Region,
    /// The number of source lines that its thread uses memory in before.
    distance: u32,
    /// Whether it is among the first to get a debug register.
    is_prominent: bool,
    hits: u32,
}

impl DelayedUse {
    /// Returns the cost of its conflict with another use, or the least that one can have.
    fn cost(&self, other: Option<&Use>) -> u32 {
        let subject = other.map_or(0, |other| other.subject.cost()).max(self.usage.subject.cost());
        let is_read = other.is_some_and(|other| !other.access.is_write);
        self.distance * LINE_COST + subject + if is_read { READ_COST } else { 0 }
    }
}

/// The search during one stall.
pub(crate) struct ConflictSearch {
    pub(crate) process: Id,
    /// Those that can still have a cheaper conflict than the best so far.
    uses: Vec<DelayedUse>,
    best_cost: u32,
}

impl ConflictSearch {
    pub(crate) fn new(process: Id, stack: &[Frame], foreseen: Vec<Foreseen>) -> Self {
        let stalled_line =
            stack.iter().find(|frame| !frame.is_runtime()).map(|frame| &frame.position);

        let mut uses: Vec<DelayedUse> = Vec::new();
        let mut lines = Vec::new();
        for Foreseen { access, frames, goroutine, variable, region } in foreseen {
            let is_of_runtime = variable.as_ref().is_some_and(|name| name.starts_with("runtime."));
            let Some(usage) = Use::new(access, frames).filter(|_| !is_of_runtime) else { continue };

            let line = &usage.frames[0].position;
            let distance =
                lines.iter().position(|known| known == line).unwrap_or(lines.len()) as u32;
            if region != Region::Stack && !lines.contains(line) {
                lines.push(line.clone());
            }

            // One call of a library makes many accesses, and its first atomic one stands for them.
            let is_represented = uses.iter().any(|earlier| {
                earlier.distance == distance
                    && earlier.usage.access.is_atomic
                    && earlier.usage.subject == usage.subject
            });
            let is_prominent = region != Region::Stack
                && (usage.subject == Subject::Variable || access.is_atomic && !is_represented);
            uses.push(DelayedUse {
                is_at_stall: stalled_line == Some(line),
                usage,
                goroutine,
                variable,
                region,
                distance,
                is_prominent,
                hits: 0,
            });
        }

        sort::by_key(&mut uses, |delayed| {
            (!delayed.is_prominent, delayed.region == Region::Stack, delayed.cost(None))
        });
        Self { process, uses, best_cost: u32::MAX }
    }

    /// Iterates over the accesses for which a thread is watched, from the most promising.
    pub(crate) fn watched(&self, is_same_process: bool) -> impl Iterator<Item = Access> {
        let uses = self.uses.iter().filter(move |delayed| {
            (is_same_process || delayed.region == Region::Shared)
                && delayed.hits < MAX_HITS
                && delayed.cost(None) < self.best_cost
        });
        uses.map(|delayed| delayed.usage.access)
    }

    /// Counts another thread's access. Returns the delayed use with which it has the cheapest conflict so far, if it has that.
    pub(crate) fn offer(
        &mut self,
        access: Access,
        other: Option<&Use>,
        is_same_process: bool,
    ) -> Option<&DelayedUse> {
        let mut best = None;
        for delayed in &mut self.uses {
            let is_same_memory = is_same_process || delayed.region == Region::Shared;
            if !is_same_memory || !delayed.usage.access.conflicts_with(access) {
                continue;
            }

            delayed.hits += 1;
            if other.is_some() && delayed.cost(other) < self.best_cost {
                self.best_cost = delayed.cost(other);
                best = Some(&*delayed);
            }
        }
        best
    }
}

/// The work that a run may still spend on its searches.
#[derive(Default)]
pub(crate) struct SearchBudget {
    stalls: u32,
    pub(crate) steps: u32,
}

impl SearchBudget {
    /// Returns whether a further stall gets a search.
    pub(crate) fn admit_stall(&mut self) -> bool {
        self.stalls += 1;
        if self.stalls <= MAX_STEPPED_STALLS {
            self.steps = STEPS_PER_STALL;
        }
        self.stalls <= MAX_WATCHED_STALLS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subject_within(function: &str) -> Option<Subject> {
        let access = Access { address: 8, bytes: 8, is_write: true, is_atomic: false };
        let library = Frame::at_line(Some(function.into()), "library", 1, Origin::Runtime);
        let own = Frame::at_line(None, "program", 1, Origin::Project);
        Use::new(access, vec![library, own]).map(|usage| usage.subject)
    }

    #[test]
    fn use_is_left_out_within_an_allocator_but_not_within_a_container() {
        assert_eq!(subject_within("__libc_realloc"), None);
        assert_eq!(subject_within("runtime.mallocgc"), None);
        assert_eq!(
            subject_within("std::vector<int>::_M_realloc_insert()"),
            Some(Subject::Contents)
        );
    }
}
