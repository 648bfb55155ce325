//! The user's breakpoints and watchpoints.

use std::collections::BTreeSet;

use harness::low_level::sort;
use litemap::LiteMap;

use crate::platform::{
    INT3,
    playback::{MAX_WATCHPOINTS, Player, Trigger, Watch},
};

/// The bytes by which the code under a breakpoint is recognized. At other times, its address may hold data or another library.
const CODE_BYTES: usize = 8;
/// The number of addresses that a session may ever use. `rbreak .` in a large program stays below it.
const MAX_BREAKPOINTS: usize = 1 << 20;

/// The code under a breakpoint at its first insertion.
#[derive(Clone)]
struct OriginalCode {
    bytes: Vec<u8>,
    mapping: Option<String>,
}

impl OriginalCode {
    /// Returns the trigger that is safe at its address now, unless something else is mapped there.
    fn trigger(&self, address: u64, player: &Player) -> Option<Trigger> {
        // Either reading may have the supervisor's breakpoints.
        let is_equal = |(one, other): (&u8, &u8)| one == other || *one == INT3 || *other == INT3;
        let bytes = player.read_raw(address, CODE_BYTES);
        let has_same_opcode = is_equal((bytes.first()?, &self.bytes[0]));
        if bytes.iter().zip(&self.bytes).all(is_equal) {
            return Some(Trigger::Breakpoint(address));
        }

        // The program has patched its code. With another first byte it may be data, which an `int3` would damage.
        let kind = if has_same_opcode { Trigger::Breakpoint } else { Trigger::Probe };
        (player.mapping_name(address) == self.mapping).then_some(kind(address))
    }
}

#[derive(Clone, Default)]
pub(super) struct UserTriggers {
    breakpoints: BTreeSet<u64>,
    /// gdb removes its breakpoints at each stop, and may insert them again at a moment that lacks their code.
    code: LiteMap<u64, OriginalCode>,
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
            let bytes = player.read_raw(address, CODE_BYTES);
            if bytes.is_empty() || self.code.len() == MAX_BREAKPOINTS {
                return false;
            }
            self.code
                .insert(address, OriginalCode { bytes, mapping: player.mapping_name(address) });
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
            Trigger::Probe(address) => {
                self.probes.contains(&address) || self.breakpoints.contains(&address)
            }
        }
    }

    pub(super) fn watches(&self) -> &[Watch] {
        &self.watches
    }

    /// Returns those that apply to the present turn, the watchpoints first. No two are equal.
    pub(super) fn triggers(&self, player: &Player) -> Vec<Trigger> {
        let mut triggers = sort::set(self.watches.iter().copied().map(Trigger::Watchpoint));
        triggers.extend(self.probes.iter().copied().map(Trigger::Probe));

        // A breakpoint in patched code may need one of the debug registers that the user has left.
        let mut spare_registers = MAX_WATCHPOINTS - triggers.len();
        for address in &self.breakpoints {
            match self.code[address].trigger(*address, player) {
                Some(Trigger::Probe(_)) if spare_registers == 0 => {}
                Some(trigger) => {
                    spare_registers -= usize::from(matches!(trigger, Trigger::Probe(_)));
                    triggers.insert(trigger);
                }
                None => {}
            }
        }

        let mut triggers: Vec<_> = triggers.into_iter().collect();
        sort::by_key(&mut triggers, |trigger| match trigger {
            Trigger::Watchpoint(_) => 0,
            Trigger::Probe(_) => 1,
            Trigger::Breakpoint(_) => 2,
        });
        triggers
    }

    pub(super) fn values(&self, player: &Player) -> WatchedValues {
        WatchedValues(self.watches.iter().map(|watch| (*watch, value_of(*watch, player))).collect())
    }
}
