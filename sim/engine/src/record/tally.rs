//! Counters, and coverage assertions on them.
//!
//! If a fault, message outcome or rare path stops occurring, the harness silently stops testing it. A sweep therefore
//! asserts that each occurred at least once.

use std::{borrow::Cow, collections::BTreeMap};

use serde::Serialize;
use strum::{IntoStaticStr, VariantArray};

use crate::input::{
    fault::FaultName, fault_titles::title_of, network::MessageCounter, scenario::StoryStyle,
};

/// The prefix of the checks that count the faults at each site of a program. A report shows only their totals.
pub const SITE: &str = "site: ";
/// The prefix of the check that counts the seeds after the long probe. A description of the work that it has not met follows.
pub const AGE_LIMIT: &str = "age limit: ";

/// A category of counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Topic {
    /// Operations, by action and outcome.
    Operation,
    /// Injected faults, by kind.
    Fault,
    /// Messages, by outcome.
    Message,
    /// Rare code paths that nodes report with [`Io::note`](crate::low_level::system::Io::note).
    Note,
    /// All other coverage events.
    Event,
}

/// Coverage events ("sometimes assertions") that apply to any system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, VariantArray, IntoStaticStr)]
pub enum Sometimes {
    /// A crash lost unsynced entries.
    #[strum(serialize = "crash lost entries")]
    CrashLost,
    /// A node crashed before it had sent all messages and replies of a step.
    #[strum(serialize = "a crash cut a step short")]
    StepCutShort,
    /// A node crashed right after it had sent all outputs of a step.
    #[strum(serialize = "a crash came right after a step")]
    CrashAfterStep,
    /// A node restarted from a non-empty journal.
    #[strum(serialize = "restarted from journal")]
    Restarted,
    /// A step began an fsync and sent nothing, so its outputs waited for durability.
    #[strum(serialize = "waited for the journal")]
    Waited,
    /// A client sent a request to a paused node.
    #[strum(serialize = "a request lay in the socket of a node that stood still")]
    Stalled,
    /// The rest of the cluster converged and served while some nodes stayed partitioned.
    #[strum(serialize = "the others did without those who stayed cut off")]
    DidWithout,
}

/// A coverage assertion: a sweep must increment at least one of these counters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CoverageAssertion {
    /// The category of the counters.
    pub topic: Topic,
    /// The names of the counters.
    pub any_of: Vec<Cow<'static, str>>,
}

impl CoverageAssertion {
    /// Creates an assertion on a single counter.
    pub fn new(topic: Topic, name: impl Into<Cow<'static, str>>) -> Self {
        Self { topic, any_of: vec![name.into()] }
    }

    /// Returns the coverage assertions that a sweep of [`swarm::scenario`](crate::low_level::swarm::scenario) meets,
    /// for a system that uses its journal: those of [`CoverageAssertion::all`] that need no clock faults, stalls,
    /// simulated disks, stale node or operator.
    pub fn usual() -> Vec<Self> {
        use FaultName::{ClockJump, FullDisk, Rot, SlowDisk, Stall};
        let faults = [ClockJump, Stall, Rot, FullDisk, SlowDisk]
            .map(|fault| Self::new(Topic::Fault, fault.name()));
        let others = [
            Self::new(Topic::Message, MessageCounter::Withheld.name()),
            Self::new(Topic::Event, <&str>::from(Sometimes::DidWithout)),
        ];

        Self::all()
            .into_iter()
            .filter(|assertion| !faults.contains(assertion) && !others.contains(assertion))
            .collect()
    }

    /// Returns a coverage assertion for every fault, message fate and event that the harness counts.
    pub fn all() -> Vec<Self> {
        let faults = FaultName::BASIC.iter().map(|fault| Self::new(Topic::Fault, fault.name()));
        let fates =
            MessageCounter::VARIANTS.iter().map(|fate| Self::new(Topic::Message, fate.name()));
        let events =
            Sometimes::VARIANTS.iter().map(|name| Self::new(Topic::Event, <&str>::from(name)));
        faults.chain(fates).chain(events).collect()
    }

    /// Returns the assertion's display name.
    pub fn name(&self) -> String {
        self.any_of.join(" or ")
    }
}

/// A set of named counters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally(BTreeMap<(Topic, Cow<'static, str>), u64>, Checks);

/// How often each property or assertion was checked.
type Checks = BTreeMap<Cow<'static, str>, u64>;

impl Tally {
    /// Increments a counter.
    pub fn add(&mut self, topic: Topic, name: impl Into<Cow<'static, str>>) {
        self.add_many(topic, name, 1);
    }

    /// Increments the counter of a coverage event ([`Topic::Event`]).
    pub fn sometimes(&mut self, what: impl Into<&'static str>) {
        self.add(Topic::Event, what.into());
    }

    /// Returns the counters of faults by their titles, in alphabetical order.
    pub fn titled_faults(&self, style: StoryStyle) -> BTreeMap<&str, u64> {
        let mut faults = BTreeMap::new();
        for (name, count) in self.of(Topic::Fault) {
            *faults.entry(title_of(name, style)).or_default() += count;
        }
        faults
    }

