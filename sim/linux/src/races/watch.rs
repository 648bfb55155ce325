//! The notes from which a search learns how single tests use the machine.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use crate::supervision::watch::Span;

/// The number of a test's first reads of the wall clock that are noted.
const MAX_WALL_READS: usize = 256;
/// The number of the latest spans that a timeline keeps.
const MAX_SPANS: usize = 4_000;

#[derive(Default)]
pub(crate) struct Watch {
    pub(crate) is_in_test: bool,
    /// The uptimes that reads of the wall clock have shown, in nanoseconds.
    wall_reads: BTreeSet<u64>,
    /// Only a traced run has any.
    spans: VecDeque<Span>,
}

impl Watch {
    pub(crate) fn wants_wall_reads(&self) -> bool {
        self.wall_reads.len() < MAX_WALL_READS
    }

    pub(crate) fn note_wall_read(&mut self, uptime: u64) {
        if self.wants_wall_reads() {
            self.wall_reads.insert(uptime);
        }
    }

    pub(crate) fn take_wall_reads(&mut self) -> Vec<Duration> {
        std::mem::take(&mut self.wall_reads).into_iter().map(Duration::from_nanos).collect()
    }

    /// Adds a span, or extends the last one if it continues that.
    pub(crate) fn note_span(&mut self, span: Span) {
        if let Some(last) = self.spans.back_mut()
            && (last.thread, last.end, last.is_stall) == (span.thread, span.start, span.is_stall)
        {
            *last = Span { start: last.start, ..span };
            return;
        }

        if self.spans.len() == MAX_SPANS {
            self.spans.pop_front();
        }
        self.spans.push_back(span);
    }

    pub(crate) fn take_spans(&mut self) -> Vec<Span> {
        std::mem::take(&mut self.spans).into()
    }
}
