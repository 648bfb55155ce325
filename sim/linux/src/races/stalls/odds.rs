//! The random draws of stalls, under a seed's [`Strategy`].
//!
//! A race needs a stall within its window, which may come early or late in a thread's life. So the nth new place that a thread passes
//! in a module stalls it with a chance in proportion to 1/n. A place that has been passed k times before counts as 1/(k + 1) of a new
//! one. That spreads the stalls over places and not over time, and a hundred equal threads get few more than one.
//!
//! Those counts start again in each *epoch*, which begins with a test, with a new thread, or after many calls. Otherwise a long program
//! would get all its stalls at its start.

use std::collections::BTreeMap;

pub(crate) use super::strategy::PlaceKind;
use super::strategy::{Density, Strategy};
use crate::{
    abi::Call, code::PointKind, kernel::threads::choices::Choices,
    supervision::stall::MAX_REPETITIONS,
};

/// The chance of a stall after a call is at most one in this many, so that a request of a dozen calls often has none.
const MIN_CALL_ODDS: u64 = 24;
/// It falls with each pass of the calling code, but only to one in this many. An event loop makes all its calls from a few places.
const MAX_CALL_ODDS: u64 = 200;
/// The number of calling places that are counted. It bounds the memory.
const MAX_CALLERS: usize = 4_096;
/// The shortest stall after a call outlasts a round trip between two nodes.
const MIN_CALL_STALL_US: u64 = 250;
/// The shortest stall at an instruction outlasts the slack of a timer.
const MIN_STALL_US: u64 = 125;
/// Both may double this often. The longest then outlasts several of Go's time slices, and stays below most timeouts.
const DOUBLINGS: u64 = 9;
/// A stall at each pass doubles less often, because a few dozen of them add up.
const REPEATED_DOUBLINGS: u64 = 6;
/// A dense seed has many stalls, so each is only as long as a few calls of another thread.
const MIN_DENSE_STALL_US: u64 = 16;
/// Their lengths must still differ widely, so that one thread can overtake several stalls of another.
const DENSE_DOUBLINGS: u64 = 7;
/// Only a stall of this length is exclusive. A shorter one would end before the others had come far.
const MIN_EXCLUSIVE_STALL_US: u64 = 16_000;
/// The total of a thread's stalls at instructions in one epoch, beyond which they are the shortest. Tests have timeouts.
const STALLED_US_PER_EPOCH: u64 = 150_000;

/// The number of new places after which the chance of a dense seed has halved. A window is seldom further from the start of a thread.
const DENSE_HALF_LIFE: f64 = 100.0;

/// A new thread begins an epoch only while breakpoints have cost less than this many passes, which take a tenth of a second.
const FREE_PASSES: u64 = 10_000;
/// Beyond that, they may cost one pass for this many calls. A pass costs as much as two calls, so a run gets at most half slower.
const CALLS_PER_PASS: u64 = 4;
/// An epoch ends after this many calls, which are a few dozen requests of a server.
const CALLS_PER_EPOCH: u64 = 2_000;
/// It lasts until it has had this many calls for each pass of a breakpoint, because the next one arms them again.
const EPOCH_CALLS_PER_PASS: u64 = 10;

/// An interpreter's lock changes hands once a waiter has timed out, in CPython after 5 ms.
const DISPATCH_STALL_US: u64 = 8_000;
/// The stall that follows the handover doubles that up to this often, so that it can outlast several handovers among the others.
const HANDOVER_DOUBLINGS: u64 = 4;
/// The first operations of an interpreted thread are its library's, and must not take all the stalls.
const DISPATCH_HEAD_START: f64 = 40.0;
/// An interpreter has about this many operations for each place at which its lock can change hands.
const DISPATCHES_PER_SWITCH: f64 = 8.0;
/// The number of steps after a return to generated code is below one of these. A bytecode takes 16, and a short method 256.
const STEP_BOUNDS: [u64; 5] = [16, 32, 64, 128, 256];

/// The number of draws that a seed remembers, in lockstep and for repetitions. It bounds the memory.
const MAX_REMEMBERED: usize = 1 << 16;

/// Returns the longest stall at a point of this kind, in nanoseconds. One in which no other thread could run has no effect.
pub(crate) fn max_stall_ns(kind: PointKind) -> u64 {
    match kind {
        PointKind::Dispatch => DISPATCH_STALL_US * 1_000,
        PointKind::Plain | PointKind::Atomic => (MIN_STALL_US << DOUBLINGS) * 1_000,
    }
}

