//! Model exploration and its results.
//!
//! An `always` property must hold in every state, and a `sometimes` (reachability) property in at least one. A
//! *discovery* is stateright's term for a path that violates the former or satisfies the latter. An exploration first
//! visits all states, and then searches again for the shortest paths to its discoveries.
//!
//! With `--json`, `never_seen` lists the required states and kinds of action that were not reached.
//! The JSON of a replay has the `model`, the counts `steps` and `followed`, and the list
//! `violated`.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use stateright::{Checker, Expectation, HasDiscoveries, Model};

use crate::{
    path::ModelPath,
    shortest::{Until, shortest},
    watchdog::Watchdog,
    world::{ClusterModel, Setup},
};

/// Maximum interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// Returns the time until the next report. It starts short, so that the end of a small model is noticed at once.
pub(crate) fn progress_interval(started: Instant) -> Duration {
    PROGRESS_INTERVAL.min(started.elapsed() / 8)
}

/// The result of exploring a model.
pub struct Explored {
    /// The model's parameters.
    pub setup: Setup,
    /// Distinct states.
    pub states: usize,
    /// Maximum depth reached. Approximate, because threads do not visit states in strict depth order.
    pub depth: usize,
    /// Elapsed wall-clock time.
    pub seconds: f64,
    /// Whether every state was visited.
    pub is_complete: bool,
    /// Violated properties, each with its shortest counterexample.
    pub violated: Vec<ModelPath>,
    /// Reachability properties that were satisfied, each with an example path.
    pub seen: Vec<ModelPath>,
    /// Reachability properties that were never satisfied, and enabled actions that never had an effect.
    pub impossible: Vec<&'static str>,
}

impl Explored {
    /// Returns whether exploration completed with the expected state count, no property was violated, and every
    /// reachability property was satisfied.
    pub fn holds(&self) -> bool {
        let has_all_states = self.is_complete && self.states == self.setup.states;
        has_all_states && self.violated.is_empty() && self.impossible.is_empty()
    }
}

/// Exploration options.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Number of threads, at least one.
    pub threads: usize,
    /// Whether to stop at the first violation.
    pub stop_at_first: bool,
    /// Whether to find shortest paths for reachability examples too. This doubles the run time.
    pub shortest_examples: bool,
}

/// The current phase of an exploration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Visiting all states.
    Exploring,
    /// Searching for the shortest paths to the discoveries.
    Shortening,
}

/// The names of the properties of one kind, by whether the checker has found a path for them: a counterexample of an
/// `always` property, or an example of a `sometimes` property.
#[derive(Default)]
struct Discoveries {
    found: Vec<&'static str>,
    not_found: Vec<&'static str>,
}

impl Discoveries {
    fn of(checker: &impl Checker<ClusterModel>, kind: Expectation) -> Self {
        let mut names = Self::default();
        for property in checker.model().properties() {
            if property.expectation != kind {
                continue;
            }

            if checker.discovery(property.name).is_some() {
                names.found.push(property.name);
            } else {
                names.not_found.push(property.name);
            }
        }
        names
    }
}

/// Explores a model exhaustively, or up to the first violation if `options.stop_at_first` is set. Calls `progress` with
/// the number of distinct states and the depth so far.
///
/// Each counterexample is a shortest one and does not depend on the thread count. When stopping early, the result lists
/// the properties that the first violating state violates.
pub fn explore(
    model: ClusterModel,
    options: &Options,
    progress: &dyn Fn(Stage, usize, usize),
) -> Explored {
    let started = Instant::now();
    let setup = model.setup.clone();
    let properties = model.properties();

    // By default the search stops once every property has a discovery. To visit all states, make it wait for a
    // property that does not exist.
    let never = HasDiscoveries::AllOf(BTreeSet::from(["no property is called so"]));
    let finish = if options.stop_at_first { HasDiscoveries::AnyFailures } else { never };
    let checker = model.checker().threads(options.threads).finish_when(finish).spawn_bfs();

    let mut watchdog = Watchdog::new(setup.name, setup.states);
    while !checker.is_done() {
        progress(Stage::Exploring, checker.unique_state_count(), checker.max_depth());
        let interval = progress_interval(started);
        watchdog.wait(interval, checker.state_count(), checker.unique_state_count());
    }
    let checker = checker.join();
    let unreached = checker.model().unreached_actions();

    let violations = Discoveries::of(&checker, Expectation::Always);
    let examples = Discoveries::of(&checker, Expectation::Sometimes);
    let is_cut_short = options.stop_at_first && !violations.found.is_empty();

    // Choose the properties whose paths must be shortest.
    let mut to_shorten = violations.found;
    let mut until = Until::All;
    if is_cut_short {
        // The threads find violations in arbitrary order, so search for the shallowest one of any property.
        to_shorten.extend(violations.not_found);
        until = Until::Any;
    } else if options.shortest_examples {
        to_shorten.extend_from_slice(&examples.found);
    }

    let on_progress = |states, depth| progress(Stage::Shortening, states, depth);
    let mut paths = if to_shorten.is_empty() {
        Vec::new()
    } else {
        shortest(checker.model(), &to_shorten, until, options.threads, &on_progress)
    };

    // Use stateright's paths for examples that need not be shortest.
    for name in &examples.found {
        if !to_shorten.contains(name)
            && let Some(path) = checker.discovery(name)
        {
            let last = path.last_state().clone();
            paths.push(ModelPath { property: name, actions: path.into_actions(), last });
        }
    }

    // Sort in the order of the model's properties.
    paths.sort_by_key(|path| properties.iter().position(|property| property.name == path.property));
    let (seen, violated) =
        paths.into_iter().partition(|path| examples.found.contains(&path.property));

    Explored {
        states: checker.unique_state_count(),
        depth: checker.max_depth(),
        seconds: started.elapsed().as_secs_f64(),
        is_complete: checker.is_done() && !is_cut_short,
        violated,
        seen,
        impossible: [examples.not_found, unreached].concat(),
        setup,
    }
}
