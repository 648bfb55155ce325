//! The choices that a seed makes once, for all its stalls.
//!
//! No setting suits all races, so each seed draws its own, as in swarm testing (Groce et al., "Swarm Testing", 2012). The shares are
//! tuned on the benchmark of races.

use crate::{code::PointKind, kernel::threads::choices::Choices};

/// The factors of a sparse seed's chance. A thread that passes a hundred places gets from two to ten stalls.
const RATES: [f64; 4] = [0.5, 1.0, 2.0, 4.0];
/// The chances of a dense seed. At one half two threads take turns at random, and at one eighth each runs a short function at a time.
const DENSE_CHANCES: [f64; 3] = [0.5, 0.25, 0.125];

/// A group of points with at most this many is armed entirely. That is all of a small program.
pub(super) const SMALL_GROUP: usize = 512;
/// A seed arms at least this fraction of a larger group, because each breakpoint that is reached costs two stops.
const MIN_SAMPLE_DIVISOR: usize = 16;
/// It may double that this often, up to half of the group.
const MAX_SAMPLE_DOUBLINGS: u64 = 3;
/// In a group with more points than this, the cost is in the pages that the breakpoints copy, and not in their passes.
const MAX_LARGE_GROUP: usize = 50_000;
/// So its least sample is this, which copies 1.5 MiB.
const MIN_HUGE_SAMPLE: usize = 384;
/// The runtime's code gets this fraction of a sample. It is well tested, and every thread runs much of it.
const RUNTIME_DIVISOR: usize = 8;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum PlaceKind {
    Point(PointKind),
    /// A return to generated code.
    Generated,
    Line,
}

/// How many of the places that a thread passes stall it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Density {
    /// A few, each for long enough that another thread can do all its work. Most races need one or two switches.
    Sparse { rate: f64 },
    /// Each pass has about this chance of a short stall. The threads interleave finely and to their ends, as a race needs that takes
    /// several switches, or a late round of a loop.
    Dense { chance: f64 },
}

/// How the stalls of different threads relate.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Coupling {
    /// Each thread stalls where the first to get there has, so that equal threads are in a window together. Their parent does not stall.
    Lockstep,
    /// Like `Exclusive`, but in a sparse seed a parent does not stall, so that it starts all its threads at once.
    ExclusiveAmongChildren,
    Independent,
    /// No other thread stalls during a long stall, so that any number of them overtake that one.
    Exclusive,
}

const COUPLINGS: [Coupling; 4] = [
    Coupling::Lockstep,
    Coupling::ExclusiveAmongChildren,
    Coupling::Independent,
    Coupling::Exclusive,
];

