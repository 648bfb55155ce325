//! The exploration of a model, and the conversion of a counterexample into a scenario.

use std::{env, fmt, path::PathBuf, sync::Arc, time::Instant};

use sim_engine::{
    check::violation::Violation,
    input::{
        fault::FaultKind,
        network::{Link, Network},
        plan::PlannedFault,
        scenario::{
            Operation,
            validation::{Validation, within},
            version::FileVersion,
        },
    },
    platform::{
        site::{Site, draw_configs},
        topology::Topology,
    },
    run::{LIVENESS, RUNAWAY},
    util::random::Random,
};
use stateright::{Checker as _, HasDiscoveries, Model as _};

use super::{
    boxed_process::Start,
    fair,
    space::{ALL_ANSWERED, Counterexample, FairSuffix, SAFETY},
    state::{Budget, ClientRequest, Space},
};
use crate::{
    node::{
        boxed_node::NodeType,
        checks::Checks,
        scenario::{Call, Cluster, Plan, Scenario},
        watchdog::{Activity, Hung, Progress, Watchdog},
    },
    runner,
    verdict::failure::{self, Failure, Output, SCENARIO_VARIABLE, invalid},
};

/// The result of a complete exploration that found no violation.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Exploration {
    /// The number of distinct states.
    pub states: usize,
    /// The length of the longest path.
    pub depth: usize,
    /// The real time that it took, in seconds.
    pub seconds: f64,
    not_checked: [Option<&'static str>; 5],
    may_deadlock: bool,
    never_injected: [Option<&'static str>; 4],
}

impl fmt::Display for Exploration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "all {} states passed in {:.1} s, to depth {}",
            self.states, self.seconds, self.depth
        )?;

        write!(f, "\nnot checked:")?;
        for gap in self.not_checked.iter().flatten() {
            write!(f, "\n  {gap}")?;
        }
        if self.may_deadlock {
            write!(f, "\n  deadlock: some orders leave a request unanswered while a timer is set")?;
        }
        let faults: Vec<_> =
            self.never_injected.into_iter().flatten().chain(["clock faults"]).collect();
        write!(f, "\n  faults never injected: {}", faults.join(", "))
    }
}

/// The content of a [`Model`](crate::Model).
#[derive(Clone)]
pub(super) struct Checker {
    pub(super) nodes: u32,
    pub(super) requests: Vec<ClientRequest>,
    pub(super) budget: Budget,
    pub(super) checks: Checks,
    pub(super) ordered_links: bool,
    pub(super) max_transitions: usize,
    pub(super) output: Output,
}

impl Checker {
    /// Creates a model with the defaults, and no requests.
    pub(super) fn new(node_type: NodeType) -> Self {
        Self {
            nodes: 3,
            requests: Vec::new(),
            budget: Budget::default(),
            checks: Checks::new(node_type),
            ordered_links: false,
            max_transitions: 10_000_000,
            output: Output::of_current_test(),
        }
    }

    /// Explores the model, or replays the scenario that the environment names. Returns the text of a pass.
    pub(super) fn summary(&self, start: Start) -> Result<String, Box<Failure>> {
        match env::var_os(SCENARIO_VARIABLE).map(PathBuf::from) {
            Some(path) => runner::replay(failure::read(&path, &self.checks)?, &path, &self.output),
            None => Ok(self.run(start)?.to_string()),
        }
    }

    /// Explores every state, breadth first.
    pub(super) fn run(&self, start: Start) -> Result<Exploration, Box<Failure>> {
        self.validate().map_err(invalid)?;
        self.checks.validate(self.nodes, true).map_err(invalid)?;

        let watched = |progress: Arc<Progress>| {
            let mut model = self.clone();
            model.checks.progress = progress;
            Watchdog::guard(self.checks.step_timeout, move |watchdog| {
                let _registration = watchdog.watch(model.checks.progress.clone(), Arc::new(()));
                model.explore(start)
            })
        };

        let mut explored = watched(Arc::default());

        // If a destructor may be what hangs, an exploration without them can still reach a verdict.
        let skips_destructors = explored.as_ref().is_err_and(|hung| hung.suspects_destructors);
        if skips_destructors {
            explored = watched(Progress::new(false, None, true));
        }

        // The last exploration stops before the step that hangs, and so can name its input.
        if let Err(Hung { step, .. }) = &explored
            && step.activity != Activity::Callback
        {
            explored = watched(Progress::new(true, Some(step.clone()), skips_destructors));
        }
        explored.unwrap_or_else(|Hung { step, .. }| Err(step.violation().into()))
    }

