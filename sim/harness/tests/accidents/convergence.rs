//! Replicas that do not converge, under both engines.

use std::{collections::BTreeSet, time::Duration};

use harness::{
    Input, Io, Model, Node, NodeId, Sim,
    specs::{Register, RegisterRequest::Write},
};

use super::{assert_story, model, sim};

const INTERVAL: Duration = Duration::from_millis(100);

/// A last-write-wins register, as a timestamp and a value, that gossips to random peers.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Lww((u64, u64));

impl Node for Lww {
    type Message = (u64, u64);
    type Record = (u64, u64);
    type Spec = Register;

    fn start(io: &mut Io<Self>, recovered: Vec<(u64, u64)>) -> Self {
        if !io.has_flag("never gossips") {
            io.set_timer(0, INTERVAL);
        }
        Self(recovered.last().filter(|_| !io.has_flag("forgets")).copied().unwrap_or_default())
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        match input {
            Input::Request(id, request) => {
                if let Write(value) = request {
                    let (latest, _) = self.0;
                    let time = if io.has_flag("counts only its own writes") {
                        io.synced()
                    } else {
                        latest
                    };
                    self.0 = self.0.max((time + 1, value));
                    io.append(self.0);
                }

                let (_, value) = self.0;
                io.reply_after_sync(id, value);
            }
            Input::Message(_, (time, _))
                if io.has_flag("keeps its own on a tie") && time == self.0.0 => {}
            Input::Message(_, other) => self.0 = self.0.max(other),
            Input::Timer(_) => {
                let nodes = io.nodes();
                let peer = io.random().random_range(nodes);
                io.send(peer, self.0);
                io.set_timer(0, INTERVAL);
            }
            Input::Synced(_) => {}
        }
    }
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn crdt_converges_only_if_it_gossips_and_its_merge_commutes() {
    let seeds = |sim: Sim<Lww>| sim.linearizability_budget(None).converges(|node| node.0).seeds(30);
    let states = |model: Model<Lww>| {
        model
            .linearizability_budget(None)
            .converges(|node| node.0)
            .request(1, Write(1))
            .request(2, Write(2))
    };

    sim(|sim| seeds(sim).tolerates(1)).unwrap();
    model(|model| states(model).timeouts(2).tolerates(1)).unwrap();

    for flag in ["never gossips", "keeps its own on a tie"] {
        assert_story(sim(|sim| seeds(sim).flag(flag)), "convergence", "the replicas differ");
        assert_story(model(|model| states(model).flag(flag)), "convergence", "the replicas differ");
    }
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn replicas_must_not_converge_on_a_loss() {
    let durable = |sim: Sim<Lww>| {
        let sim = sim.linearizability_budget(None).converges(|node| node.0).requests(4).seeds(50);
        sim.keeps_writes(|node, acknowledged| {
            node.0.0 > 0 || !acknowledged.iter().any(|it| matches!(it, Write(_)))
        })
    };

    sim(durable).unwrap();
    assert_story(sim(|sim| durable(sim).flag("forgets")), "lost write", "n1");
    assert_story(
        sim(|sim| durable(sim).flag("counts only its own writes")),
        "lost write",
        "still returns",
    );
}

#[test]
fn story_says_converged_only_after_a_comparison() {
    let story = |sim: Sim<Lww>| {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/accidents/format-2.ron");
        sim.linearizability_budget(None).replay(path).unwrap()
    };

    assert!(!story(Sim::new().flag("never gossips")).contains("converged"));
    assert!(story(Sim::<Lww>::new().converges(|node| node.0)).contains("converged"));
}

/// A system without clients: each node greets its peers until they acknowledge. The message is whether it is a greeting.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Discovery(BTreeSet<NodeId>);

impl Node for Discovery {
    type Message = bool;
    type Record = ();
    type Spec = ();

    fn start(io: &mut Io<Self>, _: Vec<()>) -> Self {
        io.set_timer(0, INTERVAL);
        Self(BTreeSet::new())
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        match input {
            Input::Message(from, true) => io.send(from, false),
            Input::Message(from, false) => _ = self.0.insert(from),
            Input::Timer(_) if io.has_flag("never stops") || self.0.len() < io.nodes().count() => {
                io.broadcast(true);
                if !io.has_flag("never retries") {
                    io.set_timer(0, INTERVAL);
                }
            }
            Input::Timer(_) | Input::Synced(_) => {}
            Input::Request(..) => unreachable!("the system has no clients"),
        }
    }
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn system_without_clients_reaches_its_goal_and_goes_quiet() {
    let knows_all = |nodes: &[&Discovery]| nodes.iter().all(|node| node.0.len() == nodes.len());
    let seeds = |sim: Sim<_>| sim.eventually("all known", knows_all).goes_quiet(5 * INTERVAL);
    let states = |model: Model<_>| {
        model.eventually("all known", knows_all).goes_quiet(5 * INTERVAL).timeouts(1).losses(1)
    };

    sim(seeds).unwrap();
    model(states).unwrap();

    for (flag, text) in [("never retries", "\"all known\" is false"), ("never stops", "quiet")] {
        assert_story(sim(|sim| seeds(sim).flag(flag)), "convergence", text);
        assert_story(model(|model| states(model).flag(flag)), "convergence", text);
    }
}
