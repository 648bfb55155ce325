//! The validation of a test's checks, before any run.

use std::time::Duration;

use sim_engine::{
    input::scenario::validation::within,
    util::{ambient, text::count},
};

use super::{
    boxed_spec::SpecType,
    checks::{Checks, micros},
    role::{Purpose, RoleOptions},
};

const NO_HOOKS: &str = "the hooks have no effect in this program. They need Linux on x86-64 with the GNU C library, and a test \
    program that does not also link madsim under `--cfg madsim`, whose own hooks take their place";

impl Checks {
    /// Checks the options, for a cluster of `nodes` nodes whose network may or may not partition.
    pub(crate) fn validate(&self, nodes: u32, has_partitions: bool) -> Result<(), String> {
        for (name, duration) in [
            ("liveness, in ms,", self.liveness_limit),
            ("goes_quiet, in ms,", self.quiet_period),
            ("converges_within, in ms,", self.final_reads_limit),
        ] {
            within(name, duration.map_or(0, micros) / 1_000, 0..=3_600_000)
                .map_err(|error| error.to_string())?;
        }

        for role in self.roles.iter() {
            (role.node_type.check_build)()?;
        }
        self.validate_workload()?;
        if self.has_hooks && !ambient::hooks_work() {
            return Err(NO_HOOKS.into());
        }

        if self.quiet_period == Some(Duration::ZERO) {
            return Err("goes_quiet needs a period above zero".into());
        }
        if self.keeps_writes.is_some() && self.goals.is_empty() {
            return Err(
                "keeps_writes needs `converges` or `eventually`, which decide when it is checked"
                    .into(),
            );
        }
        self.validate_tolerance(nodes, has_partitions)
    }

    /// Checks that the nodes that remain under `tolerates` can make progress, and that something requires it.
    fn validate_tolerance(&self, nodes: u32, has_partitions: bool) -> Result<(), String> {
        let cluster = count(nodes, "node");
        let tolerated = self.tolerated;
        if tolerated >= nodes && self.is_plain() {
            return Err(format!("tolerates({tolerated}) leaves no node in a cluster of {cluster}"));
        }

        // Under partitions, a linearizable system can serve on only one side, so the rest must be a majority.
        let needs_majority =
            has_partitions && self.is_audited() && self.checks_linearizability() && self.is_plain();
        if needs_majority && 2 * tolerated >= nodes {
            return Err(format!(
                "tolerates({tolerated}) leaves no majority in a cluster of {cluster}; a linearizable system needs {}",
                2 * tolerated + 1
            ));
        }

        if tolerated > 0 && !self.is_audited() && self.goals.is_empty() {
            return Err(
                "tolerates has nothing to check; it needs clients and `liveness`, or `eventually` or `converges`".into(),
            );
        }
        Ok(())
    }

    fn validate_workload(&self) -> Result<(), String> {
        let SpecType { name, types, initial_state, check_history, .. } = &self.spec;
        if initial_state.is_none() && check_history.is_none() {
            return Err(format!(
                "`{name}` has no behavior; pass the workload to `Sim::workload`, since `Model` has none"
            ));
        }

        let serves = |role: &RoleOptions| {
            role.purpose == Purpose::Client || (role.node_type.spec)().types == *types
        };
        if self.has_clients() && !self.roles.iter().any(serves) {
            return Err(format!(
                "no role serves the requests of `{name}`; set a node's `Spec` to `Requests<{name}>`, or use `own_clients`"
            ));
        }
        Ok(())
    }
}
