//! The retries of a saved failure of programs whose replay has not failed, and is not the saved run.
//!
//! Its bug may remain, and only need another order of threads, so each retry has one. A fault that has waited in vain for a place in
//! the code also moves, in turn to each such place that the present build has.

use std::{
    mem::discriminant,
    path::Path,
    time::{Duration, Instant},
};

use harness::{
    Failure,
    guest::CONFIGURATION,
    policy::{
        Regression, Retried, Simulation,
        plans::Plan,
        reports::{Progress, drift},
        runs::{Adapter, Runner},
    },
};
use sim_engine::{
    check::violation::Violation,
    input::{
        fault::FaultKind,
        plan::{CodeSite, SiteFault},
    },
    platform::role_site::RoleSite,
    run::Verdict,
    story::omissions,
    util::{sort, text},
};

/// There are as many retries as fit in this number of lines of the event log. Most lines are system calls, so they measure the cost
/// without a clock.
const BUDGET_LINES: usize = 500_000;
const MIN_RETRIES: usize = 8;
const MAX_RETRIES: usize = 64;

/// A fault that has not happened in the replay, with the faults that take its place in turn. There is at least one.
struct MissedFault {
    kind: FaultKind,
    substitutes: Vec<FaultKind>,
}

impl MissedFault {
    fn substitute(&self, retry: usize) -> &FaultKind {
        &self.substitutes[retry % self.substitutes.len()]
    }
}

pub(super) struct Retries<'a> {
    sim: &'a Simulation,
    saved: &'a Plan,
    path: &'a Path,
    missed: Vec<MissedFault>,
    count: usize,
}

fn missed_faults(verdict: &Verdict<Adapter>) -> Vec<FaultKind> {
    omissions::omitted(verdict).into_iter().filter_map(|part| part.fault).collect()
}

/// Returns a fault at each of those `sites` that are like its own, and belong to its nodes.
fn at_other_sites(fault: &SiteFault, sites: &[RoleSite], plan: &Plan) -> Vec<FaultKind> {
    let topology = plan.cluster.layout().topology;
    let is_similar = |other: &&RoleSite| {
        discriminant(&other.site) == discriminant(&fault.site)
            && fault.nodes.iter().any(|node| topology.role_of(*node) == Some(other.role))
    };

    let mut others: Vec<CodeSite> = match fault.site {
        // The number is no place, but seeds the choice of one.
        CodeSite::Instruction(seed) => (0..)
            .take(MIN_RETRIES)
            .map(|step| CodeSite::Instruction(seed.wrapping_add(step)))
            .collect(),
        _ => sites.iter().filter(is_similar).map(|other| other.site).collect(),
    };
    sort::ascending(&mut others);
    others.dedup();

    let moved = |site| FaultKind::AtSite(SiteFault { site, ..fault.clone() });
    others.into_iter().map(moved).collect()
}

impl<'a> Retries<'a> {
    pub(super) fn new(sim: &'a Simulation, regression: &Regression<'a>) -> Self {
        let Regression { path, plan: saved, verdict, .. } = *regression;
        let mut sites: Vec<_> = RoleSite::all(&verdict.tally).map(|(site, _)| site).collect();
        sites.extend(&sim.settings.steering.sites);

        let mut missed = Vec::new();
        for kind in missed_faults(verdict) {
            let mut substitutes = match &kind {
                FaultKind::AtSite(fault) => at_other_sites(fault, &sites, saved),
                FaultKind::ListedStall(node, _) => vec![FaultKind::ThreadStalls(*node)],
                _ => Vec::new(),
            };
            if substitutes.is_empty() {
                substitutes.push(kind.clone());
            }
            missed.push(MissedFault { kind, substitutes });
        }

        let lines = verdict.text.as_deref().unwrap_or_default().lines().count().max(1);
        let places = missed.iter().map(|fault| fault.substitutes.len()).max().unwrap_or(0);
        let count = (BUDGET_LINES / lines).max(places).clamp(MIN_RETRIES, MAX_RETRIES);
        Self { sim, saved, path, missed, count }
    }

    /// Runs them, but starts none after `time_limit`. Saves and reports the first that fails.
    pub(super) fn run(
        &self,
        runner: &Runner,
        time_limit: Option<Duration>,
        progress: &Progress,
    ) -> Result<Retried, Box<Failure>> {
        let Self { count, .. } = *self;
        let name = self.path.display();
        let places = if self.moves_faults() { " and other places of its faults" } else { "" };
        progress.announce(&format!(
            "{name} no longer fails; retrying it with {count} other orders of threads{places}"
        ));

        let began = Instant::now();
        let orders = (0..).filter(|order| *order != self.saved.cluster.thread_order);
        let mut struck = Vec::new();
        for (retry, order) in orders.take(count).enumerate() {
            if time_limit.is_some_and(|limit| began.elapsed() >= limit) {
                // Some places are left untried, so only the seeds can make up for a fault.
                let description =
                    format!("the time has allowed only {retry} of its {count} retries");
                return Ok(Retried { description, struck: Vec::new() });
            }
            progress.update(0, format!("{retry} of {count} retries of {name} done"));

            // Only a run that keeps its text knows what has not happened.
            let plan = self.plan(retry, order);
            let keep_text = !self.missed.is_empty();
            let verdict = runner.cancellable(|| runner.run(plan.clone(), None, keep_text));
            if let Some(violation) = verdict.violation {
                return Err(self.report(runner, plan, violation));
            }

            for kind in self.struck_in(retry, &missed_faults(&verdict)) {
                if !struck.contains(kind) {
                    struck.push(kind.clone());
                }
            }
        }

        let description = format!("its plan passes with {} orders of threads", count + 1);
        Ok(Retried { description, struck })
    }

    fn moves_faults(&self) -> bool {
        self.missed.iter().any(|fault| fault.substitutes != [fault.kind.clone()])
    }

    fn plan(&self, retry: usize, order: u64) -> Plan {
        let mut plan = drift::unrecorded(self.saved);
        plan.cluster.thread_order = order;
        for fault in &mut plan.extension.faults {
            if let Some(missed) = self.missed.iter().find(|missed| missed.kind == fault.kind) {
                fault.kind = missed.substitute(retry).clone();
            }
        }
        plan
    }

    /// Returns the missed faults whose substitutes have happened in a retry, which lacks the faults `absent`.
    fn struck_in(&self, retry: usize, absent: &[FaultKind]) -> Vec<&FaultKind> {
        // A retry that loses a further fault is not the plan.
        let is_substitute =
            |kind: &FaultKind| self.missed.iter().any(|fault| fault.substitute(retry) == kind);
        if !absent.iter().all(is_substitute) {
            return Vec::new();
        }

        let struck = self.missed.iter().filter(|fault| !absent.contains(fault.substitute(retry)));
        struck.map(|fault| &fault.kind).collect()
    }

    fn report(&self, runner: &Runner, plan: Plan, violation: Violation) -> Box<Failure> {
        if violation.property == CONFIGURATION {
            return violation.into();
        }

        // The violation stands, even if a rerun passes.
        let directory = self.sim.output.scratch();
        let replayed = self.sim.save_and_replay(runner, plan, &violation, &directory);
        let mut failure = replayed.err().unwrap_or_else(|| violation.into());
        if let Some(story) = &mut failure.story {
            let place = if self.moves_faults() { ", and a fault at another place" } else { "" };
            let remark = format!(
                "{} passes, but is not fixed: this is its plan with another order of threads{place}.",
                self.path.display()
            );
            story.push_str(&text::wrapped(&remark, text::width(), 2));
        }
        failure
    }
}
