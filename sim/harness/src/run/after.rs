//! The phases after the load: healing, convergence, and the final audit.

use super::{Phase, Run, clients::AUDITOR};
use crate::{
    check::{property::Judged, violation::Violation},
    operator::Operator as _,
    record::{history::Outcome, tally::Sometimes},
    world::Wake,
};

/// The interval between convergence checks, in microseconds.
const LOOK_EVERY_US: u64 = 250_000;
/// The property that is violated if a converged cluster does not serve requests.
const LIVENESS: &str = "liveness";

/// The time limit for one audit operation, as a multiple of the client timeout.
const TRIES: u64 = 4;

impl<S: Judged> Run<'_, S> {
    /// Ends all faults. The `cut_off` nodes stay partitioned until the others have converged and served without them.
    pub(super) fn heal(&mut self) {
        let cut_off = &self.scenario.cut_off;
        match cut_off.is_empty() {
            true => self.enter(Phase::Converge, "heal"),
            false => self.enter(Phase::ConvergeWithout, "heal all but those who stay cut off"),
        }
        for place in 0..self.active_faults.len() {
            self.fault_ends(place);
        }
        self.world.heal();
        if !cut_off.is_empty() {
            self.world.network.isolate(cut_off, true);
        }
        self.healed_at = self.world.at();
        self.world.wake(self.world.at() + LOOK_EVERY_US, Wake::Phase);
    }

    fn heal_the_rest(&mut self) {
        self.enter(Phase::Converge, "heal");
        self.world.network.isolate(&self.scenario.cut_off, false);
        self.healed_at = self.world.at();
        self.world.wake(self.world.at() + LOOK_EVERY_US, Wake::Phase);
    }

    /// Returns the deadline of the current phase. The audit's writes get the full convergence time to reach every
    /// replica, but each audit operation must succeed quickly, because the cluster is healthy by then.
    fn deadline(&self) -> u64 {
        let whole = self.scenario.converge_within_ms * 1_000;
        match self.phase {
            Phase::Ready | Phase::Load | Phase::ConvergeWithout | Phase::Converge => {
                self.healed_at + whole
            }
            Phase::ServeWithout | Phase::Serve => {
                self.audit_since + (TRIES * S::patience_us(&self.scenario.cluster)).min(whole)
            }
            Phase::Settle | Phase::Over => self.audit_since + whole,
        }
    }

    /// Returns the reason why the current phase cannot end yet, if any.
    fn unsettled(&mut self) -> Option<String> {
        if self.phase == Phase::ConvergeWithout {
            return self.operator.unsettled_without(&self.world, &self.scenario.cut_off);
        }
        let unsettled = self.operator.unsettled(&self.world);
        match self.waiting.len() {
            // An operation that timed out may still get a late reply.
            0 if self.phase == Phase::Settle => {
                unsettled.or_else(|| self.never_answered().map(|violation| violation.what))
            }
            0 => unsettled,
            waiting => Some(format!("{waiting} operations are still pending")),
        }
    }

    pub(super) fn look_for_convergence(&mut self) {
        match self.unsettled() {
            None => {
                self.world.check_everything();
                match self.phase {
                    Phase::Settle => self.enter(Phase::Over, "over"),
                    Phase::ConvergeWithout => {
                        let cut_off = &self.scenario.cut_off;
                        let audit = self.operator.audit_without(&self.history, cut_off);
                        if !audit.is_empty() {
                            self.world.tally.sometimes(Sometimes::DidWithout);
                        }
                        self.begin_serving(Phase::ServeWithout, "serve without them", audit);
                    }
                    Phase::Ready
                    | Phase::Load
                    | Phase::ServeWithout
                    | Phase::Converge
                    | Phase::Serve
                    | Phase::Over => {
                        self.converged_us = Some(self.world.at() - self.healed_at);
                        let audit = self.operator.audit(&self.world, &self.history);
                        self.begin_serving(Phase::Serve, "serve", audit);
                    }
                }
            }
            Some(_) if self.world.at() < self.deadline() => {
                self.world.wake(self.world.at() + LOOK_EVERY_US, Wake::Phase);
            }
            Some(what) => {
                let (within, healed) = (
                    self.scenario.converge_within_ms,
                    match self.phase {
                        Phase::ConvergeWithout => "all reachable nodes were healed",
                        _ => "all faults were healed",
                    },
                );
                let what = format!("{within} ms after {healed}, {what}");
                self.fail(Violation::new(S::CONVERGENCE, what));
            }
        }
    }

    /// Starts the auditor on the operator's list of requests.
    fn begin_serving(&mut self, phase: Phase, name: &'static str, audit: Vec<(u32, S::Action)>) {
        self.enter(phase, name);
        self.world.network.begin_audit();
        self.audit_since = self.world.at();
        self.audit.extend(audit);
        self.go_on_serving();
    }

    pub(super) fn go_on_serving(&mut self) {
        // A change that was still being decided when the cluster appeared converged may yet remove a node.
        let before = self.audit.len();
        self.audit.retain(|(node, _)| self.operator.may_be_audited(*node));
        if self.audit.len() < before {
            // The next request gets its full time limit.
            self.audit_since = self.world.at();
        }
        match self.audit.front().cloned() {
            Some((node, action)) => self.invoke(AUDITOR, node, action),
            None if self.phase == Phase::ServeWithout => self.heal_the_rest(),
            // The auditor's writes must also reach every replica.
            None => {
                self.enter(Phase::Settle, "settle");
                self.world.wake(self.world.at(), Wake::Phase);
            }
        }
    }

    /// Advances the audit after a success, or retries the request until its deadline.
    pub(super) fn audited(&mut self, place: usize) {
        let done = &self.history[place];
        match &done.outcome {
            Outcome::Ok(_) => {
                self.audit.pop_front();
                self.audit_since = self.world.at();
                self.world.wake(self.world.at() + 1, Wake::Phase);
            }
            Outcome::Failed(why) | Outcome::Unknown(why) => {
                if self.world.at() >= self.deadline() {
                    let (node, action) = (done.node, &done.action);
                    let what = format!("after healing, n{node} failed to serve {action:?}: {why}");
                    self.fail(Violation::new(LIVENESS, what));
                    return;
                }
                if let Some((_, action)) = self.audit.front_mut() {
                    S::again(action);
                }
                self.world.wake(self.world.at() + LOOK_EVERY_US, Wake::Phase);
            }
        }
    }
}
