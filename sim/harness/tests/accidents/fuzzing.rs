//! A fuzzer's inputs meet the checks of a simulation, and only the faults that its options allow.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU64, Ordering},
};

use harness::{
    Failure, Input, Io, Node, Random, RequestId, Sim,
    specs::{Counter, CounterRequest},
};
use tempfile::tempdir;

use super::STEP_TIMEOUT;

static OUTSIDE_STATE: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, Debug)]
enum Message {
    Forward(RequestId, CounterRequest),
    Answer(RequestId, u64),
}

/// A counter at n1, which loses its count in a crash, and panics on a duplicate.
struct Fragile(BTreeSet<RequestId>);

impl Node for Fragile {
    type Message = Message;
    type Record = u64;
    type Spec = Counter;

    fn start(io: &mut Io<Self>, _: Vec<u64>) -> Self {
        if io.has_flag("nondeterministic") {
            let outside = OUTSIDE_STATE.fetch_add(1, Ordering::Relaxed);
            io.send(1, Message::Answer(RequestId::MAX, outside));
        }
        Self(BTreeSet::new())
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        match input {
            Input::Request(id, request) => io.send(1, Message::Forward(id, request)),
            Input::Message(from, Message::Forward(id, request)) => {
                assert!(request == CounterRequest::Read || self.0.insert(id), "a duplicate");
                io.send(from, Message::Answer(id, self.0.len() as u64));
            }
            Input::Message(_, Message::Answer(id, count)) if id != RequestId::MAX => {
                io.reply(id, count)
            }
            _ => {}
        }
    }
}

fn fuzz(sim: &Sim<Fragile>) -> Result<(), Box<Failure>> {
    let mut random = Random::new(0, "inputs");
    (0..300).try_for_each(|length| {
        sim.run_input(&Vec::from_iter((0..length).map(|_| random.random_range(0..256_u32) as u8)))
    })
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn fuzzer_injects_only_the_enabled_faults_and_its_failures_replay() {
    let dir = tempdir().unwrap();
    let sim =
        || Sim::<Fragile>::new().requests(30).directory(dir.path()).step_timeout(STEP_TIMEOUT);
    fuzz(&sim().without_crashes().message_duplication(false)).unwrap();

    for (sim, property) in [
        (sim().without_crashes(), "invariant"),
        (sim().message_duplication(false), "linearizability"),
    ] {
        let failure = fuzz(&sim).unwrap_err();
        assert_eq!(failure.violation.property, property, "{failure}");
        let has_location = failure.to_string().contains(&format!("The panic is at {}:", file!()));
        assert_eq!(has_location, property == "invariant", "{failure}");

        assert!(failure.report.unwrap().exists());
        assert!(failure.replay.unwrap().ends_with(" cargo test"));
        let scenario = failure.scenario.unwrap();
        assert!(std::fs::read_to_string(&scenario).unwrap().matches("action:").count() <= 3);
        assert_eq!(sim.replay(scenario).unwrap_err().violation.property, property);
    }
}

#[test]
fn fuzzer_reports_nondeterminism_and_invalid_options_at_the_empty_input() {
    let sim = || Sim::<Fragile>::new().without_crashes().message_duplication(false);
    for (sim, property) in
        [(sim().flag("nondeterministic"), "determinism"), (sim().clients(0), "configuration")]
    {
        assert_eq!(sim.run_input(&[]).unwrap_err().violation.property, property);
    }
}
