//! The model checker's builder, and the conversion of a counterexample into a scenario.

mod fair;
mod space;
mod state;
mod transition;

use std::{
    env, fmt,
    hash::Hash,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use stateright::{Checker as _, HasDiscoveries, Model as _};

use self::{
    space::{ALL_ANSWERED, Counterexample, SAFETY},
    state::{Budget, Space},
};
use crate::{
    check::violation::Violation,
    input::{
        fault::FaultKind,
        network::{Link, Network},
        plan::PlannedFault,
        scenario::{
            Operation,
            sense::{Sense, within},
            version::FileVersion,
        },
    },
    node::{
        checks::{Checks, has_clients, micros},
        failure::{self, Failure, Output, SCENARIO_VARIABLE, invalid},
        interface::{Node, NodeId, Request},
        limits::{Hung, Progress, Watchdog, hang},
        runner,
        workload::{Call, Cluster, Plan, Scenario},
    },
    run::{LIVENESS, RUNAWAY},
};

/// An exhaustive exploration of a small cluster of `N`, with stateright. It needs the cargo feature `model`.
///
/// The checker tries every order of the requests, message deliveries, timers and faults within the budgets. It checks
/// linearizability and the invariants in every state, that no order deadlocks, and that some order answers every request.
/// The node sees no time: its clocks are zero, and any timer may fire at any point.
/// States are compared by a 64-bit hash.
///
/// The state space grows exponentially, so start with three nodes and two requests, and use a release build.
///
/// ```no_run
/// # use harness::{Model, Node, specs::{Register, RegisterRequest::*}};
/// # fn test<N>() where N: Node<Spec = Register, Message = (), Record = ()> + Clone + Eq + std::hash::Hash + Send + Sync {
/// Model::<N>::new().request(1, Write(1)).request(2, Read).crashes(1).check();
/// # }
/// ```
#[must_use = "a model does nothing until `check` or `run` is called"]
#[derive_where::derive_where(Clone)]
pub struct Model<N: Node> {
    space: Space<N>,
    max_transitions: usize,
    output: Output,
}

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
        self.not_checked.iter().flatten().try_for_each(|gap| write!(f, "\n  {gap}"))?;
        if self.may_deadlock {
            write!(f, "\n  deadlock: some orders leave a request unanswered while a timer is set")?;
        }
        let faults: Vec<_> =
            self.never_injected.into_iter().flatten().chain(["clock faults"]).collect();
        write!(f, "\n  faults never injected: {}", faults.join(", "))
    }
}

impl<N: Node> Default for Model<N> {
    fn default() -> Self {
        Self::new()
    }
}

/// The options.
impl<N: Node> Model<N> {
    /// Creates a model with the defaults, and no requests.
    pub fn new() -> Self {
        let space = Space {
            nodes: 3,
            requests: Vec::new(),
            budget: Budget::default(),
            checks: Checks::default(),
            ordered_links: false,
            read_flags: Arc::default(),
            may_deadlock: Arc::default(),
        };
        Self { space, max_transitions: 10_000_000, output: Output::of_current_test() }
    }

    /// Sets the number of nodes, from 1 to 10. Default: 3.
    pub fn nodes(mut self, count: u32) -> Self {
        self.space.nodes = count;
        self
    }

    /// Adds a request to `node`; a system with clients needs from 1 to 16. Requests start in the order of these calls,
    /// each at any time, so they may overlap.
    pub fn request(mut self, node: NodeId, request: Request<N>) -> Self {
        self.space.requests.push((node, request));
        self
    }

    /// Sets how many messages may be lost. Any message can also be delayed indefinitely. Default: 0.
    pub fn losses(mut self, count: u8) -> Self {
        self.space.budget.losses = count;
        self
    }

    /// Sets how many messages may be duplicated. Default: 0.
    pub fn duplicates(mut self, count: u8) -> Self {
        self.space.budget.duplicates = count;
        self
    }

    /// Sets how often a node may crash and restart. With crashes, the end of an fsync is an event of its own; without, it
    /// follows the append at once. Default: 0.
    pub fn crashes(mut self, count: u8) -> Self {
        self.space.budget.crashes = count;
        self
    }

