//! The reply to RING, and the progress lines and hints derived from it.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::core::{ring::Zone, types::NodeId};

/// A node's view of the ring: its reply to RING.
#[derive(Clone, Debug, Deserialize)]
pub struct View {
    pub cluster: String,
    pub epoch: u64,
    pub joint: bool,
    pub replication: usize,
    pub node: String,
    pub serves: bool,
    pub released: bool,
    pub members: Vec<MemberView>,
    pub slots_to_pull: usize,
    pub slots_to_hand_over: usize,
    pub peers_to_compare: Vec<String>,
    pub records_behind: u64,
    pub join_error: Option<String>,
    pub blocked: Option<Blocked>,
    pub conditional_writes: bool,
    pub max_key: u64,
    pub max_value: u64,
    pub rebalancing: bool,
    pub awaits_zones: bool,
    pub zone_summary: Option<String>,
    /// Why a dead member is not evicted.
    pub held_back: Option<String>,
    /// A hash of the old replica sets.
    pub layout: String,
    /// Whether the node is ready, as for /readyz.
    pub ready: bool,
    /// Why the node is not ready.
    pub not_ready: Option<String>,
}

/// Why membership changes cannot finish.
#[derive(Clone, Debug, Deserialize)]
pub struct Blocked {
    /// The cause, and the command that resolves it.
    pub message: String,
}

#[derive(Clone, Debug, Deserialize)]
pub struct MemberView {
    pub id: String,
    pub address: String,
    pub client: Option<String>,
    pub state: String,
    pub seems: Option<String>,
    pub tokens: usize,
    pub slots: usize,
    pub share: f64,
    pub entitled_slots: Option<usize>,
    pub zone: Option<String>,
    pub weight: Option<u8>,
    pub configured_zone: Option<String>,
}

impl MemberView {
    pub fn is_down(&self) -> bool {
        self.seems.as_deref() == Some("down")
    }

    /// Returns whether the node has recent evidence that this member runs. It does not monitor itself.
    fn is_alive(&self) -> bool {
        matches!(self.seems.as_deref(), Some("alive") | None)
    }

    /// Returns whether its share is off by more than 10 %.
    pub(super) fn is_uneven(&self) -> bool {
        self.entitled_slots.is_some_and(|due| 10 * due.abs_diff(self.slots) > due.max(10))
    }
}

impl View {
    /// Returns whether the change in progress in this view has completed by `later`.
    pub fn change_completed_by(&self, later: &View) -> bool {
        self.layout != later.layout
    }

    /// Returns whether a part of the change in progress in this view is also in progress in `later`.
    pub(super) fn change_continues_in(&self, later: &View) -> bool {
        let continues = |member: &MemberView| {
            member.state != "Active"
                && later.member(&member.id).is_some_and(|it| it.state != "Active")
        };
        self.rebalancing && later.rebalancing || self.members.iter().any(continues)
    }

    /// Returns how many of the epochs since an earlier ring have left no trace in this one. A change that is cancelled takes
    /// two, and leaves none.
    pub(super) fn unexplained_epochs_since(&self, before: &View) -> u64 {
        let differs = |is_different: fn(&MemberView, &MemberView) -> bool| {
            self.members
                .iter()
                .any(|new| before.member(&new.id).is_some_and(|old| is_different(old, new)))
        };

        // Each of these takes an epoch of its own.
        let settings = [
            differs(|old, new| old.client != new.client),
            differs(|old, new| old.address != new.address),
            self.max_key != before.max_key || self.max_value != before.max_value,
            self.conditional_writes != before.conditional_writes,
        ];
        let mut explained: u64 = settings.into_iter().map(u64::from).sum();

        // A change of owners takes a joint ring, and then a final one.
        let has_other_owners = self.members.len() != before.members.len()
            || self.members.iter().any(|member| before.member(&member.id).is_none())
            || differs(|old, new| {
                old.slots != new.slots || old.zone != new.zone || old.weight != new.weight
            });
        if self.joint {
            explained += 1;
        } else if has_other_owners {
            explained += if before.joint { 1 } else { 2 };
        }

        self.epoch.saturating_sub(before.epoch + explained)
    }