/// A thread's pass of a place.
pub(crate) struct Pass {
    /// The address of the place, or the hash of a line.
    pub(crate) address: u64,
    pub(crate) kind: PlaceKind,
    /// The number of the pass for this thread.
    pub(crate) number: u64,
    /// How much it counts, which is one for a new place.
    pub(crate) weight: f64,
    /// A key that the places of one body of code share. Each such body has its own count of new places.
    pub(crate) code: u64,
    /// The task that the thread runs, which counts as a thread of its own.
    pub(crate) goroutine: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Draw {
    pub(crate) length_us: u64,
    /// In generated code, the number of instructions that come first.
    pub(crate) steps: u64,
}

/// What one thread has had in the present epoch.
#[derive(Default)]
pub(crate) struct EpochCounts {
    epoch: u64,
    /// The number of new places that it has passed, by the key of their code and by goroutine.
    new_places: BTreeMap<(u64, Option<u64>), f64>,
    stalled_us: u64,
    /// The latest epoch in which it has started a thread.
    pub(crate) parent_epoch: u64,
}

#[derive(Clone, Copy, Default)]
struct Cost {
    calls: u64,
    passes: u64,
}

pub(crate) struct Odds {
    choices: Choices,
    pub(crate) strategy: Strategy,
    /// The uptime at which an exclusive stall ends. No other begins before.
    exclusive_until: u64,
    /// In lockstep, what the first thread has drawn, by the address and the number of its pass.
    first_draws: BTreeMap<[u64; 2], Option<Draw>>,
    /// The places at which every pass stalls, each with the number of the stalls that are left.
    repeated: BTreeMap<u64, (Draw, u64)>,
    /// The passes of each call, by its instruction and its stack pointer.
    call_passes: BTreeMap<[u64; 2], u64>,

    pub(crate) epoch: u64,
    total: Cost,
    before_epoch: Cost,
}

impl Odds {
    pub(crate) fn new(seed: u64) -> Self {
        let mut choices = Choices::new(!seed);
        Self {
            strategy: Strategy::draw(&mut choices, seed),
            choices,
            exclusive_until: 0,
            first_draws: BTreeMap::new(),
            repeated: BTreeMap::new(),
            call_passes: BTreeMap::new(),
            epoch: 1,
            total: Cost::default(),
            before_epoch: Cost::default(),
        }
    }

    /// Creates the odds of a sample from which one instruction is chosen.
    pub(crate) fn of_choice(seed: u32) -> Self {
        let odds = Self::new(seed.into());
        Self { strategy: odds.strategy.for_choice(), ..odds }
    }

    pub(crate) fn draw_index(&mut self, count: usize) -> usize {
        self.choices.draw_below(count as u64) as usize
    }

    /// Draws the number of passes after which a breakpoint is spent. Each doubling of it has half the chance.
    pub(crate) fn draw_pass_limit(&mut self, max_doublings: u32) -> u64 {
        1 << self.choices.draw_below(u64::MAX).trailing_zeros().min(max_doublings)
    }
}

/// Epochs.
impl Odds {
    fn begin_epoch(&mut self) {
        self.epoch += 1;
        self.before_epoch = self.total;
    }

    /// Begins an epoch, in which no place of an earlier test still stalls.
    pub(crate) fn begin_test(&mut self) {
        self.begin_epoch();
        self.repeated.clear();
    }

    pub(crate) fn count_thread(&mut self) {
        if self.total.passes <= FREE_PASSES + self.total.calls / CALLS_PER_PASS {
            self.begin_epoch();
        }
    }

    pub(crate) fn count_call(&mut self) {
        self.total.calls += 1;
        let passes = self.total.passes - self.before_epoch.passes;
        if self.total.calls - self.before_epoch.calls
            >= CALLS_PER_EPOCH.max(passes * EPOCH_CALLS_PER_PASS)
        {
            self.begin_epoch();
        }
    }

