//! The phases after the load: healing, convergence, and the final audit.

use super::{LIVENESS, Phase, Run, clients::AUDITOR};
use crate::{
    check::violation::Violation,
    events::annotation::Annotation,
    input::scenario::{Action as _, Setup as _},
    interface::system::RecordedOperationOf,
    record::{fault_log::Ending, history::Outcome, tally::Sometimes},
    run::{operator::Operator as _, property::HasProperties},
    util::text::{length, nodes},
    world::Wake,
};

/// The interval between convergence checks, in microseconds.
const POLL_INTERVAL_US: u64 = 250_000;

/// The time limit for one audit operation, as a multiple of the client timeout.
const AUDIT_TIMEOUTS: u64 = 4;

impl<S: HasProperties> Run<'_, S> {
    /// Ends all faults. The `cut_off` nodes stay partitioned until the others have converged and served without them.
    pub(super) fn heal(&mut self) {
        let cut_off = &self.scenario.cut_off;
        if cut_off.is_empty() {
            self.enter(Phase::Converge, "heal");
        } else {
            self.enter(Phase::ConvergeWithout, "heal all but those who stay cut off");
        }

        // No further fault begins. Those of the scenario that are still queued are ignored outside the load.
        self.world.aim = None;
        self.drop_late_faults();

        // The cut-off nodes crash before the other faults end, so that none of them restarts in between.
        if self.cut_off_is_down {
            self.crash_or_restart(cut_off, true);
        }
        for index in 0..self.faults.len() {
            self.fault_ends(index);
        }

        // Healing the world removes every partition, so that of the cut-off nodes comes afterwards.
        self.world.heal();
        if self.world.sites.watched_until_us.is_some() {
            self.world.watch_sites(None);
        }
        self.world.sites.triggered.clear();
        if !cut_off.is_empty() {
            self.world.network.isolate(cut_off, true);
            self.world.log_cut_off(cut_off);
        }

        self.healed_at = self.world.at();
        self.world.wake(self.world.at() + POLL_INTERVAL_US, Wake::Phase);
    }

    /// Lets the `cut_off` nodes return. The time limit for convergence starts again.
    fn heal_cut_off_nodes(&mut self) {
        self.enter(Phase::Converge, "heal");
        self.world.network.isolate(&self.scenario.cut_off, false);
        self.world.log_ending(Ending::Return);
        if self.cut_off_is_down {
            self.crash_or_restart(&self.scenario.cut_off, false);
        }

        self.healed_at = self.world.at();
        self.world.wake(self.world.at() + POLL_INTERVAL_US, Wake::Phase);
    }

    /// Returns the deadline of the current phase. The audit's writes get the full convergence time to reach every
    /// replica, but each audit operation must succeed quickly, because the cluster is healthy by then.
    fn deadline(&self) -> u64 {
        let limit_us = self.scenario.converge_within_ms * 1_000;
        match self.phase {
            Phase::Ready | Phase::Load | Phase::ConvergeWithout | Phase::Converge => {
                self.healed_at.max(self.control.busy_at_us) + limit_us
            }
            Phase::ServeWithout | Phase::Serve => {
                let timeout_us = S::patience_us(&self.scenario.cluster);
                let default_us = if self.is_probing {
                    // Time to try every node twice.
                    let attempts = 2 * self.world.hosts.nodes().count() as u64;
                    limit_us.max(attempts * (timeout_us + POLL_INTERVAL_US))
                } else {
                    limit_us.min(AUDIT_TIMEOUTS * timeout_us)
                };
                self.audit_since + self.operator.audit_limit_us().unwrap_or(default_us)
            }
            Phase::Settle | Phase::Check | Phase::Over => self.audit_since + limit_us,
        }
    }

    /// Returns the reason why the current phase cannot end yet, if any.
    fn unsettled(&mut self) -> Option<String> {
        if self.phase == Phase::ConvergeWithout {
            return self.operator.unsettled_without(&self.world, &self.scenario.cut_off);
        }

        let unsettled = self.operator.unsettled(&self.world);
        match self.pending.len() {
            // An operation that timed out may still get a late reply.
            0 if self.phase == Phase::Settle => {
                unsettled.or_else(|| self.never_answered().map(|violation| violation.what))
            }
            0 => unsettled,
            waiting => Some(format!("{waiting} operations are still pending")),
        }
    }

    /// Ends a phase of convergence if it can end. Otherwise polls again, or fails the run after the deadline.
    pub(super) fn poll_convergence(&mut self) {
        match self.unsettled() {
            None => self.on_converged(),
            Some(_) if self.world.at() < self.deadline() => {
                self.world.wake(self.world.at() + POLL_INTERVAL_US, Wake::Phase);
            }
            Some(message) => {
                let within = self.scenario.converge_within_ms;
                let healed = match self.phase {
                    Phase::ConvergeWithout => "all reachable nodes were healed",
                    _ => "all faults were healed",
                };
                let message = format!("{within} ms after {healed}, {message}");
                self.fail(Violation::new(S::CONVERGENCE, message));
            }
        }
    }

    /// Moves on from a phase in which the cluster has converged.
    fn on_converged(&mut self) {
        self.world.check_node_invariants();

        match self.phase {
            Phase::Settle => self.probe_or_end(),
            Phase::ConvergeWithout => {
                // The audit is empty if the remaining nodes cannot be expected to serve.
                let audit = self.operator.audit_without(&self.history, &self.scenario.cut_off);
                if !audit.is_empty() {
                    self.world.tally.sometimes(Sometimes::DidWithout);
                }
                self.begin_audit(Phase::ServeWithout, "serve without them", audit);
            }
            // Of these, only `Converge` polls.
            Phase::Ready
            | Phase::Load
            | Phase::ServeWithout
            | Phase::Converge
            | Phase::Serve
            | Phase::Check
            | Phase::Over => {
                self.converged_us = Some(self.world.at() - self.healed_at);
                let audit = self.operator.audit(&self.world, &self.history);
                self.begin_audit(Phase::Serve, "serve", audit);
            }
        }
    }

    /// Ends the run, unless the audit was empty: a system that never replies must not pass, so it gets a probe. The
    /// properties are checked first, because they do not expect a repeated operation.
    fn probe_or_end(&mut self) {
        // The operator may have further requests, such as reads of what the audit has written.
        let follow_up = self.operator.follow_up(&self.history);
        if !follow_up.is_empty() {
            return self.begin_audit(Phase::Serve, "read back", follow_up);
        }

        if self.control.ends_on_demand {
            return self.enter(Phase::Check, "check");
        }

        // The probe repeats one of the scenario's operations, preferably one that writes no unique value.
        let was_audited = self.history.iter().any(|op| op.client == AUDITOR);
        let operations = self.scenario.operations.iter();
        let repeatable = operations.min_by_key(|operation| operation.action.unique().is_some());
        let is_due = S::Operator::PROBES && !was_audited && self.scenario.script.is_empty();
        let node = self.next_node(0);
        let Some((operation, node)) = repeatable.zip(node).filter(|_| is_due) else {
            return self.enter(Phase::Over, "over");
        };

        self.is_probing = true;
        self.check_properties();
        match self.violation {
            Some(_) => self.enter(Phase::Over, "over"),
            None => self.begin_audit(
                Phase::Serve,
                "liveness probe",
                vec![(node, operation.action.clone())],
            ),
        }
    }

    /// Sends the final reads again. Their earlier results are discarded, as if they had failed.
    pub fn repeat_final_reads(&mut self) {
        let mut reads = Vec::new();
        for op in self.history.iter_mut().filter(|op| op.client == AUDITOR) {
            if op.outcome.answer().is_some() && !self.operator.repeats(&op.action) {
                op.outcome = Outcome::Failed("not converged yet");
                reads.push((op.node, op.action.clone()));
            }
        }

        self.is_audit_optional = false;
        self.resume_audit("read again", reads);
    }

    /// Sends each final read once to each node that has not served it, until that node refuses one.
    pub fn read_at_other_nodes(&mut self) {
        let is_read = |op: &&RecordedOperationOf<S>| {
            op.client == AUDITOR
                && op.outcome.answer().is_some()
                && !self.operator.repeats(&op.action)
        };
        let served = Vec::from_iter(self.history.iter().filter(is_read));

        let mut reads = Vec::new();
        for node in self.world.hosts.that_go_on().filter(|node| self.operator.may_be_audited(*node))
        {
            reads.extend(
                served.iter().filter(|op| op.node != node).map(|op| (node, op.action.clone())),
            );
        }

        if !reads.is_empty() {
            self.is_audit_optional = true;
            self.resume_audit("read at the other nodes", reads);
        }
    }

    fn resume_audit(&mut self, name: &'static str, reads: Vec<(u32, S::Action)>) {
        self.enter(Phase::Serve, name);
        self.audit_since = self.world.at();
        self.audit.extend(reads);
        self.world.wake(self.world.at() + 1, Wake::Phase);
    }

    /// Returns the first node after `node` that may be audited, wrapping around.
    fn next_node(&self, node: u32) -> Option<u32> {
        let nodes =
            self.world.hosts.that_go_on().filter(|node| self.operator.may_be_audited(*node));
        let is_reachable =
            |node: &u32| self.phase != Phase::ServeWithout || !self.scenario.cut_off.contains(node);
        nodes.filter(is_reachable).min_by_key(|other| (*other <= node, *other))
    }

    /// Starts the auditor on the operator's list of requests.
    fn begin_audit(&mut self, phase: Phase, name: &'static str, audit: Vec<(u32, S::Action)>) {
        if self.operator.compares_replicas() {
            self.world.log.annotate(self.world.at(), || Annotation::Converged);
        }

        self.enter(phase, name);
        self.world.network.begin_audit();
        self.audit_since = self.world.at();
        self.audit.extend(audit);
        self.continue_audit();
    }

    /// Sends the auditor's next request, or ends the phase if none is left.
    pub(super) fn continue_audit(&mut self) {
        // A change that was still being decided when the cluster appeared converged may yet remove a node.
        let before = self.audit.len();
        self.audit.retain(|(node, _)| self.operator.may_be_audited(*node));
        if self.audit.len() < before {
            // The next request gets its full time limit.
            self.audit_since = self.world.at();
        }

        match self.audit.front().cloned() {
            Some((node, action)) => self.invoke(AUDITOR, node, action),
            None if self.phase == Phase::ServeWithout => self.heal_cut_off_nodes(),
            None if self.is_probing => self.enter(Phase::Over, "over"),
            // The auditor's writes must also reach every replica.
            None => {
                self.enter(Phase::Settle, "settle");
                self.world.wake(self.world.at(), Wake::Phase);
            }
        }
    }

    /// Removes the request that has been served, and schedules the next one, which gets its own time limit.
    fn next_audit_request(&mut self) {
        self.audit.pop_front();
        self.audit_since = self.world.at();
        self.world.wake(self.world.at() + 1, Wake::Phase);
    }

    /// Returns the violation of an audit request whose last attempt has failed.
    fn unserved(&self, index: usize, reason: &str, tries_all_nodes: bool) -> Violation {
        let op = &self.history[index];
        let node = op.node;
        let action = &op.action;
        let cluster = &self.scenario.cluster;

        let twice = if self.operator.repeats(action) { " twice in a row" } else { "" };
        let failed = if tries_all_nodes {
            "no node served".into()
        } else {
            format!("n{node} failed to serve")
        };
        let except = match self.phase {
            Phase::ServeWithout => format!(" all but {}", nodes(&self.scenario.cut_off)),
            _ => String::new(),
        };
        let timeout = if self.control.has_own_clients {
            String::new()
        } else {
            format!(", and clients time out after {}", length(S::patience_us(cluster)))
        };

        let (_, max_sync_us) = cluster.sync_us();
        let message = format!(
            "after healing{except}, {failed} {action:?}{twice} within {}: {reason}. The healed network has a one-way latency of up to \
                 {}, an fsync takes up to {}{timeout}",
            length(self.deadline() - self.audit_since),
            length(self.world.network.max_latency_us()),
            length(max_sync_us),
        );
        Violation::new(LIVENESS, message)
    }

    /// Advances the audit after a success, or retries the request until its deadline.
    pub(super) fn on_audit_result(&mut self, index: usize) {
        let op = &self.history[index];
        let tries_all_nodes = self.is_probing || self.operator.may_redirect(&op.action);
        let is_repeat = std::mem::take(&mut self.is_repeating);
        let repeats = self.operator.repeats(&op.action);

        // Each arm either returns, because the attempt was good enough, or gives the reason why it was not.
        let reason = match op.outcome {
            // The repetition of a request that has succeeded needs only a reply.
            _ if is_repeat && self.answered[index] => return self.next_audit_request(),
            // A probe may be a request that the system is right to reject, so any reply will do.
            Outcome::Failed(reason) | Outcome::Unknown(reason)
                if !(self.is_probing && self.answered[index]) =>
            {
                reason
            }
            // Only an operator's own limit also applies to a success.
            _ if self.operator.audit_limit_us().is_some() && self.world.at() > self.deadline() => {
                "answered too late"
            }
            // The request stays at the front, and is sent once more.
            _ if repeats => {
                self.is_repeating = true;
                return self.world.wake(self.world.at() + 1, Wake::Phase);
            }
            _ => return self.next_audit_request(),
        };

        if self.is_audit_optional {
            self.audit.retain(|(node, _)| *node != op.node);
            self.audit_since = self.world.at();
            return self.world.wake(self.world.at() + 1, Wake::Phase);
        }
        if self.world.at() >= self.deadline() {
            return self.fail(self.unserved(index, reason, tries_all_nodes));
        }

        // Retry after a pause. If any node may serve the request, try the next, as a client does to find the leader.
        let next = self.next_node(op.node).filter(|_| tries_all_nodes);
        if let Some((node, action)) = self.audit.front_mut() {
            *node = next.unwrap_or(*node);
            S::again(action);
        }
        self.world.wake(self.world.at() + POLL_INTERVAL_US, Wake::Phase);
    }
}