/// The places that stall at every pass, once they have stalled. That reaches a window which only one of many passes can exploit.
#[derive(Clone, Copy, Debug, PartialEq)]
enum RepeatedPlaces {
    Nowhere,
    AtLines,
    Everywhere,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Strategy {
    pub(super) density: Density,
    coupling: Coupling,
    repetition: RepeatedPlaces,
    /// The number of doublings of the points that it arms.
    sample_doublings: u64,
    /// Whether it arms the runtime's code too.
    pub(crate) has_runtime: bool,
    /// Whether the lines of the project's dependencies get stalls too.
    pub(crate) has_dependencies: bool,
    /// Whether a process with an interpreter or with generated code stalls only there. Its other code is a runtime's.
    pub(crate) prefers_managed_code: bool,
    /// Whether a command's threads also stall after calls. A server's always do.
    pub(crate) has_call_stalls: bool,
}

fn pick<T: Copy>(choices: &mut Choices, values: &[T]) -> T {
    values[choices.draw_below(values.len() as u64) as usize]
}

impl Strategy {
    pub(crate) fn draw(choices: &mut Choices, seed: u64) -> Self {
        let is_dense = choices.draw_below(2) == 0;
        let coupling = pick(choices, &COUPLINGS);
        let rate = pick(choices, &RATES);
        let density = if is_dense {
            Density::Dense { chance: pick(choices, &DENSE_CHANCES) }
        } else {
            Density::Sparse { rate }
        };
        let sample_doublings = choices.draw_below(MAX_SAMPLE_DOUBLINGS + 1);

        // A dense seed would drown in the runtime's code, and in stalls after calls.
        let has_runtime = choices.draw_below(3) == 0 && !is_dense;
        let prefers_managed_code = choices.draw_below(4) != 0;
        let has_call_stalls = choices.draw_below(2) == 0 && !is_dense;

        // These have a stream of their own, so that they do not shift the stalls of compiled code. A run of that is cheap, and so tries
        // many single passes, whereas one of Python or Java must cover several at once.
        let mut further = Choices::new(seed.rotate_left(32) ^ 1);
        let repetition = match further.draw_below(16) {
            0 => RepeatedPlaces::Everywhere,
            1..8 => RepeatedPlaces::AtLines,
            _ => RepeatedPlaces::Nowhere,
        };
        let has_dependencies = further.draw_below(4) != 0;

        Self {
            density,
            coupling,
            repetition,
            sample_doublings,
            has_runtime,
            has_dependencies,
            prefers_managed_code,
            has_call_stalls,
        }
    }

    /// Returns the strategy of a sample from which one instruction is chosen: a large one, of a program's own compiled code.
    pub(super) fn for_choice(self) -> Self {
        Self {
            density: Density::Sparse { rate: 1.0 },
            sample_doublings: MAX_SAMPLE_DOUBLINGS,
            has_runtime: false,
            prefers_managed_code: false,
            ..self
        }
    }

    pub(crate) fn is_dense(&self) -> bool {
        matches!(self.density, Density::Dense { .. })
    }

    pub(super) fn is_lockstep(&self) -> bool {
        self.coupling == Coupling::Lockstep
    }

    pub(super) fn has_exclusive_stalls(&self) -> bool {
        matches!(self.coupling, Coupling::Exclusive | Coupling::ExclusiveAmongChildren)
    }

    pub(super) fn spares_parents(&self) -> bool {
        match self.coupling {
            Coupling::Lockstep => true,
            Coupling::ExclusiveAmongChildren => !self.is_dense(),
            Coupling::Independent | Coupling::Exclusive => false,
        }
    }

    pub(super) fn repeats_at(&self, kind: PlaceKind) -> bool {
        match kind {
            PlaceKind::Line => self.repetition != RepeatedPlaces::Nowhere,
            // All code passes the same dispatches, and the same returns of an interpreter.
            PlaceKind::Point(PointKind::Dispatch) | PlaceKind::Generated => false,
            PlaceKind::Point(_) => self.repetition == RepeatedPlaces::Everywhere,
        }
    }

    /// Returns the number of points that it arms in a group of this size.
    pub(super) fn sample_size(&self, points: usize, is_runtime: bool) -> usize {
        let least =
            if points > MAX_LARGE_GROUP { MIN_HUGE_SAMPLE } else { points / MIN_SAMPLE_DIVISOR };
        let size = (least << self.sample_doublings).max(SMALL_GROUP).min(points);
        if !is_runtime {
            return size;
        }
        if self.has_runtime { (size / RUNTIME_DIVISOR).max(points.min(SMALL_GROUP / 2)) } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_is_all_of_a_small_group_and_bounded_in_a_huge_one() {
        for seed in 0..100 {
            let strategy = Strategy::draw(&mut Choices::new(seed), seed);
            assert_eq!(strategy.sample_size(SMALL_GROUP, false), SMALL_GROUP);
            assert!(
                strategy.sample_size(1 << 24, false) <= MIN_HUGE_SAMPLE << MAX_SAMPLE_DOUBLINGS
            );
            assert_eq!(strategy.sample_size(100, true) > 0, strategy.has_runtime);
        }
    }
}
