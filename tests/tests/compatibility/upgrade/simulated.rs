//! A cluster of each release's real binary, upgraded node by node in the simulation, under its faults.

use tests::simulation::Simulation;

use crate::release::{RELEASES, V0_1_0};

#[test]
#[ignore = "builds the releases; run by `cargo verify --long`"]
fn each_release_stays_linearizable_during_an_upgrade_under_faults() {
    for release in RELEASES {
        let Some(binary) = release.binary("a simulated upgrade") else { continue };
        let Some(mut simulation) = Simulation::orrery() else { return };

        // Its cluster refuses conditional writes until an operator sends RING UPGRADE.
        if release.commit == V0_1_0.commit {
            simulation = simulation.with("requests.cas", "# requests.cas");
            simulation = simulation.with("requests.create", "# requests.create");
        }
        simulation.upgraded_from(&binary).assert_passes("10");
    }
}