    /// Adds `count` to a counter.
    pub fn add_many(&mut self, topic: Topic, name: impl Into<Cow<'static, str>>, count: u64) {
        if count > 0 {
            *self.0.entry((topic, name.into())).or_default() += count;
        }
    }

    /// Takes one increment of a counter back.
    pub fn withdraw(&mut self, topic: Topic, name: &'static str) {
        if let Some(count) = self.0.remove(&(topic, name.into())) {
            self.add_many(topic, name, count - 1);
        }
    }

    /// Returns the number of faults. A hot spot only directs requests, so it does not count.
    pub fn faults(&self) -> u64 {
        self.total(Topic::Fault) - self.count(Topic::Fault, FaultName::HotSpot.name())
    }

    /// Adds all counters of `other` to this tally.
    pub fn merge(&mut self, other: &Tally) {
        let Tally(counters, checks) = other;
        for ((topic, name), count) in counters {
            self.add_many(*topic, name.clone(), *count);
        }
        for (name, count) in checks {
            self.add_checks(name.clone(), *count);
        }
    }

    /// Records that the property or assertion `name` was checked `count` more times. Checks belong to no [`Topic`], and do
    /// not count as coverage.
    pub fn add_checks(&mut self, name: impl Into<Cow<'static, str>>, count: u64) {
        let Self(_, checks) = self;
        *checks.entry(name.into()).or_default() += count;
    }

    /// Returns how often each property or assertion was checked, in the order of their names.
    pub fn checks(&self) -> impl Iterator<Item = (&str, u64)> {
        let Self(_, checks) = self;
        checks.iter().map(|(name, count)| (&**name, *count))
    }

    /// Returns the value of a counter.
    pub fn count(&self, topic: Topic, name: &str) -> u64 {
        self.of(topic).find(|(other, _)| *other == name).map_or(0, |(_, count)| count)
    }

    /// Iterates over the counters of a topic, in name order.
    pub fn of(&self, topic: Topic) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().filter(move |((t, _), _)| *t == topic).map(|((_, name), n)| (&**name, *n))
    }

    /// Iterates over the names of all nonzero counters, each prefixed with its topic.
    pub fn names(&self) -> impl Iterator<Item = String> {
        self.0.keys().map(|(topic, name)| format!("{topic:?} {name}"))
    }

    /// Returns the sum of a topic's counters.
    pub fn total(&self, topic: Topic) -> u64 {
        self.of(topic).map(|(_, count)| count).sum()
    }

    /// Returns the names of the assertions that are not met.
    pub fn missing(&self, assertions: &[CoverageAssertion]) -> Vec<String> {
        let is_met = |assertion: &&CoverageAssertion| {
            assertion.any_of.iter().any(|name| self.count(assertion.topic, name) > 0)
        };
        assertions
            .iter()
            .filter(|assertion| !is_met(assertion))
            .map(CoverageAssertion::name)
            .collect()
    }
}

/// Counters for the hot path. Names are compared by address, which is cheaper than comparing their contents.
#[derive(Default)]
pub(crate) struct HotCounters(Vec<(&'static str, u64)>);

impl HotCounters {
    pub(crate) fn add(&mut self, name: &'static str) {
        match self.0.iter_mut().find(|(other, _)| std::ptr::eq(*other, name)) {
            Some((_, count)) => *count += 1,
            None => self.0.push((name, 1)),
        }
    }

    /// Drains the counters into `tally`, which merges equal names that have different addresses.
    pub(crate) fn move_to(&mut self, topic: Topic, tally: &mut Tally) {
        for (name, count) in self.0.drain(..) {
            tally.add_many(topic, name, count);
        }
    }
}

#[cfg(test)]
impl Tally {
    /// Creates a tally that counts each of these events once.
    pub(crate) fn of_events(names: &[&'static str]) -> Self {
        let mut tally = Self::default();
        for name in names {
            tally.add(Topic::Event, *name);
        }
        tally
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coverage_assertion_is_met_by_any_of_its_counters() {
        let mut tally = Tally::default();
        let assertion = |names: &[&'static str]| CoverageAssertion {
            topic: Topic::Operation,
            any_of: names.iter().map(|name| Cow::Borrowed(*name)).collect(),
        };
        let assertions =
            [assertion(&["put timeout", "delete timeout"]), assertion(&["get timeout"])];
        assert_eq!(tally.missing(&assertions), ["put timeout or delete timeout", "get timeout"]);

        tally.add(Topic::Operation, "delete timeout");
        tally.add(Topic::Event, "get timeout");
        assert_eq!(tally.missing(&assertions), ["get timeout"]);
        assert_eq!(tally.total(Topic::Operation), 1);
    }

    #[test]
    fn default_assertions_cover_every_fault_and_message_outcome() {
        let all =
            FaultName::BASIC.len() + MessageCounter::VARIANTS.len() + Sometimes::VARIANTS.len();
        assert_eq!(CoverageAssertion::all().len(), all);
        assert_eq!(Tally::default().missing(&CoverageAssertion::all()).len(), all);
    }
}
