//! The operator's commands. P27 truthful-reports: a command is refused if it must be, and only for a reason that is true.
//!
//! A layout is a ring with facts about its slots, and a ring is joint during a change. `via` is the node that receives
//! a command, and `me` is its member. An order is a command that it may have accepted. The cluster is quiet if nothing
//! has happened since it was found healthy. The ballast is the data that fills its memory.

use kv::core::{
    ring::{Change, MemberState},
    types::{Limits, NodeId},
};
use sim_engine::Violation;

use super::{
    layout::{Layout, Members},
    load::{pipeline, text_at},
    reports::{REPORT_TIMEOUT, false_report, field},
    session::{Order, Session},
};
use crate::{
    properties::catalog::Guarantee,
    scenario::runbook::{Command, RunbookEvent},
    servers::{
        client::reply_parser::Reply,
        cluster::refusals::{advised_limit, is_for_memory},
        coverage::Exemption,
    },
};

/// A change fits for certain if the ballast stays below this percentage of each limit. Other keys take some of the rest.
const SAFE_FILL_PERCENT: u64 = 70;

/// The target of a command for a node that has no member.
const UNKNOWN_MEMBER: NodeId = NodeId(999);

/// The advice of a refused leave, which the operator follows.
const ZONE_ADVICE: &str = "run `orrery leave --zone";

/// The reasons to refuse a command, each as the words by which an operator recognizes it.
#[derive(Default)]
struct Reasons {
    /// The command must be refused.
    certain: Vec<&'static str>,
    /// These depend on what the node has noticed so far.
    possible: Vec<&'static str>,
}

impl Reasons {
    /// Adds a reason for which the command must be refused, if it holds.
    fn certain(&mut self, words: &'static str, holds: bool) {
        if holds {
            self.certain.push(words);
        }
    }

    /// Adds a reason for which the command may be refused, if it holds.
    fn possible(&mut self, words: &'static str, holds: bool) {
        if holds {
            self.possible.push(words);
        }
    }
}

/// A command with its arguments.
struct Request {
    command: Command,
    /// The member on the node that the command names.
    target: NodeId,
    /// The target's zone.
    zone: String,
    /// The limit on keys that `RaiseLimits` requests: one more than the ring's, if possible.
    max_key: usize,
}

impl Request {
    fn new(command: Command, layout: &Layout) -> Self {
        let node = match command {
            Command::Leave(node)
            | Command::LeaveZone(node)
            | Command::Evict(node)
            | Command::ForceEvict(node)
            | Command::Reweigh(node, _)
            | Command::AcceptLoss(node) => node,
            // These name no node, so any will do.
            Command::Cancel
            | Command::Rebalance
            | Command::RaiseLimits
            | Command::Upgrade
            | Command::JoinOtherCluster => 1,
        };

        let target = layout.member_on(node).unwrap_or(UNKNOWN_MEMBER);
        let zone =
            layout.placement(target).zone.as_ref().map_or("none".into(), ToString::to_string);
        let max_key = (layout.ring.limits().key + 1).min(Limits::MAX.key);
        Self { command, target, zone, max_key }
    }

    fn text(&self) -> String {
        let Self { command, target, zone, max_key } = self;
        match command {
            Command::Leave(_) => format!("RING LEAVE {target}"),
            Command::LeaveZone(_) => format!("RING LEAVE-ZONE {zone}"),
            Command::Evict(_) => format!("RING EVICT {target}"),
            Command::ForceEvict(_) => format!("RING EVICT {target} FORCE"),
            Command::AcceptLoss(_) => format!("RING EVICT {target} ACCEPT-LOSS"),
            Command::Cancel => "RING CANCEL".into(),
            Command::Reweigh(_, weight) => format!("RING REBALANCE WEIGHT {target} {weight}"),
            Command::Rebalance => "RING REBALANCE CONFIGURED".into(),
            Command::RaiseLimits => format!("RING LIMITS MAX-KEY {max_key}"),
            Command::Upgrade => "RING UPGRADE".into(),
            Command::JoinOtherCluster => "RING JOIN 10.9.9.9:17000".into(),
        }
    }

    /// Returns the members that the command names in a ring.
    fn members(&self, layout: &Layout) -> Members {
        if !matches!(self.command, Command::LeaveZone(_)) {
            return [self.target].into();
        }

        let is_in_zone = |id: &NodeId| {
            layout.placement(*id).zone.as_ref().is_some_and(|it| it.as_str() == self.zone)
        };
        layout.members().into_iter().filter(is_in_zone).collect()
    }

    /// Returns whether the command, if it was accepted at `epoch`, has yet to change the newest ring.
    fn is_pending(
        &self,
        newest: &Layout,
        members: &Members,
        epoch: u64,
        plan: &serde_json::Value,
    ) -> bool {
        match self.command {
            Command::Leave(_) | Command::LeaveZone(_) => !members.is_disjoint(&newest.staying()),
            Command::Evict(_) | Command::ForceEvict(_) => {
                newest.state(self.target).is_some_and(|state| state != MemberState::Evicted)
            }
            Command::Cancel => newest.ring.is_joint() && newest.epoch() == epoch,
            // The reply to a rebalance is its plan, which states whether it changes anything.
            Command::Reweigh(..) | Command::Rebalance => plan["changes"] == true,
            Command::RaiseLimits => newest.ring.limits().key < self.max_key,
            Command::Upgrade | Command::AcceptLoss(_) | Command::JoinOtherCluster => false,
        }
    }
}

