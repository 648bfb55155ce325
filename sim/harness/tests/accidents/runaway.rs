//! Nodes that never stop: each fails with its seed, the node and its last input.

use std::time::Duration;

use harness::{Input, Io, Node, Sim};

use super::{assert_fails, assert_story, model, sim};

#[derive(Clone, PartialEq, Eq, Hash)]
struct Echo;

impl Node for Echo {
    type Message = String;
    type Record = ();
    type Spec = ();

    fn start(io: &mut Io<Self>, _: Vec<()>) -> Self {
        io.send(io.id() % 3 + 1, "ping".into());
        Self
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        let Input::Message(from, text) = input else { return };

        while io.has_flag("endless step") {
            std::thread::park();
        }
        while io.has_flag("endless sends") {
            io.send(from, text.clone());
        }
        while io.has_flag("endless large sends") {
            io.send(from, text.repeat(100_000));
        }

        if io.has_flag("growing message") {
            io.send(from, text.repeat(2));
        } else if io.has_flag("growing loopback") {
            io.send(io.id(), text.repeat(2));
        } else if io.has_flag("doubling traffic") {
            io.send(from, text.clone());
            io.send(from, text);
        }
    }
}

const LAST_INPUT: &str = "The last input of n";

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn endless_step_is_reported_by_both_engines() {
    let timeout = Duration::from_secs(2);
    let result = sim::<Echo>(|sim| sim.flag("endless step").step_timeout(timeout));
    assert!(assert_story(result, "runaway", LAST_INPUT).seed.is_some());
    assert_fails(
        model::<Echo>(|model| model.flag("endless step").step_timeout(timeout)),
        "runaway",
        LAST_INPUT,
    );
}

#[test]
#[ignore = "takes too long for CI; run by `cargo verify --long`"]
fn campaign_endless_output_is_reported() {
    check_endless_output(|sim| sim.shrink_for(Duration::ZERO));
}

#[test]
#[ignore = "repeats a test at a larger size; run by `cargo verify --long`"]
fn endless_output_campaign_also_shrinks_each_failure() {
    check_endless_output(|sim| sim);
}

fn check_endless_output(configure: fn(Sim<Echo>) -> Sim<Echo>) {
    sim(configure).unwrap();

    for (flag, limit) in [
        ("endless sends", "in one step"),
        ("endless large sends", "in one step"),
        ("growing message", "MiB"),
        ("doubling traffic", "pending"),
    ] {
        let failure = assert_story(sim(|sim| configure(sim).flag(flag)), "runaway", limit);
        assert!(failure.seed.is_some());
        assert!(failure.violation.what.contains(LAST_INPUT));
    }

    let result = sim::<Echo>(|sim| sim.flag("growing loopback").shrink_for(Duration::ZERO));
    assert_fails(result, "misuse", "bytes");
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn endless_output_is_reported_by_the_model() {
    model::<Echo>(|model| model).unwrap();
    assert_fails(model::<Echo>(|model| model.flag("growing message")), "runaway", "message");
    assert_story(model::<Echo>(|model| model.flag("endless sends")), "runaway", LAST_INPUT);
}
