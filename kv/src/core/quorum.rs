//! Consistency levels, and quorum counting over one replica set or both sets of a joint ring.

use std::{collections::BTreeSet, fmt, str::FromStr, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::core::{
    ring::{NodeSet, Owners},
    types::NodeId,
};

/// A consistency level: the replicas that a request waits for.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Level {
    /// One replica.
    One,
    /// One replica, but a read never returns an older version than its connection has seen.
    Session,
    /// A majority of the replicas.
    Quorum,
    /// All replicas.
    All,
    /// A majority of the replicas. A write takes two rounds: it reads the versions, then writes a higher one.
    #[default]
    Linearizable,
}

impl Level {
    /// All levels, weakest first.
    pub const EVERY: [Level; 5] =
        [Level::One, Level::Session, Level::Quorum, Level::All, Level::Linearizable];

    /// Returns whether the level waits for a majority. Reads at such levels see the writes at such levels.
    pub fn is_majority(self) -> bool {
        match self {
            Level::One | Level::Session => false,
            Level::Quorum | Level::All | Level::Linearizable => true,
        }
    }

    /// Returns how many of `owners` replicas the level requires.
    pub fn count_of(self, owners: usize) -> usize {
        match self {
            Level::One | Level::Session => 1,
            Level::Quorum | Level::Linearizable => owners / 2 + 1,
            Level::All => owners,
        }
    }

    /// Returns whether the replicas that are not `down` meet this level, in both the old and the new replica set.
    pub(crate) fn is_met_without(self, owners: &Owners, down: &BTreeSet<NodeId>) -> bool {
        let up = owners.positions(|owner| !down.contains(owner));
        [owners.old(), owners.new_set()]
            .iter()
            .all(|set| set.and(up).len() >= self.count_of(set.len()))
    }

    /// Returns the level that waits for fewer replicas, or `self` on a tie.
    pub fn weaker(self, other: Self) -> Self {
        // Three replicas are enough to distinguish the levels.
        if other.count_of(3) < self.count_of(3) { other } else { self }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Level::One => "one",
            Level::Session => "session",
            Level::Quorum => "quorum",
            Level::All => "all",
            Level::Linearizable => "linearizable",
        })
    }
}

/// The error for an unknown consistency level.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown level {0:?}: the levels are one, session, quorum, all and linearizable")]
pub struct UnknownLevel(String);

impl FromStr for Level {
    type Err = UnknownLevel;

    fn from_str(text: &str) -> Result<Self, UnknownLevel> {
        let found = Self::EVERY.into_iter().find(|l| l.to_string().eq_ignore_ascii_case(text));
        found.ok_or_else(|| UnknownLevel(text.chars().take(40).collect()))
    }
}

/// The replicas that have responded to a request. A member counts once, however often it responds, and a member that is
/// not a replica never counts.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Tally {
    owners: Arc<Owners>,
    counted: NodeSet,
}

impl Tally {
    /// Creates an empty tally.
    pub fn new(owners: Arc<Owners>) -> Self {
        Self { owners, counted: NodeSet::default() }
    }

    /// Returns the replicas that can be counted.
    pub fn owners(&self) -> &Arc<Owners> {
        &self.owners
    }

    /// Counts a member. Returns false if it was already counted or is not a replica.
    pub fn count(&mut self, node: NodeId) -> bool {
        match self.owners.position(node) {
            Some(at) => self.counted.insert(at),
            None => false,
        }
    }

    /// Returns whether a member has been counted.
    pub fn has(&self, node: NodeId) -> bool {
        self.owners.position(node).is_some_and(|at| self.counted.contains(at))
    }

