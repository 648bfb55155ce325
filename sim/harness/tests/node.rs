//! `Sim` and `Model` on the register example, and on nodes that misbehave in one way each.

#[allow(dead_code, reason = "the tests do not call the example's main")]
#[path = "../examples/register.rs"]
mod example;

use std::{
    collections::HashSet,
    fs,
    panic::{AssertUnwindSafe, catch_unwind},
    process::ExitCode,
    time::Duration,
};

use example::Abd;
use harness::{
    Failure, Input, Io, Model, Node, Sim, Spec,
    low_level::sweep::is_nondeterministic,
    specs::{
        Register,
        RegisterRequest::{Read, Write},
    },
};
use tempfile::{TempDir, tempdir};

const SILENT: &str = "silent";
const REJECTS_ALL: &str = "rejects all";
const UNKNOWN_REQUEST: &str = "unknown request";
const UNKNOWN_NODE: &str = "unknown node";
const HASH_ORDER: &str = "hash order";
const HASH_ORDER_AND_WRONG: &str = "hash order and wrong";
const REPLIES_BEFORE_SYNC: &str = "replies before sync";
const PANICS_IN_RECOVERY: &str = "panics in recovery";
const TIMER_STORM: &str = "timer storm";

/// A register on n1 alone. The other nodes reject requests.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Single(Register);

impl Node for Single {
    type Message = u64;
    type Record = u64;
    type Spec = Register;

    fn start(io: &mut Io<Self>, recovered: Vec<u64>) -> Self {
        assert!(!io.has_flag(PANICS_IN_RECOVERY) || recovered.is_empty(), "cannot recover");
        let mut register = Register::default();
        for value in recovered {
            register.apply(&Write(value));
        }
        Self(register)
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        if io.has_flag(TIMER_STORM) {
            return io.set_timer(0, Duration::ZERO);
        }

        let Input::Request(id, request) = input else { return };
        let flaws =
            [SILENT, REJECTS_ALL, UNKNOWN_REQUEST, UNKNOWN_NODE, HASH_ORDER, HASH_ORDER_AND_WRONG];
        match flaws.into_iter().find(|flaw| io.has_flag(flaw)).unwrap_or_default() {
            SILENT => return,
            REJECTS_ALL => return io.reject(id),
            UNKNOWN_REQUEST => io.reply(id + 1_000, 0),
            UNKNOWN_NODE => io.send(7, 0),
            HASH_ORDER | HASH_ORDER_AND_WRONG => {
                for n in (0..20).collect::<HashSet<u64>>() {
                    io.send(2, n);
                }
            }
            _ => {}
        }

        if io.id() != 1 {
            return io.reject(id);
        }

        io.sometimes("a read", request == Read);
        io.note(format_args!("serves {request:?}"));
        if let Write(value) = request {
            io.append(value);
        }

        let response = self.0.apply(&request) + u64::from(io.has_flag(HASH_ORDER_AND_WRONG));
        if io.has_flag(REPLIES_BEFORE_SYNC) {
            io.reply(id, response)
        } else {
            io.reply_after_sync(id, response)
        }
    }
}

fn sim<N: Node>(dir: &TempDir) -> Sim<N> {
    Sim::new().directory(dir.path()).shrink_for(Duration::from_secs(600))
}

fn failure<N: Node>(configure: impl FnOnce(Sim<N>) -> Sim<N>) -> Box<Failure> {
    configure(sim(&tempdir().unwrap())).run().expect_err("the simulation fails")
}

#[track_caller]
fn assert_fails(failure: &Failure, property: &str, text: &str) {
    assert_eq!(failure.violation.property, property, "{failure}");
    assert!(failure.violation.what.contains(text), "{failure}");
}

