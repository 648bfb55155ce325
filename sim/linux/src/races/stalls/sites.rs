//! The stalls at the sites for which the faults of a run wait.
//!
//! The site of a call is known from earlier runs. Which instructions a program executes is not, so a sample of them gets breakpoints.
//! For a short *survey*, each that a thread passes has the same chance to become the choice, as in reservoir sampling. A thread then
//! stalls at one of the next passes of that.

use std::time::Duration;

use crate::{kernel::threads::choices::Choices, supervision::stall::AwaitedSites};

/// The length of a survey, from its first pass on. A generated plan repeats its requests or its action 50 ms after their start.
const SURVEY_NS: u64 = 45_000_000;
/// The latest pass after the survey at which the thread stalls. A later request meets the unfinished work of an earlier one.
const MAX_PASS: u64 = 2;

/// The choice of an instruction.
struct InstructionChoice {
    seed: u32,
    length: Duration,
    choices: Choices,
    /// The uptime at which the survey ends, once it has begun.
    survey_end: Option<u64>,
    /// The number of the instructions that it has seen, and the address of its choice among them.
    seen: u64,
    address: Option<u64>,
    passes_left: u64,
}

impl InstructionChoice {
    fn new(seed: u32, length: Duration) -> Self {
        let mut choices = Choices::new(seed.into());
        let passes_left = 1 + choices.draw_below(MAX_PASS);
        Self { seed, length, choices, survey_end: None, seen: 0, address: None, passes_left }
    }
}

#[derive(Default)]
pub(crate) struct Sites {
    pub(crate) watches_calls: bool,
    calls: Vec<(u32, Duration)>,
    target: Option<InstructionChoice>,
}

impl Sites {
    /// Adopts the sites of a step. The choice of an instruction goes on if it stays.
    pub(crate) fn follow(&mut self, sites: AwaitedSites) {
        self.watches_calls = sites.watches_calls;
        self.calls = sites.calls;

        let earlier = self.target.take();
        self.target = sites.instruction.map(|(seed, length)| match earlier {
            Some(earlier) if earlier.seed == seed => InstructionChoice { length, ..earlier },
            _ => InstructionChoice::new(seed, length),
        });
    }

    pub(crate) fn instruction_seed(&self) -> Option<u32> {
        self.target.as_ref().map(|target| target.seed)
    }

    /// Returns the length of the stall that waits at the site of a call, if any.
    pub(crate) fn pass_call(&mut self, site: u32) -> Option<Duration> {
        self.calls.extract_if(.., |(awaited, _)| *awaited == site).next().map(|(_, length)| length)
    }

    /// Returns whether a breakpoint must stay, because it is the chosen one.
    pub(crate) fn has_chosen(&self, address: u64) -> bool {
        self.target.as_ref().is_some_and(|target| target.address == Some(address))
    }

    /// Counts the pass of a breakpoint at an uptime. Returns the seed and the length of the stall, if it is due.
    pub(crate) fn pass_instruction(
        &mut self,
        address: u64,
        is_new: bool,
        now: u64,
    ) -> Option<(u32, Duration)> {
        let target = self.target.as_mut()?;
        if now < *target.survey_end.get_or_insert(now + SURVEY_NS) {
            target.seen += u64::from(is_new);
            if is_new && target.choices.draw_below(target.seen) == 0 {
                target.address = Some(address);
            }
            return None;
        }

        target.passes_left -= u64::from(target.address == Some(address));
        let due = self.target.take_if(|target| target.passes_left == 0)?;
        Some((due.seed, due.length))
    }
}
