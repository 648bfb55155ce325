//! A cluster of the previous release's real binary, upgraded node by node in the simulation, under its faults.

use tests::simulation::Simulation;

use crate::release::previous_binary;

#[test]
#[ignore = "builds a release; run by `cargo verify --long`"]
fn cluster_stays_linearizable_during_an_upgrade_under_faults() {
    let Some(binary) = previous_binary() else { return };
    let Some(simulation) = Simulation::orrery() else { return };
    simulation.upgraded_from(&binary).assert_passes("10");
}
