//! The engines that search for a planted bug, and what they find.

/// The simulation's budget of plain seeds per bug. Some bugs need a restart or a membership change at exactly the wrong moment.
pub const MAX_SEEDS: u64 = 4_000;

/// A way to search for bugs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Engine {
    /// A sweep of plain and focused seeds of the node simulation.
    Simulation,
    /// The default mix of `cargo sim`, which measures a blind set.
    Mix,
    /// A sweep of the full-server simulation: `cargo sim --world full`.
    Servers,
    /// Model checking of small clusters: `cargo model`.
    Model,
    /// Every interleaving of threads: `cargo loom`.
    Loom,
    /// Trace validation: the model follows each step of simulated runs.
    Trace,
    /// The unit tests that the patch names, for bugs that no client can observe in the other engines.
    Unit,
}

/// A failure that an engine found.
#[derive(Clone)]
pub struct Found {
    /// The violated properties, or the failed test.
    pub failed: String,
    /// The model that found the violation.
    pub model: Option<String>,
    /// The effort needed, in the engine's own unit.
    pub effort: String,
    /// The number of seeds needed, if the engine uses seeds.
    pub seeds: Option<u64>,
    /// Seconds without the build: CPU time for the simulation, otherwise elapsed time.
    pub seconds: f64,
    /// The size of the failing scenario after shrinking.
    pub shrunk: Option<Shrunk>,
    /// The result of replaying the model's counterexample in the simulation.
    pub replay: Replay,
}

/// The size of a shrunk scenario.
#[derive(Clone)]
pub struct Shrunk {
    /// The number of operations.
    pub operations: u64,
    /// The number of faults and membership changes.
    pub faults: u64,
    /// The time spent shrinking, in seconds.
    pub seconds: f64,
}

/// The result of replaying a model's counterexample in the simulation.
#[derive(Clone)]
pub enum Replay {
    /// The engine is not the model checker.
    None,
    /// The property that the replay violated, or "nothing violated".
    As(String),
    /// The counterexample cannot be expressed as a scenario, for this reason.
    Impossible(String),
}

impl Engine {
    /// All engines.
    pub const ALL: [Self; 7] = [
        Self::Simulation,
        Self::Mix,
        Self::Servers,
        Self::Model,
        Self::Loom,
        Self::Trace,
        Self::Unit,
    ];

    /// Returns the name used in patch headers.
    pub fn name(self) -> &'static str {
        match self {
            Self::Simulation => "simulation",
            Self::Mix => "mix",
            Self::Servers => "servers",
            Self::Model => "model",
            Self::Loom => "loom",
            Self::Trace => "trace",
            Self::Unit => "unit",
        }
    }

    /// Returns all names, for error messages.
    pub fn names() -> String {
        Self::ALL.map(Self::name).join(", ")
    }

    /// Looks up an engine by name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|engine| engine.name().eq_ignore_ascii_case(name))
    }
}

impl Found {
    /// Returns a failure of these properties or tests, without figures.
    pub fn new(failed: String) -> Self {
        let model = None;
        let seeds = None;
        let shrunk = None;
        let replay = Replay::None;
        Self { failed, model, effort: String::new(), seeds, seconds: 0.0, shrunk, replay }
    }

    /// Describes what failed, and in which model.
    pub fn describe(&self) -> String {
        match &self.model {
            Some(model) => format!("{} in {model}", self.failed),
            None => self.failed.clone(),
        }
    }

    /// Returns whether the failure is one of those expected. Any other is unrelated to the bug, or not understood. A
    /// bug of a blind set may name none, and then every failure counts.
    pub fn is_among(&self, may_fail: &[String]) -> bool {
        may_fail.is_empty()
            || self
                .properties()
                .any(|checked| may_fail.iter().any(|may| may.eq_ignore_ascii_case(checked)))
    }

    /// Returns the violated properties. One model invariant may cover several.
    pub fn properties(&self) -> impl Iterator<Item = &str> {
        self.failed.split(", ")
    }

    /// Returns whether the model's counterexample, if any, also fails in the simulation. Any property in `may_fail`
    /// counts, because the simulation reports only the first violation. If no scenario could be generated, the patch
    /// must declare that with `no replay`.
    pub fn replays(&self, may_fail: &[String], has_no_replay_header: bool) -> bool {
        match &self.replay {
            _ if may_fail.is_empty() => true,
            Replay::None => true,
            Replay::As(property) => {
                self.properties().any(|checked| checked == property) || may_fail.contains(property)
            }
            Replay::Impossible(_) => has_no_replay_header,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_expected_failures_count_as_found() {
        let failed = "P3, P4".to_string();
        let model = Some("quorum".to_string());
        let effort = String::new();
        let replay = Replay::As("P4".into());
        let seeds = None;
        let seconds = 0.0;
        let shrunk = None;
        let found = Found { failed, model, effort, seeds, seconds, shrunk, replay };
        assert_eq!(found.describe(), "P3, P4 in quorum");
        let may_fail = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
        assert!(found.is_among(&may_fail(&["P0", "p4"])));
        assert!(!found.is_among(&may_fail(&["P0", "P", "quorum", "a_test"])));
        assert!(found.replays(&may_fail(&["P3"]), false));
        let replayed = Found { replay: Replay::As("P1".into()), ..found };
        assert!(replayed.replays(&may_fail(&["P1", "P4"]), false));
        assert!(!replayed.replays(&may_fail(&["P4"]), false));
    }
}
