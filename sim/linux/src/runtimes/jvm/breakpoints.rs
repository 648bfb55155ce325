//! The breakpoints in a JVM. Each change returns the commands that make it.
//!
//! A JVM only interprets a method that has one, even at a place that is never reached. So the first spent place of a method keeps a
//! *sentinel*, which the agent reports only after many passes. Each such report spends the places that no thread has passed since the
//! previous one. So a hot method soon has no breakpoint, while the outer lines of a hot loop keep their passes.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use super::jdwp::{CodeLocation, Command, MethodId};

/// The passes after which a sentinel is reported. They make no system call, and together cost as much as a few reports.
const SENTINEL_PASSES: u32 = 1_000;

#[derive(Default)]
struct LineBreakpoint {
    /// The agent's number for it, once that has replied.
    request: Option<u32>,
    passes: u64,
    /// Whether it has been passed since the latest report of its method's sentinel.
    is_recent: bool,
    is_sentinel: bool,
}

#[derive(Default)]
pub(super) struct LineBreakpoints {
    /// A location has at most one, because a second would make each pass two events.
    armed: BTreeMap<CodeLocation, LineBreakpoint>,
    /// The places that a renewal may arm again.
    pub(super) spent: BTreeSet<CodeLocation>,
}

fn all_of(method: MethodId) -> Range<CodeLocation> {
    CodeLocation { method, offset: 0 }..CodeLocation { method, offset: u64::MAX }
}

impl LineBreakpoints {
    pub(super) fn arm(&mut self, location: CodeLocation) -> Vec<Command> {
        if self.armed.get(&location).is_some_and(|breakpoint| !breakpoint.is_sentinel) {
            return Vec::new();
        }

        let mut commands = Vec::from_iter(self.remove(location));
        self.spent.remove(&location);
        self.armed.insert(location, LineBreakpoint::default());
        commands.push(Command::SetBreakpoint { location, only_pass: None });
        commands
    }

    pub(super) fn confirm(&mut self, location: CodeLocation, request: u32) {
        if let Some(breakpoint) = self.armed.get_mut(&location) {
            breakpoint.request = Some(request);
        }
    }

    pub(super) fn remove(&mut self, location: CodeLocation) -> Option<Command> {
        self.armed.remove(&location)?.request.map(Command::ClearBreakpoint)
    }

    /// Counts the pass of a place, which spends it if that is its last.
    pub(super) fn pass(&mut self, location: CodeLocation, max_passes: u64) -> Vec<Command> {
        // Another thread's pass may have spent it meanwhile.
        let Some(breakpoint) = self.armed.get_mut(&location) else { return Vec::new() };
        breakpoint.passes += 1;
        breakpoint.is_recent = true;
        if !breakpoint.is_sentinel && breakpoint.passes < max_passes {
            return Vec::new();
        }

        let mut spent = vec![location];
        if breakpoint.is_sentinel {
            for (own, other) in self.armed.range_mut(all_of(location.method)) {
                spent.extend((!std::mem::take(&mut other.is_recent)).then_some(*own));
            }
        }
        self.spent.extend(&spent);
        let mut commands = Vec::from_iter(spent.into_iter().filter_map(|own| self.remove(own)));

        let others = Vec::from_iter(self.armed.range(all_of(location.method)));
        if !others.is_empty() && others.iter().all(|(_, other)| !other.is_sentinel) {
            self.armed.insert(
                location,
                LineBreakpoint { is_sentinel: true, ..LineBreakpoint::default() },
            );
            commands.push(Command::SetBreakpoint { location, only_pass: Some(SENTINEL_PASSES) });
        }
        commands
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtimes::jvm::jdwp::Reader;

    #[test]
    fn sentinel_clears_the_unreached_places_of_a_hot_method() {
        let method = Reader(&[0; 25]).location().unwrap().method;
        let [hot, outer, unreached] = [0, 5, 9].map(|offset| CodeLocation { method, offset });
        let mut breakpoints = LineBreakpoints::default();
        for (location, request) in [(hot, 1), (outer, 2), (unreached, 3)] {
            breakpoints.arm(location);
            breakpoints.confirm(location, request);
        }

        assert_eq!(breakpoints.pass(hot, 2), []);
        let sentinel = Command::SetBreakpoint { location: hot, only_pass: Some(SENTINEL_PASSES) };
        assert_eq!(breakpoints.pass(hot, 2), [Command::ClearBreakpoint(1), sentinel]);

        breakpoints.confirm(hot, 4);
        breakpoints.pass(outer, 2);
        let [of_sentinel, of_unreached] = [4, 3].map(Command::ClearBreakpoint);
        assert_eq!(breakpoints.pass(hot, 2), [of_sentinel, of_unreached, sentinel]);

        breakpoints.confirm(hot, 5);
        assert_eq!(breakpoints.pass(hot, 2), [5, 2].map(Command::ClearBreakpoint));
        assert_eq!(breakpoints.spent, [hot, outer, unreached].into());
    }
}