    /// Returns the replicas that have not been counted.
    pub fn missing(&self) -> impl Iterator<Item = NodeId> + '_ {
        let all = self.owners.all().iter().enumerate();
        all.filter(|(at, _)| !self.counted.contains(*at)).map(|(_, node)| *node)
    }

    /// Returns whether all replicas have been counted.
    pub fn is_complete(&self) -> bool {
        self.counted.len() == self.owners.all().len()
    }

    /// Returns whether the level is met in both the old and the new replica set.
    pub fn meets(&self, level: Level) -> bool {
        self.meets_in(level, self.owners.old()) && self.meets_in(level, self.owners.new_set())
    }

    /// Returns whether a read has met its level. Like [`Tally::meets`], but at ONE and SESSION only old replicas count,
    /// since the new ones are still pulling.
    pub fn meets_for_read(&self, level: Level) -> bool {
        if level.is_majority() { self.meets(level) } else { self.meets_in_old(level) }
    }

    /// Returns whether the level is met in the old replica set.
    pub fn meets_in_old(&self, level: Level) -> bool {
        self.meets_in(level, self.owners.old())
    }

    /// Returns the next old replica that has not responded, starting at index `first`. It serves reads that need one
    /// suitable response rather than a majority.
    pub fn next_old(&self, first: usize) -> Option<NodeId> {
        let old = self.owners.old();
        let all = self.owners.all();
        let rotated = (0..all.len()).map(|offset| (first + offset) % all.len());
        rotated
            .filter(|at| old.contains(*at) && !self.counted.contains(*at))
            .map(|at| all[at])
            .next()
    }

    fn meets_in(&self, level: Level, set: NodeSet) -> bool {
        self.counted.and(set).len() >= level.count_of(set.len())
    }

    /// Selects the fewest additional replicas that can meet a read at this level, starting at index `first` and
    /// wrapping around. On a joint ring, replicas in both sets come first: one response counts twice, and they need no
    /// read repair for data still to be pulled. Silent replicas come last. Of otherwise equal ones it prefers the nearer.
    pub(crate) fn select_nearest(
        &self,
        level: Level,
        first: usize,
        silent: &BTreeSet<NodeId>,
        distance: impl Fn(NodeId) -> u8,
    ) -> Vec<NodeId> {
        let mut missing: Vec<NodeId> = self.missing().collect();
        let offset = first % missing.len().max(1);
        missing.rotate_left(offset);
        missing.sort_by_key(|node| distance(*node));
        let mut projected = self.clone();
        let mut selected = Vec::new();
        let is_in_both_sets =
            |node: &NodeId| self.owners.is_old(*node) && self.owners.is_new(*node);
        for (is_silent, allow_single_set) in
            [(false, false), (false, true), (true, false), (true, true)]
        {
            let is_next = |node: &&NodeId| {
                silent.contains(node) == is_silent && (allow_single_set || is_in_both_sets(node))
            };
            for node in missing.iter().filter(is_next) {
                if projected.meets_for_read(level) {
                    return selected;
                }
                if projected.helps(*node, level) && projected.count(*node) {
                    selected.push(*node);
                }
            }
        }
        selected
    }

    /// Returns whether the member is in a replica set that has not yet met the level.
    fn helps(&self, node: NodeId, level: Level) -> bool {
        let is_unmet = |set: NodeSet| {
            let member = self.owners.position(node).is_some_and(|at| set.contains(at));
            member && !self.meets_in(level, set)
        };
        let new_counts = level.is_majority();
        is_unmet(self.owners.old()) || (new_counts && is_unmet(self.owners.new_set()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::core::ring::{Member, MemberState, Ring};
    use crate::core::types::Slot;

    /// Returns the old replicas n1, n2, n3 and the new replicas n1, n2, n4, in some order.
    fn joint() -> Arc<Owners> {
        let addresses: Vec<String> = (1..=4).map(|n| format!("h{n}:1")).collect();
        let ring = Ring::form(&addresses, 3, 8).unwrap();
        let mut members: BTreeMap<NodeId, Member> = ring.members().clone();
        members.get_mut(&NodeId(3)).unwrap().state = MemberState::Leaving;
        members.get_mut(&NodeId(4)).unwrap().state = MemberState::Joining;
        ring.next(members).unwrap().owners(Slot(0)).clone()
    }

    #[test]
    fn weaker_level_waits_for_fewer_replicas() {
        let all = [Level::One, Level::Session, Level::Quorum, Level::All, Level::Linearizable];
        for (a, b) in all.into_iter().flat_map(|a| all.map(|b| (a, b))) {
            let fewer = a.count_of(3).min(b.count_of(3));
            assert_eq!(a.weaker(b).count_of(3), fewer, "{a:?}, {b:?}");
        }
        assert_eq!(Level::Quorum.weaker(Level::Linearizable), Level::Quorum, "a tie returns self");
    }

    #[test]
    fn complete_tally_selects_no_replicas() {
        let mut tally = Tally::new(joint());
        for node in 1..=4 {
            assert!(tally.count(NodeId(node)));
        }
        assert_eq!(
            tally.select_nearest(Level::All, 1, &BTreeSet::new(), |_| 0),
            Vec::<NodeId>::new()
        );
    }

    #[test]
    fn tally_counts_duplicate_responses_once() {
        let mut tally = Tally::new(joint());
        assert!(tally.count(NodeId(1)));
        assert!(!tally.count(NodeId(1)));
        assert!(!tally.meets(Level::Quorum));
        assert!(tally.count(NodeId(2)));
        assert!(tally.meets(Level::Quorum));
        assert!(!tally.meets(Level::All));
    }

    #[test]
    fn tally_ignores_non_replicas() {
        let mut tally = Tally::new(joint());
        assert!(!tally.count(NodeId(9)));
        assert!(!tally.meets(Level::One));
    }

    #[test]
    fn joint_quorum_needs_majority_in_both_sets() {
        let mut tally = Tally::new(joint());
        tally.count(NodeId(1));
        tally.count(NodeId(3));
        assert!(!tally.meets(Level::Quorum), "only the old set has a majority");
        tally.count(NodeId(4));
        assert!(tally.meets(Level::Quorum));
    }

    #[test]
    fn read_at_one_counts_only_old_replicas() {
        let mut tally = Tally::new(joint());
        tally.count(NodeId(4));
        assert!(!tally.meets_for_read(Level::One));
        tally.count(NodeId(3));
        assert!(tally.meets_for_read(Level::One));
        assert_eq!(
            Tally::new(joint()).select_nearest(Level::One, 3, &BTreeSet::new(), |_| 0).len(),
            1
        );
    }

    #[test]
    fn selection_picks_fewest_replicas_that_meet_level() {
        let mut tally = Tally::new(joint());
        tally.count(NodeId(1));
        for node in tally.select_nearest(Level::Quorum, 0, &BTreeSet::new(), |_| 0) {
            tally.count(node);
        }
        assert!(tally.meets(Level::Quorum));
        assert_eq!(
            Tally::new(joint()).select_nearest(Level::All, 1, &BTreeSet::new(), |_| 0).len(),
            4
        );
        for first in 0..4 {
            let mut tally = Tally::new(joint());
            tally.count(NodeId(1));
            assert_eq!(
                tally.select_nearest(Level::Quorum, first, &BTreeSet::new(), |_| 0),
                [NodeId(2)],
                "n2 counts in both sets"
            );
            let mut tally = Tally::new(joint());
            tally.count(NodeId(4));
            let mut selected = tally.select_nearest(Level::Quorum, first, &BTreeSet::new(), |_| 0);
            selected.sort_unstable();
            assert_eq!(selected, [NodeId(1), NodeId(2)], "replicas in both sets are preferred");
        }
    }

    #[test]
    fn selection_uses_silent_replicas_only_as_last_resort() {
        let silent = BTreeSet::from([NodeId(2)]);
        for first in 0..4 {
            let mut tally = Tally::new(joint());
            tally.count(NodeId(1));
            let mut selected = tally.select_nearest(Level::Quorum, first, &silent, |_| 0);
            selected.sort_unstable();
            assert_eq!(selected, [NodeId(3), NodeId(4)], "one of each set");
            assert_eq!(tally.select_nearest(Level::All, first, &silent, |_| 0).len(), 3);
            let all = [2, 3, 4].map(NodeId).into();
            assert_eq!(
                tally.select_nearest(Level::Quorum, first, &all, |_| 0),
                [NodeId(2)],
                "n2 counts in both sets"
            );
        }
    }

    #[test]
    fn level_parsing_ignores_case_and_names_unknown_level() {
        assert_eq!("QuoRum".parse::<Level>(), Ok(Level::Quorum));
        assert_eq!(
            "1".parse::<Level>().unwrap_err().to_string(),
            "unknown level \"1\": the levels are one, session, quorum, all and linearizable"
        );
    }
}
