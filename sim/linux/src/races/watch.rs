//! The notes from which a search learns how single tests use the machine.

use std::{
    collections::{BTreeSet, VecDeque},
    ops::Range,
    time::Duration,
};

use crate::{
    abi::{ClockKind, Id},
    kernel::state::Kernel,
    platform::Tracee,
    stacks::threads::Stacks,
    supervision::watch::Span,
};

/// The number of a test's first reads of the wall clock that are noted.
const MAX_WALL_READS: usize = 256;
/// The number of the latest spans that a timeline keeps.
const MAX_SPANS: usize = 4_000;

#[derive(Default)]
pub(crate) struct TestWatch {
    pub(super) is_in_test: bool,
    /// The uptimes that reads of the wall clock have shown, in nanoseconds.
    wall_reads: BTreeSet<u64>,
    /// Only a traced run has any.
    spans: VecDeque<Span>,
}

impl TestWatch {
    fn wants_wall_reads(&self) -> bool {
        self.wall_reads.len() < MAX_WALL_READS
    }

    pub(super) fn note_wall_read(&mut self, uptime: u64) {
        if self.wants_wall_reads() {
            self.wall_reads.insert(uptime);
        }
    }

    /// Notes the reads of the wall clock that a process has made through its vDSO.
    pub(crate) fn note_vdso_reads(&mut self, tracee: &Tracee) {
        if !self.wants_wall_reads() {
            return;
        }

        for (clock, uptime) in tracee.clock_reads() {
            if matches!(ClockKind::of(clock.into()), Ok(ClockKind::Wall)) {
                self.note_wall_read(uptime);
            }
        }
    }

    pub(crate) fn take_wall_reads(&mut self) -> Vec<Duration> {
        std::mem::take(&mut self.wall_reads).into_iter().map(Duration::from_nanos).collect()
    }

    /// Adds a span to the timeline of a traced run, or extends the last one if it continues that.
    pub(crate) fn note_span(
        &mut self,
        kernel: &Kernel,
        stacks: &Stacks,
        thread: Id,
        uptimes: Range<u64>,
        is_stall: bool,
    ) {
        if !kernel.recorder.traces() || kernel.threads.find_thread(thread).is_none() {
            return;
        }

        let span = Span {
            thread,
            label: stacks.thread_label(kernel, thread),
            start: Duration::from_nanos(uptimes.start),
            end: Duration::from_nanos(uptimes.end),
            is_stall,
        };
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