#[test]
fn example_has_fewer_than_130_lines_of_code() {
    let lines = include_str!("../examples/register.rs").lines().map(str::trim);
    let code = lines.filter(|line| !line.is_empty() && !line.starts_with("//"));
    assert!(code.count() < 130);
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn sim_finds_shrinks_and_saves_the_register_bug() {
    let dir = tempdir().unwrap();
    let failure = sim::<Abd>(&dir).seeds(5_000).run().unwrap_err();

    assert_eq!(failure.violation.property, "linearizability", "{failure}");
    let path = failure.scenario.clone().unwrap();
    assert!(fs::read_to_string(&path).unwrap().matches("action:").count() <= 6, "{failure}");
    let report = fs::read_to_string(failure.report.as_ref().unwrap()).unwrap();
    assert!(report.contains("linearizability"));

    let command = failure.replay.clone().unwrap();
    assert!(
        command.ends_with(
            "cargo test -p harness node::sim_finds_shrinks_and_saves_the_register_bug -- --exact"
        ),
        "{command}"
    );

    // A later run replays the regression before any seed, and `check` panics with the command.
    let later = sim::<Abd>(&dir).seeds(1);
    let panic = catch_unwind(AssertUnwindSafe(|| later.check())).unwrap_err();
    assert!(panic.downcast_ref::<String>().unwrap().trim_end().ends_with(&command));

    // An editor's byte order mark and line endings do not matter.
    let text = fs::read_to_string(&path).unwrap().replace('\n', "\r\n");
    fs::write(&path, format!("\u{feff}{text}")).unwrap();
    let fixed = sim::<Abd>(&dir).flag("write back").nodes(3..=5).run().unwrap();
    assert_eq!((fixed.regressions, fixed.swept.seeds), (1, 200));
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn model_finds_the_register_bug_and_sim_replays_it() {
    let dir = tempdir().unwrap();
    let model = Model::<Abd>::new().directory(dir.path());
    let failure = model.request(1, Write(7)).request(1, Read).request(2, Read).run().unwrap_err();

    assert_eq!(failure.violation.property, "linearizability", "{failure}");
    assert!(failure.report.as_ref().unwrap().exists());

    let replayed = sim::<Abd>(&dir).replay(failure.scenario.as_ref().unwrap()).unwrap_err();
    assert_eq!((replayed.violation, replayed.story), (failure.violation, failure.story));
}

#[test]
fn model_passes_only_after_a_complete_exploration() {
    let model =
        || Model::<Abd>::new().flag("write back").nodes(2).request(1, Write(7)).request(2, Read);
    let states = model().run().unwrap().states;
    for faulty in [model().losses(1), model().duplicates(1), model().crashes(1)] {
        assert!(faulty.run().unwrap().states > states);
    }

    assert_fails(&model().max_transitions(50).run().unwrap_err(), "incomplete exploration", "50");
    assert_fails(
        &Model::<Single>::new().flag(REJECTS_ALL).request(1, Read).run().unwrap_err(),
        "liveness",
        "every request",
    );
    assert_fails(&Model::<Single>::new().run().unwrap_err(), "configuration", "requests");
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn both_engines_find_a_reply_before_the_fsync() {
    let dir = tempdir().unwrap();
    let model = Model::<Single>::new().flag(REPLIES_BEFORE_SYNC).directory(dir.path()).crashes(1);
    let found = model.request(1, Write(7)).request(1, Read).run().unwrap_err();

    assert!(found.story.as_ref().is_some_and(|story| story.contains("n1 stops")), "{found}");
    Model::<Single>::new().crashes(1).request(1, Write(7)).request(1, Read).check();

    let found = failure::<Single>(|sim| sim.flag(REPLIES_BEFORE_SYNC).seeds(5_000));
    assert!(found.story.as_ref().is_some_and(|story| story.contains("serves Write")), "{found}");
    assert_eq!(found.violation.property, "linearizability");
    sim::<Single>(&tempdir().unwrap()).flag(REPLIES_BEFORE_SYNC).without_crashes().check();
}

#[test]
fn liveness_fails_for_a_silent_or_rejecting_system() {
    assert_fails(&failure::<Single>(|sim| sim.flag(SILENT)), "liveness", "latency");
    assert_fails(&failure::<Single>(|sim| sim.flag(REJECTS_ALL)), "liveness", "rejected");
    assert_fails(&failure::<Single>(|sim| sim.every_node_serves(true)), "liveness", "n2");
}

#[test]
fn nondeterminism_is_reported_with_the_first_differing_event() {
    let passing = failure::<Single>(|sim| sim.flag(HASH_ORDER));
    assert_fails(&passing, "determinism", "second run:");
    assert_fails(&passing, "determinism", "HashMap");
    assert!(passing.replay.as_ref().unwrap().starts_with("HARNESS_SEED=0 "), "{passing}");

    // The violation that was found is kept.
    let failing = failure::<Single>(|sim| sim.flag(HASH_ORDER_AND_WRONG));
    assert_fails(&failing, "linearizability", "second run:");
    assert!(is_nondeterministic(&failing.violation));
    assert!(failing.scenario.is_none());
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn misuse_gets_a_message_that_names_the_cause() {
    assert_fails(
        &failure::<Single>(|sim| sim.flag(UNKNOWN_REQUEST)),
        "misuse",
        "which no client has sent",
    );
    assert_fails(&failure::<Single>(|sim| sim.flag(UNKNOWN_NODE)), "misuse", "to n7");
    assert_fails(&failure::<Single>(|sim| sim.nodes(0..=0)), "configuration", "cluster size");
    assert_fails(&failure::<Single>(|sim| sim.seeds(0)), "configuration", "no seed");
    assert_fails(
        &failure::<Single>(|sim| sim.flag(PANICS_IN_RECOVERY)),
        "invariant",
        "cannot recover",
    );
    assert_fails(
        &failure::<Single>(|sim| sim.flag(TIMER_STORM).max_steps(1_000)),
        "step limit",
        "1000 steps",
    );
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn invariants_and_sometimes_assertions_can_fail() {
    let is_initial = |nodes: &[&Single]| nodes.iter().all(|node| node.0 == Register::default());
    assert_fails(&failure(|sim| sim.always("never written", is_initial)), "never written", "n1");
    let model =
        Model::new().directory(tempdir().unwrap().path()).always("never written", is_initial);
    assert_fails(&model.request(1, Write(7)).run().unwrap_err(), "never written", "n1");

    let impossible = failure::<Single>(|sim| sim.sometimes("four nodes", |nodes| nodes.len() == 4));
    assert_fails(&impossible, "coverage", "[\"four nodes\"]");
    let summary = sim::<Single>(&tempdir().unwrap()).run().unwrap().to_string();
    assert!(summary.contains("sometimes a read: true"), "{summary}");
}

#[test]
fn liveness_limit_also_applies_to_a_late_success() {
    let limit = Some(Duration::from_micros(1));
    assert_fails(
        &failure::<Abd>(|sim| sim.flag("write back").liveness(limit)),
        "liveness",
        "answered too late",
    );
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn misspelled_flag_fails_the_sweep() {
    assert_fails(&failure::<Single>(|sim| sim.flag("slient")), "configuration", "\"slient\"");
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn command_line_exit_codes_follow_the_verdict() {
    let dir = tempdir().unwrap();
    let file = |name: &str| dir.path().join(name).to_str().unwrap().to_string();
    let main = |flag, arguments: &[&str]| {
        sim::<Abd>(&dir).flag(flag).main_with([&["register"], arguments].concat())
    };
    let [passed, failed, invalid] = [0, 1, 2].map(ExitCode::from);

    for part in ["1", "2"] {
        assert_eq!(
            main(
                "write back",
                &["--seeds", "9", "--shard", &format!("{part}/2"), "--out", &file(part)]
            ),
            passed
        );
    }

    assert_eq!(main("write back", &["merge", &file("1"), &file("2")]), passed);
    assert_eq!(main("write back", &["merge", &file("1")]), invalid);
    assert_eq!(main("other", &["merge", &file("1"), &file("2")]), invalid);
    assert_eq!(main("write back", &["replay", &file("missing.ron")]), invalid);

    assert_eq!(main("other", &["sweep", "--seeds", "5000"]), failed);
    // The shrunk scenario is now a regression.
    assert_eq!(main("other", &["--seeds", "1"]), failed);
}

#[test]
fn undecided_history_fails_the_run() {
    let undecided = failure::<Abd>(|sim| sim.flag("write back").linearizability_budget(Some(1)));
    assert_fails(&undecided, "linearizability undecided", "1 steps");
}