    fn explore(&self, start: Start) -> Result<Exploration, Box<Failure>> {
        let started = Instant::now();
        let configs =
            draw_configs(&self.checks.configs, &mut Random::new(0, "config"), &mut Vec::new());
        let space = Space {
            start,
            site: Site::new(Topology::plain(self.nodes), 0, configs),
            nodes: self.nodes,
            requests: self.requests.clone(),
            budget: self.budget,
            checks: self.checks.clone(),
            ordered_links: self.ordered_links,
            read_flags: Arc::default(),
            may_deadlock: Arc::default(),
        };
        let Space { checks, budget, read_flags, .. } = &space;

        // One thread, so that the counterexample is the same in every run.
        let builder = space.clone().checker().threads(1).finish_when(HasDiscoveries::AnyFailures);
        let checker = builder.target_state_count(self.max_transitions).spawn_bfs().join();

        if let Some(step) = checks.progress.reached() {
            let mut violation = step.violation();
            checks.progress.explain(&mut violation);
            return Err(violation.into());
        }
        if let Some(path) = checker.discovery(SAFETY) {
            return Err(self.report(space.script(&path.into_actions())));
        }

        // A search without a violation is a pass only if it was complete, and if the system did something in it.
        let states = checker.unique_state_count();
        if checker.state_count() >= self.max_transitions {
            let message = format!(
                "stopped after {} transitions and {states} states; lower the budgets, or raise `max_transitions`",
                self.max_transitions
            );
            return Err(Failure::new(fair::INCOMPLETE, message));
        }
        checks
            .check_flags(|flag| read_flags.lock().expect("lock is not poisoned").contains(flag))
            .map_err(invalid)?;
        if checks.is_audited() && checker.discovery(ALL_ANSWERED).is_none() {
            let message = format!(
                "none of the {states} states has a successful answer to every request; does the node need `timeouts`?"
            );
            return Err(Failure::new(LIVENESS, message));
        }

        Ok(Exploration {
            states,
            depth: checker.max_depth(),
            seconds: started.elapsed().as_secs_f64(),
            may_deadlock: space.may_deadlock.get().is_some(),
            not_checked: checks.gaps(true),
            never_injected: [
                (budget.losses, "losses"),
                (budget.duplicates, "duplicates"),
                (budget.crashes, "crashes"),
                (budget.timeouts, "timeouts"),
            ]
            .map(|(count, name)| (count == 0).then_some(name)),
        })
    }

    /// Replays a counterexample in the simulation, for its story and report.
    fn report(&self, found: Counterexample) -> Box<Failure> {
        let plan = self.plan(&found);
        let Counterexample { fair, violation, .. } = found;
        let saved = self.output.save(&plan, &violation, &self.output.scratch());
        match saved.and_then(|path| runner::replay(plan, &path, &self.output)) {
            Err(failure) if failure.violation.property == violation.property => failure,
            // The simulation has higher limits.
            _ if [RUNAWAY, fair::INCOMPLETE].contains(&violation.property) => violation.into(),
            _ => {
                let cause = if fair.is_some() {
                    "depend on timing, or need a longer schedule"
                } else {
                    "be nondeterministic"
                };
                let what = format!(
                    "{}\nThe simulation does not reproduce it, so the node may {cause}.",
                    violation.what
                );
                Violation { what, ..violation }.into()
            }
        }
    }

    fn validate(&self) -> Validation {
        let Self { nodes, requests, .. } = self;
        within("nodes", *nodes, 1..=10)?;
        within(
            "the number of requests",
            requests.len(),
            usize::from(self.checks.has_clients())..=16,
        )?;
        if self.ordered_links {
            within("duplicates, on ordered links,", self.budget.duplicates, 0..=0)?;
        }
        for request in requests {
            within("a request's node", request.node, 1..=*nodes)?;
        }
        Ok(())
    }

    /// Builds the plan in which the simulation follows a counterexample.
    fn plan(&self, Counterexample { script, fair, violation }: &Counterexample) -> Plan {
        let Self { nodes, requests, checks, .. } = self;

        // Each request has a client of its own, so that the script alone decides when it starts.
        let operations = (0..).zip(requests).map(|(client, ClientRequest { node, request })| {
            Operation { client, after_us: 0, node: *node, action: Call(request.clone()) }
        });

        let usual = Link { latency_us: (100, 100), loss: 0, duplicate: 0, reorder: 0 };
        let mut plan = Plan::from(Scenario {
            version: FileVersion,
            seed: 0,
            cluster: Cluster {
                counterexample: true,
                requires_answers: fair.is_none() && violation.property == LIVENESS,
                ..Cluster::new(*nodes, (0, 0), fair::CLIENT_TIMEOUT_US, checks)
            },
            network: Network { usual, links: Vec::new(), schedule: None },
            changes: Vec::new(),
            stale: None,
            cut_off: Vec::new(),
            operations: operations.collect(),
            faults: Vec::new(),
            // A script takes a microsecond for each step.
            heal_at_ms: 1 + script.len() as u64 / 1_000,
            script: script.clone(),
            converge_within_ms: 1_000,
        });
        plan.extension.ordered_links = self.ordered_links;

        // A fair schedule runs without the nodes that are down, so a partition cuts them off from its first step on.
        if let Some(FairSuffix { steps_before, down }) = *fair {
            plan.cluster.fair_from = Some(steps_before);
            plan.cluster.final_writes_above = Some(fair::USED_VALUES);
            plan.cut_off = (1..=*nodes).filter(|node| down.contains(*node)).collect();
            if !plan.cut_off.is_empty() {
                let partition = FaultKind::Partition(plan.cut_off.clone());
                plan.extension.faults.push(PlannedFault::new(
                    steps_before + 1,
                    plan.heal_at_ms * 1_000,
                    partition,
                ));
            }
        }
        plan
    }
}
