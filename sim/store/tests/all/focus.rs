//! Focused scenarios.

use std::collections::BTreeSet;

use sim::{
    generate::focus::{self, Focus},
    runner::nodes::run,
    scenario::Scenario,
};
use sim_engine::low_level::tally::{Tally, Topic};
use strum::VariantArray as _;

/// Returns the counters that show that a focus exercised its mechanism.
fn expected_counters(focus: Focus) -> [(Topic, &'static str); 2] {
    use Topic::{Event, Note};
    match focus {
        Focus::RingChanges => [(Note, "SlotsPulled"), (Note, "SlotDropped")],
        Focus::Fence => [(Note, "Fenced"), (Event, "asked a coordinator that is rings behind")],
        Focus::Writes => [(Note, "WriteReissued"), (Event, "linearizable key contended")],
        Focus::Reads => [(Note, "ReadRepaired"), (Event, "a key was listed")],
        Focus::Repair => [(Note, "RecordSynced"), (Note, "HintTaken")],
        Focus::Tombstones => [(Note, "TombstonesCollected"), (Note, "TombstoneLacked")],
        Focus::Horizon => [(Note, "TooLate"), (Note, "RecordSynced")],
        Focus::Restarts => [(Event, "restarted from journal"), (Topic::Operation, "node crashed")],
        Focus::Journals => [(Event, "a sync failed"), (Event, "a journal was cleaned")],
        Focus::Detector => [(Note, "SeemsDown"), (Note, "TakenForDead")],
        Focus::Time => [(Note, "ClockJumped"), (Note, "RefusedAfterPause")],
    }
}

#[test]
fn each_focus_passes_and_exercises_its_mechanism() {
    for focus in Focus::VARIANTS.iter().copied() {
        let mut tally = Tally::default();
        for seed in (0..).filter(|seed| focus::of(*seed) == [focus]).take(40) {
            let verdict = run(&focus::scenario(seed), false);
            assert!(verdict.violation.is_none(), "seed {seed}: {:?}", verdict.violation);
            tally.merge(&verdict.tally);
        }
        for (topic, name) in expected_counters(focus) {
            assert!(tally.count(topic, name) > 0, "{focus:?} never counted {name:?}");
        }
    }
}

#[test]
fn every_pair_of_focuses_is_generated() {
    let chosen: BTreeSet<Vec<Focus>> = (0..5_000).map(focus::of).collect();
    let count = Focus::VARIANTS.len();
    assert_eq!(chosen.len(), count * (count + 1) / 2);
}

#[test]
fn focused_scenario_round_trips_through_text() {
    for scenario in (0..300).map(focus::scenario) {
        assert_eq!(Scenario::parse(&scenario.text()).unwrap(), scenario);
    }
}
