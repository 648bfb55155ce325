//! Gray failures, ordered links and hints, as a node sees them, and the files that store them.

use std::{collections::BTreeMap, fs, time::Duration};

use harness::{Failure, Input, Io, Model, Node, NodeId, Sim, specs::Register};

use super::{assert_fails, model, sim};

/// Notes when its fsync and its message complete.
struct Stopwatch;

impl Node for Stopwatch {
    type Message = ();
    type Record = ();
    type Spec = Register;

    fn start(io: &mut Io<Self>, _: Vec<()>) -> Self {
        io.set_timer(0, Duration::from_millis(1));
        Self
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        let id = io.id();
        let ms = io.uptime().as_millis();
        match input {
            Input::Timer(_) => {
                io.append(());
                io.send(2, ());
            }
            Input::Synced(_) => io.note(format_args!("fsync of {id} at {ms} ms")),
            Input::Message(from, ()) => io.note(format_args!("message from {from} at {ms} ms")),
            Input::Request(request, _) => io.reply_after_sync(request, 1),
        }
    }
}

const SAMPLE: &str = include_str!("format-2.ron");

fn replay(text: &str) -> Result<String, Box<Failure>> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, text).unwrap();
    Sim::<Stopwatch>::new().linearizability_budget(None).replay(&file)
}

#[test]
fn format_2_sample_delays_what_it_names() {
    for text in [SAMPLE.into(), format!("\u{feff}\n{}", SAMPLE.replace('\n', "\r\n"))] {
        let story = replay(&text).unwrap();
        for event in [
            "fsync of 1 at 700 ms",
            "fsync of 2 at 251 ms",
            "fsync of 3 at 1 ms",
            "message from 1 at 400 ms",
            "message from 3 at 1 ms",
            "ok 1, after 699",
        ] {
            assert!(story.contains(event), "{event}\n{story}");
        }
    }
}

#[test]
fn invalid_plan_names_the_cause() {
    for (good, bad, cause) in [
        ("Fsync(1)", "Fsync(9)", "9"),
        ("Clog", "Clogg", "Clogg"),
        ("version: 2", "version: 3", "version 3"),
    ] {
        assert_fails(replay(&SAMPLE.replace(good, bad)), "configuration", cause);
    }
}

/// Numbers its messages on each connection, and expects no gap.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Stream {
    sent: BTreeMap<NodeId, u64>,
    received: BTreeMap<NodeId, u64>,
}

impl Node for Stream {
    type Message = u64;
    type Record = ();
    type Spec = ();

    fn start(io: &mut Io<Self>, _: Vec<()>) -> Self {
        io.set_timer(0, Duration::from_millis(5));
        Self::default()
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        let next = |counts: &mut BTreeMap<_, u64>, peer| {
            *counts.entry(peer).and_modify(|count| *count += 1).or_default()
        };
        if let Input::Message(from, number) = input {
            return assert_eq!(number, next(&mut self.received, from), "out of sequence");
        }

        for peer in io.nodes() {
            io.send(peer, next(&mut self.sent, peer));
        }
        io.set_timer(0, Duration::from_millis(15));
    }

    fn disconnected(&mut self, peer: NodeId, io: &mut Io<Self>) {
        if !io.has_flag("ignores disconnects") {
            self.sent.remove(&peer);
            self.received.remove(&peer);
        }
    }
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn ordered_links_lose_messages_only_in_a_disconnect_that_both_ends_see() {
    let seeds = |sim: Sim<Stream>| sim.ordered_links(true).aimed_runs(1);
    let states =
        |model: Model<Stream>| model.ordered_links(true).nodes(2).timeouts(3).losses(1).crashes(1);

    sim(seeds).unwrap();
    model(states).unwrap();

    for result in [
        sim(|sim| seeds(sim).ordered_links(false)).map(drop),
        sim(|sim| seeds(sim).flag("ignores disconnects")).map(drop),
        model(|model| states(model).ordered_links(false)).map(drop),
        model(|model| states(model).flag("ignores disconnects")).map(drop),
    ] {
        assert!(assert_fails(result, "invariant", "out of sequence").story.is_some());
    }
}

/// Assumes that a message never arrives before the time at which it was sent.
struct Timestamps(Duration);

impl Node for Timestamps {
    type Message = Duration;
    type Record = ();
    type Spec = ();

    fn start(io: &mut Io<Self>, _: Vec<()>) -> Self {
        let delay = Duration::from_secs(1);
        io.set_timer(0, delay);
        Self(io.uptime() + delay)
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        if let Input::Message(_, sent) = input {
            return assert!(io.has_flag("allows drift") || sent <= io.now(), "from the future");
        }
        assert!(io.uptime() >= self.0, "the timer is early");
        io.broadcast(io.now());
    }
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn clock_drift_separates_clocks_and_timers_follow_them() {
    sim::<Timestamps>(|sim| sim).unwrap();
    sim::<Timestamps>(|sim| sim.clock_drift(10_000).flag("allows drift")).unwrap();
    assert_fails(sim::<Timestamps>(|sim| sim.clock_drift(10_000)), "invariant", "from the future");
}

/// Has one moment, without a message or a record, at which it must not restart.
struct Window;

impl Node for Window {
    type Message = ();
    type Record = ();
    type Spec = ();

    fn start(io: &mut Io<Self>, _: Vec<()>) -> Self {
        // A run starts at a multiple of 100 s. Faults at random times fall on whole milliseconds.
        let us = io.now().as_micros() % 100_000_000;
        assert!(!(1_000_001..1_001_000).contains(&us), "restarted in the window");
        io.set_timer(0, Duration::from_secs(1));
        Self
    }

    fn step(&mut self, _: Input<Self>, io: &mut Io<Self>) {
        if io.has_flag("hints") {
            io.hint("window");
        }
    }
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn hint_attracts_faults_to_a_silent_step() {
    sim::<Window>(|sim| sim).unwrap();
    assert_fails(sim::<Window>(|sim| sim.flag("hints")), "invariant", "in the window");
}