    /// Sets how many timers may fire. Default: 0.
    pub fn timeouts(mut self, count: u8) -> Self {
        self.space.budget.timeouts = count;
        self
    }

    /// Sets whether links behave as under [`Sim::ordered_links`](crate::Sim::ordered_links). A loss is then a disconnect.
    /// Default: `false`.
    pub fn ordered_links(mut self, enabled: bool) -> Self {
        self.space.ordered_links = enabled;
        self
    }

    /// Sets a flag, which nodes read with [`Io::has_flag`](crate::Io::has_flag). The exploration fails if no node reads it.
    /// By default there is none.
    pub fn flag(mut self, name: &'static str) -> Self {
        self.space.checks.flags.push(name);
        self
    }

    /// Adds an invariant, which must hold of the nodes in every state. By default there is none.
    pub fn always(
        mut self,
        name: &'static str,
        holds: impl Fn(&[&N]) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.space.checks.always.push((name, Arc::new(holds)));
        self
    }

    /// Adds a condition that the nodes must reach from every state in which all requests have started. Each such state is
    /// continued by one *fair schedule*, in which no fault occurs, and timers fire on time and beyond their budget.
    pub fn eventually(
        mut self,
        name: &'static str,
        holds: impl Fn(&[&N]) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.space.checks.eventually(name, holds);
        self
    }

    /// Requires that `view`, which returns a node's replicated state, is [`eventually`](Self::eventually) equal on all nodes.
    pub fn converges<V: PartialEq + fmt::Debug>(
        mut self,
        view: impl Fn(&N) -> V + Send + Sync + 'static,
    ) -> Self {
        self.space.checks.converges(view);
        self
    }

    /// Requires that the nodes [`eventually`](Self::eventually) send no message for `period`, at most an hour.
    pub fn goes_quiet(mut self, period: Duration) -> Self {
        self.space.checks.quiet_us = Some(micros(period));
        self
    }

    /// Repeats each [fair schedule](Self::eventually) with every set of up to `nodes` nodes cut off. The rest must reach the
    /// conditions, and serve a read and a write. Default: 0.
    pub fn tolerates(mut self, nodes: u32) -> Self {
        self.space.checks.tolerated = nodes;
        self
    }

    /// Sets the time limit of a [fair schedule](Self::eventually), at most an hour. `None` allows deadlocks, and that no
    /// order answers every request. Default: 30 s.
    pub fn liveness(mut self, limit: Option<Duration>) -> Self {
        self.space.checks.liveness_us = limit.map(micros);
        self
    }

    /// Sets the real time after which a step counts as endless. Its thread runs on until the process exits. Default: 5 s.
    pub fn step_timeout(mut self, limit: Duration) -> Self {
        self.space.checks.step_timeout = limit;
        self
    }

    /// Sets the search steps that the linearizability checker may take for each key. `None` turns the check off. Default:
    /// [`DEFAULT_BUDGET`](crate::linearizability::DEFAULT_BUDGET).
    pub fn linearizability_budget(mut self, steps: Option<u64>) -> Self {
        self.space.checks.linearizability = steps;
        self
    }

    /// Sets the number of transitions after which the exploration stops and fails as incomplete. It bounds time and memory.
    /// Default: 10,000,000.
    pub fn max_transitions(mut self, count: usize) -> Self {
        self.max_transitions = count.max(1);
        self
    }

    /// Sets the directory for a counterexample and its report. Default: `target/harness/TEST/`.
    pub fn directory(mut self, path: impl Into<PathBuf>) -> Self {
        self.output.directory = Some(path.into());
        self
    }

    fn validate(&self) -> Sense {
        let Space { nodes, requests, .. } = &self.space;
        within("nodes", *nodes, 1..=10)?;
        within("the number of requests", requests.len(), usize::from(has_clients::<N>())..=16)?;
        if self.space.ordered_links {
            within("duplicates, on ordered links,", self.space.budget.duplicates, 0..=0)?;
        }
        requests.iter().try_for_each(|(node, _)| within("a request's node", *node, 1..=*nodes))
    }

