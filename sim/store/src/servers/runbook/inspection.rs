//! An inspection waits until the cluster has done all that its failures allow, and until every node reports that state.
//!
//! A layout is a ring with facts about its slots, and a ring is joint during a change. An order is an operator's
//! command that a node may have accepted. It is outstanding until a ring shows it.

use std::time::Duration;

use kv::core::ring::MemberState;
use madsim::time::Instant;
use sim_engine::Violation;

use super::{
    layout::{Cause, Layout, Members, names},
    session::{Outage, Session},
};
use crate::{
    scenario::runbook::{Command, RunbookEvent},
    servers::{POLL_INTERVAL, SERVES_WITHIN, cluster::refusals::advised_limit},
};

/// An inspection waits for an automatic eviction only if `--evict-after` is at most this long.
const MAX_EVICTION_DELAY: Duration = Duration::from_secs(5);

/// A way in which the cluster differs from the state that it must reach.
pub(super) enum Deviation {
    /// It may pass with time, and is a violation only if it lasts.
    Pending(Violation),
    /// It is a violation at once.
    Fatal(Violation),
}

impl From<Violation> for Deviation {
    fn from(violation: Violation) -> Self {
        Self::Fatal(violation)
    }
}

impl Session<'_, '_> {
    /// Inspects the cluster with the default timeout.
    pub(super) async fn inspect(&mut self) -> Result<(), Violation> {
        // A node that rejoins first drains its requests.
        self.inspect_until(Instant::now() + SERVES_WITHIN + self.run.timeout).await
    }

    /// Polls until the cluster has no deviation. One that lasts until the deadline is a violation.
    pub(super) async fn inspect_until(&mut self, deadline: Instant) -> Result<(), Violation> {
        while let Err(deviation) = self.check_state().await {
            match deviation {
                Deviation::Pending(_) if Instant::now() < deadline => {
                    self.wait(2 * POLL_INTERVAL).await?
                }
                Deviation::Pending(violation) | Deviation::Fatal(violation) => {
                    return Err(violation);
                }
            }
        }

        // The members' reports now agree with the failures.
        for host in self.hosts.values_mut() {
            host.is_known_down = host.outage == Some(Outage::Stopped);
        }

        let layout = self.newest();
        if layout.ring.is_joint() {
            self.count(RunbookEvent::BlockedChange);
        } else if self.down(&layout).is_empty() {
            // Past failures and commands justify no further change.
            self.is_quiet = true;
            self.orders.clear();
            for host in self.hosts.values_mut().filter(|host| host.outage.is_none()) {
                host.failed_at = None;
                host.peers_at_failure.clear();
                host.was_refused = false;
                host.was_isolated = false;
            }
        }
        Ok(())
    }

    /// Checks that the cluster is in the state that it must reach.
    async fn check_state(&mut self) -> Result<(), Deviation> {
        self.check_new_rings()?;
        self.restart_joiners()?;
        self.restart_stranded();
        let layout = self.newest();
        let down = self.down(&layout);

        let mut unfinished = self.unfinished_change(&layout, &down);
        if unfinished.is_none() && layout.has_majority(&down) {
            unfinished = self.outstanding_order(&layout, &down).await?;
        }
        if let Some(unfinished) = unfinished {
            let message =
                format!("{unfinished}, at ring {} with {:?} down", layout.epoch(), names(&down));
            return Err(Deviation::Pending(Violation::new("liveness", message)));
        }

        // The starting nodes come first, because they are the likeliest to differ.
        let mut members = Vec::from_iter(&layout.members() - &down);
        members.sort_by_key(|id| !self.hosts[&layout.node_of(*id)].is_starting);
        for id in members {
            self.check_reports(&layout, id).await?;
        }

        // The checks above count only if their ring is still the newest.
        self.check_new_rings()?;
        if self.newest().epoch() != layout.epoch() {
            return Err(Deviation::Pending(Violation::new("liveness", "the ring keeps changing")));
        }
        Ok(())
    }

    /// Restarts the processes whose joins were cancelled or refused, as their errors advise.
    fn restart_joiners(&mut self) -> Result<(), Violation> {
        let cluster = &self.run.cluster;
        for node in self.healthy_nodes() {
            if let Some(refusal) = cluster.refusal(node) {
                self.check_refused_join(node, &refusal)?;
                self.host(node).was_refused = true;
                cluster.change_options(node, |options| {
                    if let Some(limit) = advised_limit(&refusal) {
                        options.max_memory = Some(limit);
                    } else {
                        options.interim_zone = None;
                        options.weight = None;
                    }
                });
            }
        }

        cluster.restart_exited();
        cluster.restart_joiners();
        Ok(())
    }