    /// Counts the pass of a breakpoint, or a single step, which costs about as much.
    pub(crate) fn count_passes(&mut self, passes: u64) {
        self.total.passes += passes;
    }
}

/// Stalls after calls.
impl Odds {
    /// Draws the length of a stall after a call, if there is one. Short ones are the most common.
    pub(crate) fn draw_after_call(&mut self, call: &Call) -> Option<u64> {
        if self.call_passes.len() == MAX_CALLERS {
            self.call_passes.clear();
        }
        let passes = self.call_passes.entry([call.instruction, call.stack]).or_default();
        *passes += 1;

        if self.choices.draw_below((*passes).clamp(MIN_CALL_ODDS, MAX_CALL_ODDS)) != 0 {
            return None;
        }
        let [first, second] = [(); 2].map(|()| self.choices.draw_below(DOUBLINGS + 1));
        Some(MIN_CALL_STALL_US << first.min(second))
    }

    /// Draws the length of a stall that keeps a thread behind the others, which it has let take an interpreter's lock.
    pub(crate) fn draw_after_handover(&mut self, now: u64) -> u64 {
        let length_us = DISPATCH_STALL_US << (1 + self.choices.draw_below(HANDOVER_DOUBLINGS));

        // A stall of the thread that has the lock would undo this one, so most of them are exclusive.
        if !self.strategy.is_dense() && self.choices.draw_below(3) > 0 {
            self.exclusive_until = now + length_us * 1_000;
        }
        length_us
    }
}

/// Stalls at instructions and lines.
impl Odds {
    /// Returns whether a thread gets no such stall in this epoch.
    pub(crate) fn spares(&self, counts: &EpochCounts) -> bool {
        self.strategy.spares_parents() && counts.parent_epoch == self.epoch
    }

    pub(crate) fn has_exclusive_stall(&self, now: u64) -> bool {
        now < self.exclusive_until
    }

    /// Returns whether the next pass of a place stalls too.
    pub(crate) fn repeats_at(&self, address: u64) -> bool {
        self.repeated.get(&address).is_some_and(|(_, left)| *left > 0)
    }

    /// Notes that a thread stalls.
    pub(crate) fn note_stall(&mut self, length_us: u64, now: u64) {
        if self.strategy.has_exclusive_stalls() && length_us >= MIN_EXCLUSIVE_STALL_US {
            self.exclusive_until = now + length_us * 1_000;
        }
    }

    /// Draws a stall at a place, if there is one.
    pub(crate) fn draw_at_place(&mut self, counts: &mut EpochCounts, pass: &Pass) -> Option<Draw> {
        if counts.epoch != self.epoch {
            let parent_epoch = counts.parent_epoch;
            *counts = EpochCounts { epoch: self.epoch, parent_epoch, ..EpochCounts::default() };
        }
        let is_thread = pass.goroutine.is_none();
        if is_thread && self.spares(counts) {
            return None;
        }

        let draw = if self.strategy.repeats_at(pass.kind) {
            self.draw_repeated(counts, pass)
        } else if is_thread
            && self.strategy.is_lockstep()
            && self.first_draws.len() < MAX_REMEMBERED
        {
            let own = self.draw_for_pass(counts, pass, DOUBLINGS);
            *self.first_draws.entry([pass.address, pass.number]).or_insert(own)
        } else {
            self.draw_for_pass(counts, pass, DOUBLINGS)
        }?;

        let left_us = STALLED_US_PER_EPOCH.saturating_sub(counts.stalled_us);
        let length_us = draw.length_us.min(left_us).max(MIN_DENSE_STALL_US);
        counts.stalled_us += length_us;
        Some(Draw { length_us, ..draw })
    }

    /// Like [`draw_for_pass`](Self::draw_for_pass), but a place that has had a stall has the same at its next passes.
    fn draw_repeated(&mut self, counts: &mut EpochCounts, pass: &Pass) -> Option<Draw> {
        if let Some((draw, left)) = self.repeated.get_mut(&pass.address) {
            *left = left.checked_sub(1)?;
            return Some(*draw);
        }

        let draw = self.draw_for_pass(counts, pass, REPEATED_DOUBLINGS)?;
        if self.repeated.len() < MAX_REMEMBERED {
            self.repeated.insert(pass.address, (draw, MAX_REPETITIONS - 1));
        }
        Some(draw)
    }

