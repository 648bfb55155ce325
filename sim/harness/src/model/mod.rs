//! The model checker's builder, and the conversion of a counterexample into a scenario.

mod state;

use std::{env, fmt, hash::Hash, path::PathBuf, sync::Arc, time::Instant};

use stateright::{Checker as _, HasDiscoveries, Model as _};

use self::state::{ALL_ANSWERED, Budget, SAFETY, Space};
use crate::{
    check::violation::Violation,
    input::{
        network::{Link, Network},
        scenario::{
            Operation,
            script::ScriptStep,
            sense::{Sense, within},
            version::FileVersion,
        },
    },
    node::{
        checks::Checks,
        failure::{self, CONFIGURATION, Failure, Output, SCENARIO_VARIABLE},
        interface::{Node, NodeId, Request},
        workload::{Call, Cluster, Scenario},
    },
    run::LIVENESS,
};

/// An exhaustive exploration of a small cluster of `N`, with stateright. It needs the cargo feature `model`.
///
/// The checker tries every order of the requests, message deliveries, timers and faults within the budgets. It checks
/// linearizability and the invariants in every state, and that some order answers every request. The node sees no time:
/// its clocks are zero, and any timer may fire at any point. States are compared by a 64-bit hash.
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
}

impl fmt::Display for Exploration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "all {} states passed in {:.1} s, to depth {}",
            self.states, self.seconds, self.depth
        )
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
        };
        Self { space, max_transitions: 10_000_000, output: Output::of_current_test() }
    }

    /// Sets the number of nodes, from 1 to 10. Default: 3.
    pub fn nodes(mut self, count: u32) -> Self {
        self.space.nodes = count;
        self
    }

    /// Adds a request to `node`; a model needs from 1 to 16. Requests start in the order of these calls, each at any time,
    /// so they may overlap.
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

    /// Sets a flag, which nodes read with [`Io::has_flag`](crate::Io::has_flag). By default there is none.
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
        within("the number of requests", requests.len(), 1..=16)?;
        requests.iter().try_for_each(|(node, _)| within("a request's node", *node, 1..=*nodes))
    }

    /// Builds the scenario in which the simulation follows `script`.
    fn scenario(&self, script: Vec<ScriptStep>) -> Scenario<N> {
        let Space { nodes, requests, checks, .. } = &self.space;
        let operations = (0..).zip(requests).map(|(client, (node, request))| Operation {
            client,
            after_us: 0,
            node: *node,
            action: Call(request.clone()),
        });
        let usual = Link { latency_us: (100, 100), loss: 0, duplicate: 0, reorder: 0 };
        Scenario {
            version: FileVersion,
            seed: 0,
            cluster: Cluster {
                nodes: *nodes,
                sync_us: (0, 0),
                client_timeout_us: 100_000,
                counterexample: true,
                checks: checks.clone(),
            },
            network: Network { usual, links: Vec::new(), schedule: None },
            changes: Vec::new(),
            stale: None,
            cut_off: Vec::new(),
            operations: operations.collect(),
            faults: Vec::new(),
            // A script takes a microsecond for each step.
            heal_at_ms: 1 + script.len() as u64 / 1_000,
            script,
            converge_within_ms: 1_000,
        }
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
        let replayed = env::var_os(SCENARIO_VARIABLE)
            .map(PathBuf::from)
            .map(|path| self.output.replay(&failure::read(&path, &self.space.checks)?, &path));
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
        self.validate().map_err(|error| Failure::new(CONFIGURATION, error.to_string()))?;
        let started = Instant::now();
        // One thread, so that the counterexample is the same in every run.
        let builder =
            self.space.clone().checker().threads(1).finish_when(HasDiscoveries::AnyFailures);
        let checker = builder.target_state_count(self.max_transitions).spawn_bfs().join();
        if let Some(path) = checker.discovery(SAFETY) {
            let (script, violation) = self.space.script(&path.into_actions());
            return Err(self.report(script, violation));
        }
        let states = checker.unique_state_count();
        if checker.state_count() >= self.max_transitions {
            let message = format!(
                "stopped after {} transitions and {states} states; lower the budgets, or raise `max_transitions`",
                self.max_transitions
            );
            return Err(Failure::new("incomplete exploration", message));
        }
        if checker.discovery(ALL_ANSWERED).is_none() {
            let message = format!(
                "none of the {states} states has a successful answer to every request; does the node need `timeouts`?"
            );
            return Err(Failure::new(LIVENESS, message));
        }
        Ok(Exploration {
            states,
            depth: checker.max_depth(),
            seconds: started.elapsed().as_secs_f64(),
        })
    }

    /// Replays a counterexample in the simulation, for its story and report.
    fn report(&self, script: Vec<ScriptStep>, violation: Violation) -> Box<Failure> {
        let scenario = self.scenario(script);
        let saved = self.output.save(&scenario, &violation, &self.output.scratch());
        match saved.and_then(|path| self.output.replay(&scenario, &path)) {
            Err(failure) if failure.violation.property == violation.property => failure,
            _ => {
                let what = format!(
                    "{}\nThe simulation does not reproduce it, so the node may be nondeterministic.",
                    violation.what
                );
                Violation { what, ..violation }.into()
            }
        }
    }
}