impl Session<'_, '_> {
    /// Sends a command, and checks the reply. Returns whether it was accepted.
    pub(super) async fn send(&mut self, via: u32, command: Command) -> Result<bool, Violation> {
        let request = Request::new(command, &self.newest());
        if !self.hosts.contains_key(&via) {
            return Ok(false);
        }

        // A destructive command is sent only to check that it is refused.
        let is_destructive = matches!(command, Command::AcceptLoss(_) | Command::JoinOtherCluster);
        let is_refusal_certain =
            self.recent_failures() == 0 && self.newest().members_in(MemberState::Active).len() > 2;
        if is_destructive && !is_refusal_certain {
            return Ok(false);
        }

        // INFO before and after the command shows the ring at which the node has answered it.
        let commands = ["INFO node", &request.text(), "INFO node"];
        let replies =
            pipeline(&self.run.recorder, via, &commands, REPORT_TIMEOUT).await.unwrap_or_default();
        let info_before = text_at(&replies, 0);
        let reply = text_at(&replies, 1);
        let info_after = text_at(&replies, 2);
        let is_refused = matches!(replies.get(1), Some(Reply::Error(_)));

        let summary = if reply.starts_with('{') { "a plan" } else { &reply };
        self.narrate(format!("n{via} answers {} with {summary:?}", request.text()));
        self.count(command);
        if replies.is_empty() {
            self.check_may_be_silent(via, &request)?;
        }

        // Without a report, the node may be one ring ahead of the newest known.
        let epoch = field(&info_after, "epoch").parse().unwrap_or(self.newest().epoch() + 1);

        // The reply can be checked only if the node's ring is known, and has not changed meanwhile.
        let is_stable = field(&info_before, "epoch") == epoch.to_string();
        let layout = if is_stable { self.layouts.get(&epoch).cloned() } else { None };
        if let Some(layout) = &layout
            && let Ok(me) = field(&info_after, "node").parse()
        {
            let refusal = if is_refused { Some(reply.as_str()) } else { None };
            self.check_reply(&request, layout, me, refusal)?;
        }

        // The operator follows the advice to remove the entire zone.
        if let Command::Leave(node) | Command::LeaveZone(node) = command
            && reply.contains(ZONE_ADVICE)
        {
            if command == Command::LeaveZone(node) {
                return Err(false_report(format!(
                    "n{via} advises the command that it refuses: {reply}"
                )));
            }
            return Box::pin(self.send(via, Command::LeaveZone(node))).await;
        }

        // A running node that did not reply may still have accepted the command.
        let is_undelivered = replies.is_empty() && self.run.cluster.is_down(via);
        if is_refused || is_undelivered {
            return Ok(false);
        }

        // The order will justify the rings that follow from it.
        let newest = self.newest();
        let members = request.members(layout.as_ref().unwrap_or(&newest));
        let plan: serde_json::Value = serde_json::from_str(&reply).unwrap_or_default();
        let is_outstanding =
            layout.is_some() && request.is_pending(&newest, &members, epoch, &plan);

        self.orders.push(Order { command, via, members, epoch, plan, is_outstanding });
        self.is_quiet = false;
        Ok(!replies.is_empty())
    }

    /// Checks that a failure or a change can explain why a node has not replied to a request.
    fn check_may_be_silent(&self, via: u32, request: &Request) -> Result<(), Violation> {
        if self.is_quiet && self.healthy_nodes().contains(&via) {
            let message = format!("n{via} of a healthy cluster does not answer {}", request.text());
            return Err(Violation::new("P25", message));
        }
        self.run.recorder.exempt(Exemption::UnansweredCommand);
        Ok(())
    }

    /// Checks that the member `me` was right to accept a request, or gave a true reason to refuse it.
    fn check_reply(
        &self,
        request: &Request,
        layout: &Layout,
        me: NodeId,
        refusal: Option<&str>,
    ) -> Result<(), Violation> {
        Guarantee::TruthfulReports.count_checks(1);
        if layout.ring.is_joint() {
            self.count(RunbookEvent::CommandDuringChange);
        }

        let Reasons { certain, possible } = self.reasons(request, layout, me);
        let is_true = match refusal {
            None => certain.is_empty(),
            Some(refusal) if is_for_memory(refusal) => {
                self.count(RunbookEvent::RefusalForMemory);
                self.may_lack_memory(request, layout)
            }
            Some(refusal) => {
                self.count(RunbookEvent::Refusal);
                certain.iter().chain(&possible).any(|words| refusal.contains(words))
            }
        };
        if is_true {
            return Ok(());
        }

        let reply = refusal.unwrap_or("OK");
        Err(false_report(format!(
            "at ring {}, {me} answers {} with {reply:?}, but the reasons to refuse it are {certain:?}",
            layout.epoch(),
            request.text()
        )))
    }