    /// Builds the plan in which the simulation follows a counterexample.
    fn plan(&self, Counterexample { script, fair, violation }: &Counterexample) -> Plan<N> {
        let Space { nodes, requests, checks, .. } = &self.space;
        let operations = (0..).zip(requests).map(|(client, (node, request))| Operation {
            client,
            after_us: 0,
            node: *node,
            action: Call(request.clone()),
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
        plan.extension.ordered_links = self.space.ordered_links;
        if let Some((steps, down)) = *fair {
            plan.cluster.fair_from = Some(steps);
            plan.cluster.final_writes_above = Some(fair::USED_VALUES);
            plan.cut_off = (1..=*nodes).filter(|node| down.contains(*node)).collect();
            if !plan.cut_off.is_empty() {
                let partition = FaultKind::Partition(plan.cut_off.clone());
                plan.extension.faults.push(PlannedFault::new(
                    steps + 1,
                    plan.heal_at_ms * 1_000,
                    partition,
                ));
            }
        }
        plan
    }
}

/// Running.
impl<N> Model<N>
where
    N: Node + Clone + Eq + Hash + Send + Sync,
    N::Message: Eq + Hash + Send + Sync,
    N::Record: Eq + Hash + Send + Sync,
{
    /// Explores the model as a test. See [`run`](Self::run).
    ///
    /// # Panics
    ///
    /// Panics on a failure, with its story and the command that replays it.
    #[track_caller]
    #[allow(clippy::print_stdout, reason = "the test runner captures only this macro")]
    pub fn check(&self) {
        let replayed = env::var_os(SCENARIO_VARIABLE).map(PathBuf::from).map(|path| {
            runner::replay(failure::read(&path, &self.space.checks)?, &path, &self.output)
        });
        match replayed.unwrap_or_else(|| self.run().map(|exploration| exploration.to_string())) {
            Ok(summary) => println!("{summary}"),
            Err(failure) => panic!("\n{failure}\n"),
        }
    }

    /// Explores every state, breadth first.
    ///
    /// # Errors
    ///
    /// Returns a shortest counterexample, saved as a scenario with an HTML report. Also fails if the exploration is
    /// incomplete, or if no order of events answers every request.
    pub fn run(&self) -> Result<Exploration, Box<Failure>> {
        N::check_build().map_err(invalid)?;
        self.validate().map_err(invalid)?;
        self.space.checks.validate(self.space.nodes, true).map_err(invalid)?;
        let watched = |progress: Arc<Progress>| {
            let mut model = self.clone();
            (model.space.checks.progress, model.space.read_flags) = (progress, Arc::default());
            model.space.may_deadlock = Arc::default();
            Watchdog::guard(self.space.checks.step_timeout, move |watchdog| {
                let exploration = Arc::new(());
                watchdog.watch(&model.space.checks.progress, &exploration);
                model.explore()
            })
        };
        // The second exploration stops before the step that hangs, and so can name its input.
        let explored = watched(Arc::default())
            .or_else(|Hung { at, .. }| watched(Progress::new(true, Some(at))));
        explored.unwrap_or_else(|_| Err(hang().into()))
    }

    fn explore(&self) -> Result<Exploration, Box<Failure>> {
        let (started, Space { checks, budget, read_flags, .. }) = (Instant::now(), &self.space);
        // One thread, so that the counterexample is the same in every run.
        let builder =
            self.space.clone().checker().threads(1).finish_when(HasDiscoveries::AnyFailures);
        let checker = builder.target_state_count(self.max_transitions).spawn_bfs().join();
        if checks.progress.has_hung() {
            let mut violation = hang();
            checks.progress.explain(&mut violation);
            return Err(violation.into());
        }
        if let Some(path) = checker.discovery(SAFETY) {
            return Err(self.report(self.space.script(&path.into_actions())));
        }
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
            may_deadlock: self.space.may_deadlock.get().is_some(),
            not_checked: checks.gaps(),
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
        let (plan, Counterexample { fair, violation, .. }) = (self.plan(&found), found);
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
}
