//! The source lines that the threads of a node have passed, in Python or Java.
//!
//! Unlike a breakpoint, a *tracer* runs within the program, and so changes the run. A list of stalls can repeat that run only if the
//! tracer does the same work in both. So a tracer reports the same passes whether or not a stall could be drawn there, and how it
//! goes on depends only on the counts here and on the stalls that have struck.

use std::collections::BTreeMap;

use crate::supervision::stall::Place;

/// The number of a line's passes that are all reported, in each test. Few races need a later round of a loop.
const EXACT_PASSES: u64 = 32;
/// Beyond them, the gap between two reports grows by one for this many reports. So the cost is the square root of the passes.
const REPORTS_PER_GAP: u64 = 2;
/// The number of reports after which a line is hot, which it is after about 16,000 passes. Its tracing then costs more than it can find.
const MAX_REPORTS: u64 = 256;
/// The number of distinct lines that a node counts. Any further one is hot from the start.
const MAX_LINES: usize = 1 << 17;

/// How a tracer goes on with a line.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Reporting {
    /// It leaves out this many passes.
    After(u64),
    Never,
}

#[derive(Default)]
struct Counts {
    /// The reported passes of all threads. The number identifies a stall.
    passes: u64,
    /// The test in which the other count has begun.
    test: u64,
    passes_in_test: u64,
}

/// A reported pass of a line.
#[derive(Debug, PartialEq)]
pub(crate) struct LineCount {
    /// Its number among all, and among those of the present test.
    pub(crate) pass: u64,
    pub(crate) pass_in_test: u64,
    pub(crate) reporting: Reporting,
}

#[derive(Default)]
pub(crate) struct Lines {
    /// Whether runtimes get a tracer, and whether one has.
    pub(crate) are_traced: bool,
    pub(crate) has_tracer: bool,
    /// Whether a server is outside the load, and so has no stalls.
    pub(crate) are_paused: bool,
    counts: BTreeMap<Place, Counts>,
    pub(crate) test: u64,
    /// It changes whenever tracers must forget their gaps: at a new test, and at a stall, which a report should explain.
    pub(crate) revision: u64,
}

impl Lines {
    pub(crate) fn new(are_traced: bool) -> Self {
        Self { are_traced, ..Self::default() }
    }

    /// Makes the numbers of passes independent of the start of a test runner.
    pub(crate) fn restart_counts(&mut self) {
        self.counts.clear();
    }

    pub(crate) fn begin_test(&mut self) {
        self.test += 1;
        self.revision += 1;
    }

    /// Counts a pass, unless there are too many lines.
    pub(crate) fn count(&mut self, place: &Place) -> Option<LineCount> {
        if !self.counts.contains_key(place) && self.counts.len() < MAX_LINES {
            self.counts.insert(place.clone(), Counts::default());
        }
        let counts = self.counts.get_mut(place)?;
        if std::mem::replace(&mut counts.test, self.test) != self.test {
            counts.passes_in_test = 0;
        }
        counts.passes += 1;
        counts.passes_in_test += 1;

        assert!(
            counts.passes_in_test <= counts.passes,
            "the number of a pass identifies its stall"
        );

        let reporting = match counts.passes_in_test {
            MAX_REPORTS.. => Reporting::Never,
            passes => Reporting::After(passes.saturating_sub(EXACT_PASSES) / REPORTS_PER_GAP),
        };
        Some(LineCount { pass: counts.passes, pass_in_test: counts.passes_in_test, reporting })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hot_line_is_reported_ever_less_often_until_the_next_test() {
        let place = Place::Line { file: "pool.py".into(), number: 1 };
        let mut lines = Lines::new(true);
        let mut passes = 0;
        while let Reporting::After(gap) = lines.count(&place).unwrap().reporting {
            assert_eq!(gap == 0, passes <= EXACT_PASSES, "at pass {passes}");
            passes += 1 + gap;
        }
        assert!((10_000..20_000).contains(&passes), "{passes}");

        lines.begin_test();
        let expected =
            LineCount { pass: MAX_REPORTS + 1, pass_in_test: 1, reporting: Reporting::After(0) };
        assert_eq!(lines.count(&place), Some(expected));
    }
}