    pub(super) fn member(&self, id: &str) -> Option<&MemberView> {
        self.members.iter().find(|member| member.id == id)
    }

    pub fn has_member(&self, node: NodeId) -> bool {
        self.members.iter().any(|member| member.id == node.to_string())
    }

    /// Returns whether the failure detector reports this member as down.
    pub(super) fn is_down(&self, node: NodeId) -> bool {
        self.members.iter().any(|member| member.id == node.to_string() && member.is_down())
    }

    /// Returns whether another member may be stopped: all are alive, no change is in progress, and the node is an active,
    /// ready member with nothing to pull, hand over or repair. A node that is not serving may have a stale ring and be about to rejoin.
    pub fn is_settled(&self) -> bool {
        let is_active = |member: &MemberView| member.id == self.node && member.state == "Active";
        let is_member = self.members.iter().any(is_active);
        let moves_nothing = self.slots_to_pull + self.slots_to_hand_over == 0;
        let is_final = !self.joint && !self.awaits_zones;
        let is_ready = self.serves && self.ready;
        let are_all_alive = self.members.iter().all(MemberView::is_alive);
        is_member && is_ready && is_final && are_all_alive && moves_nothing && !self.is_behind()
    }

    /// Returns whether the node may lack records that its peers have.
    fn is_behind(&self) -> bool {
        self.records_behind > 0 || !self.peers_to_compare.is_empty()
    }

