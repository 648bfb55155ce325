//! The loops in which a node's threads wait without a system call, and change their state meanwhile.
//!
//! A thread is preempted after each [`ROUNDS`] of a known loop. If that does not end the loop, it only computes, and runs on.

use harness::guest::WaitLoops;

use crate::{
    abi::{Call, PAGE_BYTES},
    supervision::wait_loop::{CallSite, LoopHead, WaitLoop},
};

/// The number of rounds between two preemptions. Each costs about as much as three system calls.
const ROUNDS: u32 = 32;
/// The first spins of a stretch count as one wait, even if their states differ. Most loops also read values that do not end them.
const SPINS_OF_ONE_WAIT: u32 = 8;
/// After this many spins, each further wait begins with twice the delay. Finding a spin is slow, and the thread may only be watching a
/// counter.
const SPINS_PER_DOUBLING: u32 = 128;

/// What a thread has done since its latest call.
#[derive(Default)]
pub(crate) struct Stretch {
    after: CallSite,
    /// The number of the node's turns before it.
    earlier_turns: u64,
    /// The rounds of known loops.
    rounds: u32,
    /// The preemptions of its present wait. Each doubles the delay of the next.
    pub(crate) preemptions: u32,
    /// The number of its spins, the state of the latest, and the number of those in a row that have had this state.
    pub(crate) spins: u32,
    spin_state: Option<u64>,
    pub(crate) equal_spins: u32,
    /// The CPU time that it had used at its latest stop, and whether it kept writing new addresses at its first.
    pub(crate) seconds: u32,
    pub(crate) has_progress: bool,
    /// Whether preemptions have not ended its loop.
    pub(crate) is_computation: bool,
    /// The slices of bytecodes that it has ended, and whether it has ended one since its latest stop. Time then passes without a known loop.
    pub(crate) slices: u32,
    pub(crate) is_interpreting: bool,
}

impl Stretch {
    /// Counts a spin. If its state is new, the previous wait may have ended, as it does when two threads hand a turn to each other.
    pub(crate) fn count_spin(&mut self, state: Option<u64>) {
        self.spins += 1;
        if std::mem::replace(&mut self.spin_state, state) != state {
            self.equal_spins = 0;
            if self.spins > SPINS_OF_ONE_WAIT {
                self.preemptions = self.spins / SPINS_PER_DOUBLING;
            }
        }
        self.equal_spins += 1;
    }

    /// Counts a round, and returns whether a preemption is due.
    pub(crate) fn count_round(&mut self) -> bool {
        self.rounds += 1;
        self.rounds.is_multiple_of(ROUNDS)
    }
}

#[derive(Default)]
pub(crate) struct KnownLoops {
    of_run: WaitLoops,
    loops: Vec<WaitLoop>,
    turns: u64,
    /// Whether a loop has turned out to compute. Further ones most likely do too, and are not worth an attempt each.
    has_met_computation: bool,
}

impl KnownLoops {
    pub(crate) fn of(of_run: &WaitLoops) -> Result<Self, String> {
        let loops = of_run.lines().iter().map(|line| line.parse()).collect::<Result<_, _>>()?;
        Ok(Self { of_run: of_run.clone(), loops, ..Self::default() })
    }

    /// Returns the stretch that follows a call.
    pub(super) fn stretch_after(&self, call: Call) -> Stretch {
        let after = CallSite { instruction: call.instruction, stack: call.stack % PAGE_BYTES };
        Stretch { after, earlier_turns: self.turns, ..Stretch::default() }
    }

    pub(crate) fn count_turn(&mut self) {
        self.turns += 1;
    }

    /// Returns the heads at which a thread's rounds count.
    pub(crate) fn heads(&self, stretch: &Stretch) -> Vec<LoopHead> {
        let applies = |known: &&WaitLoop| {
            !stretch.is_computation
                && known.first_turn <= self.turns
                && known.after.is_none_or(|after| after == stretch.after)
        };
        self.loops.iter().filter(applies).map(|known| known.head).collect()
    }

    /// Notes that preemptions have not ended the loop of a stretch, and stops counting its rounds.
    pub(super) fn note_computation(&mut self, address: u64, stretch: &Stretch) {
        let is_spent = |known: &mut WaitLoop| {
            known.head.address == address && known.after == Some(stretch.after)
        };

        // A loop that a command has learned in an earlier stretch may have been a wait there.
        for spent in self.loops.extract_if(.., is_spent) {
            self.has_met_computation |=
                spent.first_turn == 0 || spent.first_turn > stretch.earlier_turns;
        }
    }

    /// Adds a loop to those of the run, and returns whether this attempt must end. `keeps_past` is whether the next must repeat it so far.
    pub(crate) fn learn(&self, head: LoopHead, stretch: &Stretch, keeps_past: bool) -> bool {
        // A breakpoint cannot be put in all memory.
        let is_known = self.heads(stretch).iter().any(|known| known.address == head.address);
        if is_known || self.has_met_computation && !head.is_pause() {
            return false;
        }

        let learned = WaitLoop {
            head,
            after: (!head.is_pause()).then_some(stretch.after),
            first_turn: if keeps_past { self.turns } else { 0 },
        };
        self.of_run.learn(learned.to_string())
    }
}
