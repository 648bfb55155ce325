//! Blockers: why membership changes cannot finish, and the command that resolves it.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::{
    core::{
        ring::{Change, MemberState, Ring},
        types::NodeId,
    },
    server::cluster::clock_skew::ClockOffsets,
};

/// A condition that blocks membership changes.
#[derive(Debug, PartialEq, Eq)]
pub struct Blocker {
    cause: Cause,
    /// The members that cause it.
    members: BTreeSet<NodeId>,
    /// The command that resolves it if they do not recover.
    command: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
enum Cause {
    /// Too few members are up to decide on a ring.
    NoMajority,
    /// Too few replicas of some slot are up for a new replica to pull from.
    OwnersDown,
    /// The change in progress waits for members that are down.
    MemberDown,
    /// The change in progress waits for joiners that are down, and for no other member.
    JoinerDown,
    /// The change in progress waits for joiners whose clocks disagree with the members'.
    JoinerClock,
}

impl Blocker {
    /// Finds what blocks the change in progress or, on a final ring, the eviction of the members that are down.
    pub fn find(ring: &Ring, down: &BTreeSet<NodeId>) -> Option<Self> {
        let up = ring.states().keys().filter(|id| !down.contains(id)).collect();
        let needs_forced_eviction = |cause| {
            let command = format!("orrery evict {} --accept-loss", names(down));
            Some(Self { cause, members: down.clone(), command })
        };

        // An ordinary eviction needs a majority to decide on it, and replicas to pull from.
        if !ring.is_majority(&up) {
            return needs_forced_eviction(Cause::NoMajority);
        }
        if !ring.can_lose(down) {
            return needs_forced_eviction(Cause::OwnersDown);
        }

        // Otherwise a member that is down blocks only a change that cannot finish without it.
        let members: BTreeSet<NodeId> =
            ring.required_members().intersection(down).copied().collect();
        if members.is_empty() {
            return None;
        }

        let are_joiners = members.iter().all(|id| ring.members()[id].state == MemberState::Joining);
        let cause = if are_joiners { Cause::JoinerDown } else { Cause::MemberDown };

        let can_evict_all = members.iter().all(|id| ring.allows(&Change::Evict(*id)).is_ok());
        let command = if can_evict_all {
            format!("orrery evict {}", names(&members))
        } else {
            "orrery cancel".into()
        };
        Some(Self { cause, members, command })
    }

    /// Finds the joiners that cannot finish joining because of their clocks.
    pub fn of_clocks(ring: &Ring, clocks: &ClockOffsets) -> Option<Self> {
        let is_skewed = |id: &NodeId| {
            clocks.ahead_us.get(id).is_some_and(|ahead| ahead.unsigned_abs() > clocks.max_skew.0)
        };
        let joiners = ring.states().iter().filter(|(_, state)| *state == MemberState::Joining);
        let members: BTreeSet<NodeId> = joiners.map(|(id, _)| id).filter(is_skewed).collect();
        if members.is_empty() {
            return None;
        }
        Some(Self { cause: Cause::JoinerClock, members, command: "orrery cancel".into() })
    }

    /// Returns the `blocked` field of RING.
    pub fn to_json(&self) -> Value {
        let members: Vec<String> = self.members.iter().map(ToString::to_string).collect();
        let cause: &str = self.cause.into();
        json!({ "cause": cause, "members": members, "command": self.command, "message": self.message() })
    }

    /// Explains the blocker and its remedy to an operator.
    fn message(&self) -> String {
        let members = names(&self.members);
        let command = &self.command;
        match self.cause {
            Cause::NoMajority => format!(
                "no membership change can be decided without a majority of the members. Down: {members}. Restart them, or, if \
                 they are permanently lost, run {command} on one member only; data that only they held is lost"
            ),
            Cause::OwnersDown => format!(
                "most replicas of some slots are down, so these slots have no quorum and cannot move to other members. Down: \
                 {members}. Restart them, or, if they are permanently lost, run {command} on one member only; data that only \
                 they held is lost"
            ),
            Cause::MemberDown => format!(
                "the change in progress is waiting for members that are down: {members}. Restart them, or, if they are \
                 permanently lost, run {command}"
            ),
            Cause::JoinerDown => format!(
                "{members} went down while joining; the members drop it within seconds, or immediately if you run {command}"
            ),
            Cause::JoinerClock => format!(
                "the join is waiting for the clock of {members}, which is too far from the members'. Correct it, or run \
                 {command}"
            ),
        }
    }
}

/// Joins the ids with spaces, as `orrery evict` takes them.
fn names(members: &BTreeSet<NodeId>) -> String {
    members.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{ring::Joiner, time::Micros};

    fn ring(members: u32, changes: &[Change]) -> Ring {
        let addresses: Vec<String> = (1..=members).map(|n| format!("node{n}:1")).collect();
        let ring = Ring::form(&addresses, 3, 256).unwrap();
        ring.after(&changes.iter().cloned().collect(), false).unwrap_or(ring)
    }

    fn find(ring: &Ring, down: &[u32]) -> Option<(Cause, String)> {
        let down = down.iter().copied().map(NodeId).collect();
        let Blocker { cause, command, .. } = Blocker::find(ring, &down)?;
        let is_forced = matches!(cause, Cause::NoMajority | Cause::OwnersDown);
        assert_eq!(ring.forced(NodeId(1), &down).is_ok(), is_forced, "the command is accepted");
        Some((cause, command))
    }

    #[test]
    fn lost_majority_or_lost_owners_need_a_forced_eviction() {
        let evictions = [4, 5].map(|id| Change::Evict(NodeId(id)));
        for ring in [ring(5, &[]), ring(5, &evictions)] {
            let command = "orrery evict n4 n5 --accept-loss".into();
            assert_eq!(find(&ring, &[4, 5]), Some((Cause::OwnersDown, command)));

            let command = "orrery evict n3 n4 n5 --accept-loss".into();
            assert_eq!(find(&ring, &[3, 4, 5]), Some((Cause::NoMajority, command)));
        }
    }

    #[test]
    fn skewed_clock_blocks_only_the_join_of_its_node() {
        let join = ring(3, &[Change::Join(Joiner::new("joiner:1", 7))]);
        let blocking = |node, ahead_us| {
            let ahead_us = [(NodeId(node), ahead_us)].into();
            let clocks = ClockOffsets { ahead_us, max_skew: Micros(500) };
            Blocker::of_clocks(&join, &clocks).map(|blocker| names(&blocker.members))
        };

        assert_eq!(blocking(4, 501), Some("n4".into()));
        assert_eq!(blocking(4, -501), Some("n4".into()));
        assert_eq!(blocking(4, 500), None);
        assert_eq!(blocking(3, 501), None);
    }

    #[test]
    fn down_member_blocks_only_a_change_that_waits_for_it() {
        let join = ring(5, &[Change::Join(Joiner::new("joiner:1", 7))]);
        assert_eq!(find(&ring(5, &[]), &[4]), None);
        assert_eq!(find(&ring(5, &[Change::Evict(NodeId(4))]), &[4]), None);
        assert_eq!(find(&join, &[4]), None);
        assert_eq!(find(&join, &[6]), Some((Cause::JoinerDown, "orrery evict n6".into())));

        let leave = ring(5, &[Change::Leave(NodeId(5))]);
        assert_eq!(find(&leave, &[]), None);
        assert_eq!(find(&leave, &[4]), Some((Cause::MemberDown, "orrery evict n4".into())));
    }
}