    pub fn phase(&self) -> &'static str {
        match (self.rebalancing, self.joint) {
            (true, _) => "rebalance in progress",
            (false, true) => "membership change in progress",
            (false, false) => "stable",
        }
    }

    pub fn members_in(&self, zone: &Zone) -> Vec<NodeId> {
        let members = self.members.iter().filter(|it| it.zone.as_deref() == Some(zone.as_str()));
        members.filter_map(|member| member.id.parse().ok()).collect()
    }

    /// Returns the zones with more than half of their members down.
    fn zones_in_outage(&self) -> impl Iterator<Item = &str> {
        let mut balance = BTreeMap::<&str, isize>::new();
        for (zone, member) in self.members.iter().filter_map(|it| Some((it.zone.as_ref()?, it))) {
            *balance.entry(zone).or_default() += if member.is_down() { 1 } else { -1 };
        }
        let has_several = balance.len() > 1;
        balance.into_iter().filter(move |(_, down)| has_several && *down > 0).map(|(zone, _)| zone)
    }

    /// Returns which losses the cluster survives, and what an operator should do about its zones and shares.
    pub fn zone_notes(&self) -> Vec<String> {
        let mut notes =
            Vec::from_iter(self.zone_summary.iter().map(|it| format!("the cluster {it}")));
        notes.extend(self.zones_in_outage().map(|zone| {
            format!("zone {zone} is down, so another zone's loss is not covered; its members are not evicted automatically")
        }));
        let unapplied =
            self.ids(|it| it.configured_zone.is_some() && it.configured_zone != it.zone);
        if !unapplied.is_empty() && !self.awaits_zones {
            notes.push(format!(
                "the --zone of {unapplied} is not in effect; correct it, or apply it with orrery rebalance --configured"
            ));
        }
        let uneven = self.ids(|it| it.is_uneven());
        if !uneven.is_empty() && !self.joint {
            notes.push(format!(
                "the share of {uneven} is off by more than 10 %; orrery rebalance evens it out"
            ));
        }
        notes
    }

    /// Returns the space-separated ids of the members that match.
    fn ids(&self, filter: impl Fn(&&MemberView) -> bool) -> String {
        let ids = self.members.iter().filter(filter).map(|member| member.id.as_str());
        ids.collect::<Vec<_>>().join(" ")
    }

    /// Returns advice if no majority of the members appears to be alive.
    fn no_majority(&self) -> Option<String> {
        let is_voter = |member: &&MemberView| member.state != "Joining";
        let voters = self.members.iter().filter(is_voter).count();
        let alive = self.members.iter().filter(|m| is_voter(m) && !m.is_down()).count();
        let down = self.ids(|member| member.is_down());
        (voters > 0 && alive <= voters / 2).then(|| {
            format!(
                "only {alive} of {voters} members are reachable, and changes need a majority. Down: {down}. If they \
                 are still running, this node's log shows why it cannot reach them; do not evict them while they serve \
                 clients. If they failed permanently or restarted without their data, run orrery evict {down} \
                 --accept-loss at one member only; data held only by them is lost"
            )
        })
    }

    /// Returns advice if a joining member appears to be down.
    fn dead_joiner(&self) -> Option<String> {
        let down = self.ids(|member| member.is_down() && member.state == "Joining");
        let advice =
            "went down while joining; wait for the join to be aborted, or run orrery cancel";
        (!down.is_empty()).then(|| format!("{down} {advice}"))
    }

    /// Returns the known cause that blocks membership changes, with its remedy.
    pub fn blocker(&self) -> Option<String> {
        let reported = || self.blocked.as_ref().map(|blocked| blocked.message.clone());
        let held_back = || self.held_back.clone();
        self.no_majority().or_else(held_back).or_else(reported).or_else(|| self.dead_joiner())
    }

    /// Returns the likely causes of a stalled change, with their remedies.
    pub fn hint(&self) -> String {
        let down = self.ids(|member| member.is_down() && member.state != "Evicted");
        let gone = self.ids(|member| member.is_down() || member.state == "Evicted");
        let mut hint = "no recent progress".to_string();
        if let Some(blocker) = self.blocker() {
            return format!("{hint}; {blocker}");
        }
        if self.joint {
            hint += "; orrery cancel cancels the change in progress";
        }
        if !down.is_empty() {
            hint += &format!("; if {down} will not return: orrery evict {down}");
        }
        if !gone.is_empty() {
            hint += &format!(
                "; if a majority of some key's replicas has failed permanently: orrery evict {gone} \
                 --accept-loss, which loses data held only by them"
            );
        }
        hint
    }

    /// Describes the node's replication lag. Empty if there is none.
    fn lag(&self) -> String {
        let peers = self.peers_to_compare.join(", ");
        match (self.peers_to_compare.is_empty(), self.records_behind) {
            (true, 0) => String::new(),
            (_, 0) => format!("; anti-entropy pending with {peers}"),
            (_, records) => {
                format!("; at least {records} records behind; anti-entropy pending with {peers}")
            }
        }
    }

    /// Describes why the node is not ready. Empty if it is.
    fn readiness(&self) -> String {
        match (self.ready, &self.not_ready) {
            (false, Some(reason)) => format!("; not ready ({reason})"),
            (false, None) => "; not ready".into(),
            (true, _) => String::new(),
        }
    }

    /// Describes the state of the ring and the node's remaining work, in one line.
    pub fn progress(&self) -> String {
        let View { epoch, node, slots_to_pull, slots_to_hand_over, .. } = self;
        let details = self.members.iter().filter(|member| member.state != "Active");
        let mut details: Vec<String> =
            details.map(|m| format!("{} {}", m.id, m.state.to_lowercase())).collect();
        if !self.members.iter().any(|member| member.id == *node) {
            details.push(format!("{node} is not a member"));
        }
        let silent = self.ids(|member| !member.is_alive());
        if !silent.is_empty() {
            details.push(format!("no contact with {silent}"));
        }
        if self.awaits_zones {
            details.push("zones and weights apply once all members are connected".into());
        }
        if !self.serves {
            details.push(format!("{node} is not serving yet"));
        }
        let details =
            if details.is_empty() { "all members active".into() } else { details.join(", ") };
        format!(
            "epoch {epoch}: {} ({details}); {node}: {slots_to_pull} slots to pull, \
             {slots_to_hand_over} to hand over{}{}",
            self.phase(),
            self.lag(),
            self.readiness()
        )
    }
}
