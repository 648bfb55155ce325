//! The runs without faults that precede a sweep: the rehearsal shows that the programs start, and the probe measures them.

use harness::{
    Failure,
    guest::CONFIGURATION,
    policy::{
        Simulation,
        plans::Purpose,
        reports::{drift, invalid},
        runs::{LATENCY_US, RECOVERY_US, Runner, START_UP_US},
    },
};
use sim_engine::{
    platform::role_site::{self, RoleSite},
    record::{
        costs::Costs,
        cpu_time::CpuLedger,
        host_reads::HostReads,
        tally::{Tally, Topic},
        wait_loops::WaitLoops,
    },
    util::panics::quiet_this_thread,
};

use super::generate::ProgramSettings;

/// The multiple of milliseconds to which a measured warm-up is rounded up.
const WARM_UP_STEP_MS: u64 = 100;

/// Starts the programs once without faults, so that a mistake in the options gets a quick error. Then measures their recovery.
pub(super) fn rehearsed(given: &Simulation) -> Result<Simulation, Box<Failure>> {
    let mut sim = given.clone();
    sim.checks.cpu_time = CpuLedger::default();
    sim.checks.wait_loops = WaitLoops::default();
    if sim.checks.has_role_for(Purpose::Script) {
        return Ok(sim);
    }

    sim.given_settings = Some(sim.settings.clone());
    let reads = HostReads::default();
    let shared = reads.clone();
    let ready_ms =
        sim.guard(move |sim, runner| runner.cancellable(|| rehearse(sim, runner, &shared)))?;
    if !sim.has_warm_up {
        // Other seeds take somewhat longer.
        sim.settings.warm_up_ms = (ready_ms + ready_ms / 4).next_multiple_of(WARM_UP_STEP_MS);
    }

    let shared = reads.clone();
    let tally = sim.guard(move |sim, runner| runner.cancellable(|| probe(sim, runner, &shared)))?;
    sim.project_hash = Some(drift::hash_of_project(&reads));

    let steering = &mut sim.settings.steering;
    steering.recovery_ms = tally.count(Topic::Event, RECOVERY_US) / 1_000;
    steering.costs = Costs::of(&tally);
    steering.wakes = role_site::wakes(&tally);
    steering.latency_us = tally.count(Topic::Event, LATENCY_US);
    steering.capacity = sim.checks.time_limit_us().checked_div(steering.latency_us);
    steering.sites = RoleSite::all(&tally).map(|(site, _)| site).collect();
    Ok(sim)
}

/// Measures the costs, the sites and the recovery from faults. A violation only ends that early, because a test may have turned those faults off.
fn probe(sim: &Simulation, runner: &Runner, reads: &HostReads) -> Result<Tally, Box<Failure>> {
    quiet_this_thread();

    // The test's own clients have no timeout, and might wait for a paused node forever.
    if !sim.checks.has_clients() || sim.checks.has_role_for(Purpose::Client) {
        return Ok(Tally::default());
    }

    sim.begin_stage("probe of recovery");
    let mut plan = ProgramSettings::of(sim).probe(&sim.checks);
    plan.cluster.host_reads = Some(reads.clone());
    Ok(runner.run(plan, None, false).tally)
}

/// Returns the time by which all nodes are ready and one has served a request, in milliseconds.
pub(super) fn rehearse(
    sim: &Simulation,
    runner: &Runner,
    reads: &HostReads,
) -> Result<u64, Box<Failure>> {
    quiet_this_thread();
    sim.begin_stage("rehearsal");
    let mut plan = ProgramSettings::of(sim).rehearsal(&sim.checks);
    plan.cluster.checks.known_failures.clear();
    plan.cluster.host_reads = Some(reads.clone());
    let verdict = runner.run(plan, None, true);

    if let Some(violation) = &verdict.violation {
        if violation.property == CONFIGURATION {
            return Err(invalid(&violation.what));
        }
        let notes = sim_engine::story::last_notes(
            &verdict,
            &ProgramSettings::of(sim).rehearsal(&sim.checks).cluster,
        );
        return Err(invalid(format!("the cluster fails without any fault: {violation}{notes}")));
    }

    let served_us = verdict
        .history
        .iter()
        .find(|op| op.outcome.answer().is_some())
        .and_then(|op| op.returned_us);
    Ok(served_us.unwrap_or(verdict.tally.count(Topic::Event, START_UP_US)) / 1_000)
}
