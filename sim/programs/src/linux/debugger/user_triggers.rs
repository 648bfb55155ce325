//! The user's breakpoints and watchpoints.

use std::collections::{BTreeMap, BTreeSet};

use crate::linux::platform::{
    INT3,
    playback::{MAX_WATCHPOINTS, Player, Trigger, Watch},
};

/// The bytes by which the code under a breakpoint is recognized. At other times, its address may hold data or another library.
const CODE_BYTES: usize = 8;
/// The number of addresses that a session may ever use. `rbreak .` in a large program stays below it.
const MAX_BREAKPOINTS: usize = 1 << 20;

#[derive(Clone, Default)]
pub(super) struct UserTriggers {
    breakpoints: BTreeSet<u64>,
    /// gdb removes its breakpoints at each stop, and may insert them again at a moment that lacks their code.
    code: BTreeMap<u64, Vec<u8>>,
    /// Two of the user's watchpoints may have a part in common.
    watches: Vec<Watch>,
    /// The hardware breakpoints, which also hold in code that the program rewrites.
    probes: BTreeSet<u64>,
}

/// The bytes under each watchpoint.
pub(super) struct WatchedValues(Vec<(Watch, Vec<u8>)>);

impl WatchedValues {
    pub(super) fn changes(&self, player: &Player) -> impl Iterator<Item = Watch> {
        let has_changed = |(watch, bytes): &&(Watch, Vec<u8>)| value_of(*watch, player) != *bytes;
        self.0.iter().filter(has_changed).map(|(watch, _)| *watch)
    }

    pub(super) fn first_change(&self, player: &Player) -> Option<Watch> {
        self.changes(player).next()
    }
}

fn value_of(watch: Watch, player: &Player) -> Vec<u8> {
    player.read_raw(watch.address, watch.bytes as usize)
}

impl UserTriggers {
    /// Returns whether the address has code now, or has had some at an earlier insertion.
    pub(super) fn add_breakpoint(&mut self, address: u64, player: &Player) -> bool {
        if !self.code.contains_key(&address) {
            let code = player.read_raw(address, CODE_BYTES);
            if code.is_empty() || self.code.len() == MAX_BREAKPOINTS {
                return false;
            }
            self.code.insert(address, code);
        }
        self.breakpoints.insert(address);
        true
    }

    pub(super) fn remove_breakpoint(&mut self, address: u64) {
        self.breakpoints.remove(&address);
    }

    /// Returns whether there are enough debug registers.
    pub(super) fn add_hardware_breakpoint(&mut self, address: u64) -> bool {
        let fits = self.watches.len() + self.probes.len() < MAX_WATCHPOINTS;
        self.probes.extend(fits.then_some(address));
        fits
    }

    pub(super) fn remove_hardware_breakpoint(&mut self, address: u64) {
        self.probes.remove(&address);
    }

    /// Returns whether there are enough debug registers.
    pub(super) fn add_watchpoint(&mut self, parts: impl Iterator<Item = Watch>) -> bool {
        let all =
            Vec::from_iter(self.watches.iter().copied().chain(parts.take(MAX_WATCHPOINTS + 1)));
        let fits = all.len() + self.probes.len() <= MAX_WATCHPOINTS;
        if fits {
            self.watches = all;
        }
        fits
    }

    pub(super) fn remove_watchpoint(&mut self, parts: impl Iterator<Item = Watch>) {
        for part in parts.take(MAX_WATCHPOINTS) {
            if let Some(index) = self.watches.iter().position(|own| *own == part) {
                self.watches.remove(index);
            }
        }
    }

    pub(super) fn contains(&self, trigger: Trigger) -> bool {
        match trigger {
            Trigger::Breakpoint(address) => self.breakpoints.contains(&address),
            Trigger::Watchpoint(watch) => self.watches.contains(&watch),
            Trigger::Probe(address) => self.probes.contains(&address),
        }
    }

    pub(super) fn watches(&self) -> &[Watch] {
        &self.watches
    }

    /// Returns those that apply to the present turn, the watchpoints first. No two are equal.
    pub(super) fn triggers(&self, player: &Player) -> Vec<Trigger> {
        let has_code = |address: &u64| {
            // Either reading may have the supervisor's breakpoints.
            let is_equal =
                |(one, other): (&u8, &u8)| one == other || *one == INT3 || *other == INT3;
            let code = player.read_raw(*address, CODE_BYTES);
            !code.is_empty() && code.iter().zip(&self.code[address]).all(is_equal)
        };

        let watchpoints =
            BTreeSet::from_iter(self.watches.iter().copied().map(Trigger::Watchpoint));
        let breakpoints = self.breakpoints.iter().copied().filter(has_code);
        let probes = self.probes.iter().copied().map(Trigger::Probe);
        watchpoints.into_iter().chain(probes).chain(breakpoints.map(Trigger::Breakpoint)).collect()
    }

    pub(super) fn values(&self, player: &Player) -> WatchedValues {
        WatchedValues(self.watches.iter().map(|watch| (*watch, value_of(*watch, player))).collect())
    }
}