    /// Returns the reasons for which the member `me` must or may refuse a request.
    fn reasons(&self, request: &Request, layout: &Layout, me: NodeId) -> Reasons {
        let target = request.target;
        let staying = layout.staying();
        let is_last = staying == [target].into();
        let is_joint = layout.ring.is_joint();

        let mut reasons = Reasons::default();
        reasons.possible("LOADING ", !self.is_quiet);
        reasons.certain("is no longer a member", layout.state(me).is_none());

        // Every request has a target, but only some commands mention it.
        let names_target = request.text().contains(&target.to_string());
        reasons.certain("is not a member", names_target && layout.state(target).is_none());

        match request.command {
            Command::Leave(_) | Command::LeaveZone(_) => {
                let members = request.members(layout);
                let replication = layout.ring.replication();
                let remaining = staying.difference(&members).count();
                // A single member may leave a cluster that already has fewer members than replicas.
                let is_exempt = members.len() <= 1 && staying.len() < replication;
                let falls_short = remaining < replication && !is_exempt;

                reasons.certain("no member is in zone", members.is_empty());
                reasons.certain("is the last member", remaining == 0);
                reasons.certain("would remain", falls_short);
            }
            Command::Evict(_) | Command::ForceEvict(_) => {
                let has_leaver = !layout.members_in(MemberState::Leaving).is_empty();
                reasons.certain("is the last member", is_last && !has_leaver);

                let is_evictable =
                    layout.state(target).is_some_and(|it| it != MemberState::Evicted);
                if matches!(request.command, Command::Evict(_)) && is_evictable {
                    let is_known_down = self.hosts[&layout.node_of(target)].is_known_down;
                    reasons.certain("seems alive", target == me || self.is_quiet);
                    reasons.possible("seems alive", !is_known_down);
                }
            }
            Command::AcceptLoss(_) => {
                // This command is sent only while no node has failed, so one of these reasons always holds.
                let mut gone = layout.members_in(MemberState::Evicted);
                gone.insert(target);

                reasons.certain("is not lost", target == me);
                reasons.certain("is not needed", layout.blocker(&gone).is_none());
                reasons.possible("is not needed", is_joint);
                reasons.certain("seems alive", layout.blocker(&gone).is_some());
            }
            Command::Cancel => {
                // It also cancels the joins that wait at this node.
                reasons.certain("nothing to cancel", self.is_quiet && !is_joint);
                reasons.possible("nothing to cancel", !is_joint);
            }
            // The limit is the requested one already.
            Command::RaiseLimits if layout.ring.limits().key == request.max_key => {}
            Command::Reweigh(..) | Command::Rebalance | Command::RaiseLimits => {
                reasons.certain("is in progress", is_joint);

                // A joiner that was dropped while it was cut off still has the old ring, although the cluster is healthy.
                let runs_me = |node: &u32| layout.member_on(*node) == Some(me);
                let is_connected = self.healthy_nodes().iter().any(runs_me);
                reasons.possible("are down", !self.is_quiet || !is_connected);
            }
            Command::Upgrade => {}
            Command::JoinOtherCluster => reasons.certain.push("start an empty node"),
        }
        reasons
    }

    /// Returns whether a refusal for lack of memory can be true.
    fn may_lack_memory(&self, request: &Request, layout: &Layout) -> bool {
        if self.runbook.max_memory.is_empty() || matches!(request.command, Command::ForceEvict(_)) {
            return false;
        }

        // The estimates are exact only at rest, and only the result of a single leave is computed here.
        if !self.is_quiet || !matches!(request.command, Command::Leave(_)) {
            return true;
        }

        let is_synced = false;
        let next = layout.ring.after(&[Change::Leave(request.target)].into(), is_synced);
        let Some(next) = next.map(Layout::new) else { return true };

        // The refusal can be true if the leave brings a member that gains slots near its limit.
        let mut gainers =
            next.members().into_iter().filter(|id| next.slots_of(*id) > layout.slots_of(*id));
        gainers.any(|id| self.fill_percent(&next, id) > SAFE_FILL_PERCENT)
    }

    /// Checks the error of a process that may not join. A replacement needs no more memory than its predecessor.
    pub(super) fn check_refused_join(&self, node: u32, refusal: &str) -> Result<(), Violation> {
        let layout = self.newest();
        let options = self.run.cluster.options(node);
        let has_same_place = |id| {
            let placement = layout.placement(id);
            placement.zone == options.zone && options.weight.is_none_or(|it| it == placement.weight)
        };

        let is_replacement = layout.member_on(node).is_some_and(has_same_place);
        // The one failure is that of the predecessor.
        let is_only_change = self.orders.is_empty() && self.recent_failures() == 1;
        if is_replacement && is_only_change && advised_limit(refusal).is_some() {
            return Err(false_report(format!(
                "n{node} has the options of its predecessor, but: {refusal}"
            )));
        }
        Ok(())
    }
}
