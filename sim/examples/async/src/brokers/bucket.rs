//! An object store with conditional writes.

use std::{cell::RefCell, time::Duration};

use harness::{
    NodeId,
    service::{Env, Refusal, Service},
};

use super::entry::Entry;

/// The object store. It keeps its objects in memory, so its role must be `reliable`.
pub struct Bucket {
    segments: RefCell<Vec<Segment>>,
}

/// An object: a batch of entries, and the lease under which it was written.
#[derive(Clone, Debug)]
pub struct Segment {
    pub(super) epoch: u64,
    /// When the lease expires, by the wall clock.
    pub(super) expiry: Duration,
    pub(super) entries: Vec<Entry>,
}

#[derive(Clone, Debug)]
pub enum Call {
    /// Writes a segment. `if_absent` is HTTP's `If-None-Match: *`.
    Put { number: usize, segment: Segment, if_absent: bool },
    /// Reads the segments from a number on.
    List { from: usize },
}

#[derive(Clone, Debug)]
pub enum Answer {
    Stored,
    AlreadyExists,
    /// The write may have taken effect.
    InternalError,
    Segments(Vec<Segment>),
}

impl Bucket {
    fn put(&self, number: usize, segment: Segment, if_absent: bool) -> Answer {
        let mut segments = self.segments.borrow_mut();
        match segments.get_mut(number) {
            Some(_) if if_absent => return Answer::AlreadyExists,
            Some(existing) => *existing = segment,
            // A broker writes a number only after it has seen all lower ones.
            None => segments.push(segment),
        }

        if harness::buggify("a stored put reports an error") {
            return Answer::InternalError;
        }
        Answer::Stored
    }
}

impl Service for Bucket {
    type Call = Call;
    type Answer = Answer;
    type Record = ();
    type Spec = ();

    async fn start(_: Env<Self>, _: Vec<()>) -> Self {
        Self { segments: RefCell::default() }
    }

    async fn request(&self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }

    async fn serve(&self, _: NodeId, call: Call) -> Option<Answer> {
        Some(match call {
            Call::Put { number, segment, if_absent } => self.put(number, segment, if_absent),
            Call::List { from } => Answer::Segments(self.segments.borrow()[from..].to_vec()),
        })
    }

    fn describe_call(call: &Call) -> Option<String> {
        Some(match call {
            Call::Put { number, segment: Segment { epoch, entries, .. }, if_absent } => {
                let condition = if *if_absent { "if absent" } else { "unconditionally" };
                format!("put segment {number} {condition}: epoch {epoch}, {entries:?}")
            }
            Call::List { from } => format!("list from segment {from}"),
        })
    }

    fn describe_answer(answer: &Answer) -> Option<String> {
        Some(match answer {
            Answer::Segments(segments) => {
                let batches: Vec<_> = segments.iter().map(|segment| &segment.entries).collect();
                format!("segments {batches:?}")
            }
            _ => format!("{answer:?}"),
        })
    }
}
