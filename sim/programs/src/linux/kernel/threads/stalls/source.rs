//! The state of a node's stalls.

use super::{explanation::Explanation, listed::ListedStalls, odds::Odds};
use crate::supervision::stall::Stalling;

pub(crate) struct Stalls {
    /// Whether the seed draws them. Otherwise there are only the listed ones.
    pub(crate) are_drawn: bool,
    pub(crate) odds: Odds,
    pub(crate) listed: ListedStalls,
    /// The number of changes of `are_drawn`. Breakpoints and counts from before the latest are void.
    pub(crate) period: u64,
    /// Whether threads may stall at instructions, and not only after calls.
    pub(crate) has_breakpoints: bool,
    pub(crate) has_tried_debug_registers: bool,
    pub(crate) explanation: Option<Explanation>,
}

impl Stalls {
    pub(in crate::linux::kernel::threads) fn new(seed: u64, has_breakpoints: bool) -> Self {
        Self {
            are_drawn: false,
            odds: Odds::new(seed),
            listed: ListedStalls::default(),
            period: 0,
            has_breakpoints,
            has_tried_debug_registers: false,
            explanation: None,
        }
    }

    /// Adopts a source. Listed stalls are explained if the run is traced.
    pub(crate) fn follow(&mut self, stalling: &Stalling, traces: bool) {
        let are_drawn = *stalling == Stalling::Drawn;
        self.period += u64::from(are_drawn != self.are_drawn);
        self.are_drawn = are_drawn;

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
