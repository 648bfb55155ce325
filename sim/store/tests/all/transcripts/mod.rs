//! The store's protocols, message by message. Each scenario here has a snapshot, to which a design page links.

mod text;

use std::{fs, path::Path};

use sim::{
    runner::nodes::{run, run_recorded},
    scenario::Plan,
};

/// Before this time, a scenario only prepares its cluster.
const START_MS: u64 = 1_000;

/// Asserts that a scenario passes, logs the counter of a mechanism, and has its stored transcript.
fn assert_transcript(name: &str, counter: &str) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/all/transcripts");
    let file = fs::read_to_string(directory.join(format!("{name}.ron"))).unwrap();
    let plan = Plan::parse(&file).unwrap();
    let verdict = run(&plan, true);
    assert_eq!(verdict.violation, None);

    // A renewed snapshot must still show its protocol.
    assert!(verdict.text.unwrap().contains(counter), "{name} does not reach {counter}");

    let introduction =
        Vec::from_iter(file.lines().map_while(|line| line.strip_prefix("// "))).join("\n");
    let transcript = text::transcript(&run_recorded(&plan), START_MS..plan.heal_at_ms);
    insta::with_settings!({ snapshot_path => ".", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!(name, format!("{introduction}\n\n{transcript}"));
    });
}

#[test]
fn hint_completes_a_quorum_write() {
    assert_transcript("hinted_write", "HintTaken");
}

#[test]
fn read_repair_precedes_the_reply() {
    assert_transcript("read_repair", "ReadRepaired");
}

#[test]
fn join_moves_slots_between_two_rings() {
    assert_transcript("join", "SlotDropped");
}

#[test]
fn conditional_write_is_accepted_and_stored_before_its_answer() {
    assert_transcript("conditional_write", "ConditionalBatchSubmitted");
}