    fn draw_for_pass(
        &mut self,
        counts: &mut EpochCounts,
        pass: &Pass,
        doublings: u64,
    ) -> Option<Draw> {
        const RESOLUTION: u64 = 1 << 32;
        assert!(pass.weight > 0.0 && pass.weight <= 1.0, "a pass counts as at most one new place");

        let is_dispatch = pass.kind == PlaceKind::Point(PointKind::Dispatch);
        let head_start = if is_dispatch { DISPATCH_HEAD_START } else { 0.0 };
        let seen = counts.new_places.entry((pass.code, pass.goroutine)).or_insert(head_start);
        let chance = match self.strategy.density {
            Density::Dense { chance } if is_dispatch => chance / DISPATCHES_PER_SWITCH,
            Density::Dense { chance } if pass.kind == PlaceKind::Point(PointKind::Atomic) => chance,
            // The chance still falls in a long thread, and in a hot loop.
            Density::Dense { chance } => {
                chance * pass.weight.sqrt() * DENSE_HALF_LIFE / (DENSE_HALF_LIFE + *seen)
            }
            // The second term gives a thread's first place a chance of one half, whatever the rate.
            Density::Sparse { rate } => rate * pass.weight / (*seen + 2.0 * rate),
        };
        *seen += pass.weight;
        if self.choices.draw_below(RESOLUTION) as f64 >= chance * RESOLUTION as f64 {
            return None;
        }

        let length_us = match self.strategy.density {
            _ if is_dispatch => DISPATCH_STALL_US,
            Density::Dense { .. } => {
                MIN_DENSE_STALL_US << self.choices.draw_below(DENSE_DOUBLINGS + 1)
            }
            Density::Sparse { .. } => MIN_STALL_US << self.choices.draw_below(doublings + 1),
        };
        let step_bound = STEP_BOUNDS[self.draw_index(STEP_BOUNDS.len())];
        Some(Draw { length_us, steps: self.choices.draw_below(step_bound) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the odds of the first seeds that have a strategy.
    fn odds_with(is_wanted: impl Fn(&Strategy) -> bool) -> impl Iterator<Item = Odds> {
        (0..).map(Odds::new).filter(move |odds| is_wanted(&odds.strategy)).take(200)
    }

    fn pass_of(address: u64, number: u64) -> Pass {
        let weight = 1.0 / number as f64;
        Pass { address, kind: PlaceKind::Line, number, weight, code: 0, goroutine: None }
    }

    /// Returns the draws of a new thread that passes each of some places once.
    fn walk(odds: &mut Odds, places: u64) -> Vec<Option<Draw>> {
        let mut counts = EpochCounts::default();
        (0..places).map(|address| odds.draw_at_place(&mut counts, &pass_of(address, 1))).collect()
    }

    #[test]
    fn sparse_seed_gives_each_order_of_magnitude_as_many_stalls() {
        let mut stalls = [0_u32; 2];
        for mut odds in odds_with(|strategy| !strategy.is_dense()) {
            let draws = walk(&mut odds, 10_000);
            stalls[0] += draws[100..1_000].iter().flatten().count() as u32;
            stalls[1] += draws[1_000..].iter().flatten().count() as u32;
        }
        assert!(stalls[0].abs_diff(stalls[1]) < stalls[0] / 5, "{stalls:?}");
    }

    #[test]
    fn threads_in_lockstep_stall_at_the_same_places() {
        let is_wanted = |own: &Strategy| own.is_lockstep() && !own.repeats_at(PlaceKind::Line);
        for mut odds in odds_with(is_wanted) {
            assert_eq!(walk(&mut odds, 50), walk(&mut odds, 50));
        }
    }

    #[test]
    fn repeated_stall_strikes_at_each_pass_up_to_its_limit() {
        let mut repeated = 0;
        for mut odds in odds_with(|strategy| strategy.repeats_at(PlaceKind::Line)) {
            let mut counts = EpochCounts::default();
            let draws = (1..=1_000).map(|pass| odds.draw_at_place(&mut counts, &pass_of(7, pass)));
            let stalls = Vec::from_iter(draws.map(|draw| draw.is_some()));

            if stalls[0] {
                repeated += 1;
                assert_eq!(stalls.iter().position(|stall| !stall), Some(MAX_REPETITIONS as usize));
                assert_eq!(
                    stalls.iter().rposition(|stall| *stall),
                    Some(MAX_REPETITIONS as usize - 1)
                );
            }
        }
        assert!(repeated > 20, "{repeated}");
    }

    #[test]
    fn stalls_of_a_thread_are_the_shortest_beyond_its_total() {
        for mut odds in odds_with(|_| true) {
            let draws = walk(&mut odds, 2_000).into_iter().flatten();
            let long =
                draws.map(|draw| draw.length_us).filter(|length| *length > MIN_DENSE_STALL_US);
            assert!(long.sum::<u64>() <= STALLED_US_PER_EPOCH);
        }
    }
}
