//! The state of a node's stalls.

use super::{
    explanation::state::Explanation,
    stalls::{delays::Delays, lines::Lines, listed::ListedStalls, odds::Odds, sites::Sites},
};
use crate::supervision::{Launch, stall::Stalling};

pub(crate) struct Stalls {
    /// Whether the seed draws them. Otherwise there are only the listed ones.
    pub(crate) are_drawn: bool,
    pub(crate) odds: Odds,
    pub(crate) listed: ListedStalls,
    pub(crate) lines: Lines,
    pub(crate) sites: Sites,
    pub(crate) delays: Option<Delays>,
    /// The number of system calls of the machine from which those apply.
    pub(crate) delayed_from: u64,
    /// While only the choice of an instruction needs a sample of breakpoints: its seed, and the node's own odds.
    lone_choice: Option<(u32, Odds)>,
    /// The number of changes of the sample. Breakpoints and counts from before the latest are void.
    pub(crate) period: u64,
    /// Whether threads may stall at instructions, and not only after calls.
    pub(crate) has_breakpoints: bool,
    pub(crate) has_tried_debug_registers: bool,
    pub(crate) explanation: Option<Explanation>,
}

impl Stalls {
    pub(crate) fn new(launch: &Launch) -> Self {
        let has_breakpoints = launch.has_breakpoints;
        Self {
            are_drawn: false,
            odds: Odds::new(launch.scheduler_seed),
            listed: ListedStalls::default(),
            lines: Lines::new(has_breakpoints && launch.traces_lines),
            sites: Sites::default(),
            delays: None,
            delayed_from: 0,
            lone_choice: None,
            period: 0,
            has_breakpoints,
            has_tried_debug_registers: false,
            explanation: None,
        }
    }

    /// Returns whether a sample of the points has breakpoints, and not only those of listed stalls.
    pub(crate) fn has_sample(&self) -> bool {
        self.are_drawn || self.lone_choice.is_some()
    }

    /// Gives the choice of an instruction a sample of its own, so that no earlier draw changes it.
    fn follow_lone_choice(&mut self, seed: Option<u32>) {
        if seed == self.lone_choice.as_ref().map(|(seed, _)| *seed) {
            return;
        }

        self.period += 1;
        if let Some((_, own)) = self.lone_choice.take() {
            self.odds = own;
        }
        if let Some(seed) = seed {
            self.lone_choice =
                Some((seed, std::mem::replace(&mut self.odds, Odds::of_choice(seed))));
        }
    }

    /// Adopts a source. Listed stalls are explained if the run is traced.
    pub(crate) fn follow(&mut self, stalling: &Stalling, traces: bool) {
        let are_drawn = *stalling == Stalling::Drawn;
        self.period += u64::from(are_drawn != self.are_drawn);
        self.are_drawn = are_drawn;
        self.follow_lone_choice(self.sites.instruction_seed().filter(|_| !are_drawn));

        match stalling {
            Stalling::Off | Stalling::Drawn => self.listed.replace(&[]),
            Stalling::Listed(stalls) => {
                self.listed.replace(stalls);
                if traces {
                    self.explanation.get_or_insert_default().has_switches = stalls.is_empty();
                }
            }
        }
    }
}
