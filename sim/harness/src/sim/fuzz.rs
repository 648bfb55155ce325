//! The simulation as the body of a fuzz target.

use std::collections::BTreeSet;

use sim_engine::{
    explore::{
        fuzz::{self, Generator, MAX_EDITS},
        sweep::is_nondeterministic,
    },
    input::{fault::FaultKind, network::Fate},
    util::{panics::quiet_this_thread, random::Random},
};

use super::simulation::Simulation;
use crate::{
    node::{
        membership::AdminStep,
        scenario::{Call, Cluster, Plan},
    },
    verdict::failure::Failure,
};

impl Simulation {
    /// Decodes any bytes into one run, and checks it.
    pub(super) fn run_input(&self, input: &[u8]) -> Result<(), Box<Failure>> {
        self.validate()?;

        let plan = fuzz::decode(&Plans(self), input);
        let input = input.to_vec();

        let mut sim = self.clone();
        sim.output.is_fuzzer = true;
        sim.guard(move |sim, runner| {
            quiet_this_thread();
            match fuzz::check(&input, |keep_text| runner.run(plan.clone(), None, keep_text)) {
                None => Ok(()),
                Some(violation) if is_nondeterministic(&violation) => Err(violation.into()),
                Some(violation) => {
                    let plan = runner.pinned(&plan);
                    let directory = sim.output.scratch();
                    Err(sim.minimize(runner, &plan, &violation, &directory))
                }
            }
        })
    }
}

/// The plans that a simulation's options allow.
struct Plans<'a>(&'a Simulation);

impl Generator for Plans<'_> {
    type Cluster = Cluster;
    type Action = Call;
    type Change = AdminStep;

    fn plan(&self, seed: u64) -> Plan {
        let round = Random::new(seed, "round").random_range(0..=self.0.aimed_runs.unwrap_or(3));
        let mut plan = self.0.policy().plan(seed, round);
        // Edited requests take their unique values from above those of the plan, and the final writes must exceed both.
        if let Some(highest) = &mut plan.cluster.final_writes_above {
            *highest += MAX_EDITS;
        }
        plan
    }

    fn action(&self, _: &Self::Action, edit: u32, random: &mut Random) -> Self::Action {
        let generate = &self.0.checks.spec().generate;
        Call(generate(&[], random, u64::from(self.0.settings.operations + edit)))
    }

    fn is_within_budget(&self, plan: &Plan) -> bool {
        let settings = &self.0.settings;
        let has_gray_failures = self.0.aimed_runs != Some(0);

        let mut wrong_clocks = BTreeSet::new();
        let mut allows_fault = |kind: &FaultKind| match *kind {
            _ if !settings.allows(kind.fault_name()) => false,
            FaultKind::Rot(_) | FaultKind::FullDisk(_) => false,
            FaultKind::SlowDisk(..) => has_gray_failures,
            FaultKind::Storm { loss, duplicate, .. } => {
                (loss == 0 || settings.message_loss)
                    && (duplicate == 0 || settings.message_duplication)
            }
            FaultKind::ClockJump(node, _) => {
                // At most one node has a clock that jumps.
                wrong_clocks.insert(node);
                wrong_clocks.len() == 1
            }
            _ => true,
        };

        let allows_fate = |fate| match fate {
            Fate::Lost => settings.message_loss,
            Fate::Twice(..) => settings.message_duplication,
            _ => true,
        };
        let allows_planned = |fault| has_gray_failures && settings.allows(fault);

        plan.faults.iter().all(|fault| allows_fault(&fault.kind))
            && plan.planned_faults().iter().all(|fault| allows_planned(fault.kind.fault_name()))
            && plan.extension.fates.iter().all(|sent| allows_fate(sent.fate))
    }
}