    /// Restarts each former member whose peers have all left since it failed. It cannot find the cluster, so it gets an
    /// empty directory and current seeds, as `docs/store/recovery.md` advises.
    fn restart_stranded(&mut self) {
        let cluster = &self.run.cluster;
        let nodes = cluster.nodes();

        for node in self.healthy_nodes() {
            let peers = &self.hosts[&node].peers_at_failure;
            let have_peers_left =
                !peers.is_empty() && peers.iter().all(|peer| !nodes.contains(peer));
            if have_peers_left && self.newest().member_on(node).is_none() {
                self.host(node).peers_at_failure.clear();
                self.note_start(node);
                cluster.crash(node);
                cluster.replace_disk(node, &nodes);
            }
        }
    }

    /// Describes a change that the cluster must make without a further command.
    fn unfinished_change(&self, layout: &Layout, down: &Members) -> Option<String> {
        let cause = layout.blocker(down).map(|(cause, _)| cause);
        let has_active = !layout.members_in(MemberState::Active).is_empty();
        match cause {
            // No change can complete.
            Some(Cause::NoMajority | Cause::OwnersDown) => return None,
            Some(Cause::JoinerDown) if has_active => {
                return Some("a dead joiner is not dropped".into());
            }
            None if layout.ring.is_joint() => return Some("a change does not complete".into()),
            Some(Cause::MemberDown | Cause::JoinerDown) | None => {}
        }

        if self.is_eviction_due(layout, down) {
            return Some("a dead member is not evicted".into());
        }

        // A join may need the members that are down, so it is due only if a new process runs on each of their nodes.
        let are_replaced = down.iter().all(|id| self.hosts[&layout.node_of(*id)].outage.is_none());
        if !are_replaced {
            return None;
        }

        for node in self.healthy_nodes() {
            let is_member = layout.member_on(node).is_some_and(|id| !self.lost.contains(&id));
            if !is_member {
                return Some(format!("the process on n{node} neither joins nor exits"));
            }
        }
        None
    }

    /// Returns whether the only dead member meets the conditions of an automatic eviction.
    fn is_eviction_due(&self, layout: &Layout, down: &Members) -> bool {
        let Some(&dead) = down.first() else { return false };
        if down.len() > 1 {
            return false;
        }

        // A delay of zero disables evictions, and a memory limit may hold them back.
        let delay = self.run.scenario.cluster.config.evict_after.duration();
        if delay.is_zero() || delay > MAX_EVICTION_DELAY || !self.runbook.max_memory.is_empty() {
            return false;
        }

        // For each slot, the zone needs an active member that is not yet a replica.
        let active = layout.members_in(MemberState::Active);
        let zone = &layout.zone_mates(dead) & &active;
        let has_spare = layout.ranges.iter().all(|range| !zone.is_subset(&range.new));
        let is_replaceable =
            active.contains(&dead) && active.len() > layout.ring.replication() && has_spare;
        is_replaceable || layout.state(dead) == Some(MemberState::Leaving)
    }

    /// Describes an accepted command that has not begun. One that may have lapsed is sent again, as the command line does.
    async fn outstanding_order(
        &mut self,
        layout: &Layout,
        down: &Members,
    ) -> Result<Option<String>, Violation> {
        let has_memory_limits = !self.runbook.max_memory.is_empty();

        // An order is overdue only if nothing may hold it back. Memory limits may do so while a member is down, and most
        // commands wait for the change in progress.
        let may_begin = |command| match command {
            Command::Cancel | Command::ForceEvict(_) => true,
            _ if has_memory_limits && !down.is_empty() => false,
            Command::Evict(_) => true,
            _ => !layout.ring.is_joint(),
        };

        let Some(order) =
            self.orders.iter_mut().find(|it| it.is_outstanding && may_begin(it.command))
        else {
            return Ok(None);
        };

        let command = order.command;
        let complaint = format!("n{} has accepted {command:?}, which does not begin", order.via);

        let has_failed = self.hosts[&order.via].failed_at.is_some();
        let may_have_lapsed = order.epoch < layout.epoch() || has_failed || has_memory_limits;
        if may_have_lapsed {
            // If the repeated command is accepted, it becomes a new order.
            order.is_outstanding = false;
            let via = (&layout.members() - down).pop_first().expect("a majority is up");
            self.send(layout.node_of(via), command).await?;
        }
        Ok(Some(complaint))
    }
}
