//! Systems that reject, ignore or strand requests, and what a pass says about them.

use harness::{
    Input, Io, Model, Node, RequestId, Sim, Spec,
    specs::{Kv, KvRequest, KvResponse, Register, RegisterRequest::Read},
};

use super::{assert_fails, assert_story, model, sim};

/// A map on n1 alone.
struct Store {
    map: Kv,
    has_recovered: bool,
    batch: Vec<(RequestId, KvResponse)>,
}

impl Node for Store {
    type Message = ();
    type Record = KvRequest;
    type Spec = Kv;

    fn start(_: &mut Io<Self>, recovered: Vec<KvRequest>) -> Self {
        let mut map = Kv::default();
        for request in &recovered {
            map.apply(request);
        }
        Self { map, has_recovered: !recovered.is_empty(), batch: Vec::new() }
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        let Input::Request(id, request) = input else { return };

        let is_broken = !io.has_flag("after a restart") || self.has_recovered;
        let is_rejected = match request {
            KvRequest::Get(_) => false,
            KvRequest::Put(..) => io.has_flag("rejects Put"),
            KvRequest::Cas(..) => io.has_flag("rejects Cas"),
        };
        if io.id() != 1 || is_rejected && is_broken {
            return io.reject(id);
        }

        let before = self.map.clone();
        let response = self.map.apply(&request);
        if matches!(response, KvResponse::Mismatch(_)) && io.has_flag("rejects a mismatch") {
            return io.reject(id);
        }
        if matches!(response, KvResponse::Mismatch(_)) && io.has_flag("ignores a mismatch") {
            return;
        }

        if io.has_flag("discards writes") {
            self.map = before;
        } else if self.map != before {
            io.sometimes("a write", true);
            io.append(request);
        }

        if io.has_flag("waits for a full batch") && response == KvResponse::Written {
            self.batch.push((id, response));
            if self.batch.len() == 3 {
                for (id, response) in self.batch.drain(..) {
                    io.reply_after_sync(id, response);
                }
            }
            return;
        }

        io.reply_after_sync(id, response);
        let second = if io.has_flag("contradicts") { KvResponse::Written } else { response };
        io.reply_after_sync(id, second);
    }
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn rejected_writes_fail_unless_the_test_names_them() {
    sim::<Store>(|sim| sim.flag("rejects a mismatch")).unwrap();
    let put = |sim: Sim<Store>| sim.flag("rejects Put");
    assert_story(sim(put), "liveness", "Put");
    assert_story(sim(|sim| put(sim).flag("after a restart")), "liveness", "Put");
    assert_fails(sim(|sim| put(sim).liveness(None)), "vacuity", "Put");

    let cas = |sim: Sim<Store>| sim.flag("rejects Cas");
    assert_fails(sim(cas), "vacuity", "Cas");
    assert_fails(sim(|sim| cas(sim).flag("after a restart")), "vacuity", "restarted");

    let summary = sim(|sim| put(cas(sim)).expects_rejection("Put").expects_rejection("Cas"));
    assert!(summary.unwrap().to_string().contains("whether Put succeeds"));
    assert_fails(sim::<Store>(|sim| sim.expects_rejection("Putt")), "configuration", "\"Put\"");
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn write_must_complete_without_the_help_of_later_ones() {
    assert_story(
        sim::<Store>(|sim| sim.flag("waits for a full batch")),
        "liveness",
        "twice in a row",
    );
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn reads_must_observe_a_write() {
    let unchecked = |sim: Sim<Store>| sim.linearizability_budget(None).seeds(30);
    sim(unchecked).unwrap();
    assert_fails(sim(|sim| unchecked(sim).flag("discards writes")), "vacuity", "observes a write");
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn verdict_lists_what_is_not_checked() {
    let gaps =
        |configure: fn(Sim<Store>) -> Sim<Store>| sim(configure).unwrap().not_checked.join("\n");
    let default = gaps(|sim| sim);
    let lax = gaps(|sim| {
        let sim = sim.linearizability_budget(None).liveness(None).flag("contradicts");
        sim.flag("ignores a mismatch").without_crashes().without_fault("Clogged Link")
    });

    for gap in [
        "linearizability",
        "liveness",
        "keeps_writes",
        "Cas gets a reply",
        "crash",
        "clogged link",
        "different reply",
    ] {
        assert!(lax.contains(gap), "{gap}\n{default}\n{lax}");
        assert!(!default.contains(gap), "{gap}\n{default}\n{lax}");
    }
}

#[test]
fn assertion_in_dead_code_fails_if_it_is_declared() {
    let result = sim::<Store>(|sim| sim.seeds(5).reaches("a write").reaches("a snapshot"));
    assert_fails(result, "coverage", "[\"a snapshot\"]");
}

#[test]
fn second_reply_fails_only_if_it_differs() {
    let strict = |sim: Sim<Store>| sim.consistent_replies(true).seeds(10);
    sim(strict).unwrap();
    assert_story(sim(|sim| strict(sim).flag("contradicts")), "conflicting reply", "n1");
}

#[test]
fn invalid_options_name_the_cause() {
    let invalid = |configure: fn(Sim<Store>) -> Sim<Store>, cause| {
        assert_fails(sim(configure), "configuration", cause)
    };
    invalid(|sim| sim.tolerates(u32::MAX), "leaves no node");
    invalid(|sim| sim.nodes(4..=5).tolerates(2), "no majority in a cluster of 4");
    invalid(|sim| sim.tolerates(1).aimed_runs(0), "aimed_runs");
    invalid(|sim| sim.tolerates(1).liveness(None), "nothing to check");
    invalid(|sim| sim.without_fault("clog"), "clogged link");
    invalid(|sim| sim.clock_drift(1_000_000), "100000");
}

/// A node that serves a request once its peer permits. The message is whether it is that permission.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Exclusion {
    waiting: Option<RequestId>,
    has_deferred: bool,
}

impl Node for Exclusion {
    type Message = bool;
    type Record = ();
    type Spec = Register;

    fn start(io: &mut Io<Self>, _: Vec<()>) -> Self {
        if io.has_flag("ticks") {
            io.set_timer(0, std::time::Duration::from_secs(1));
        }
        Self { waiting: None, has_deferred: false }
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        let peer = 3 - io.id();
        let has_priority = io.has_flag("no tie-break") || io.id() == 1;
        match input {
            Input::Request(id, _) => {
                self.waiting = Some(id);
                io.send(peer, false);
            }
            Input::Message(_, false) if self.waiting.is_some() && has_priority => {
                self.has_deferred = true
            }
            Input::Message(_, false) => io.send(peer, true),
            Input::Message(_, true) => {
                if let Some(id) = self.waiting.take() {
                    io.reply(id, 0);
                }
                if std::mem::take(&mut self.has_deferred) {
                    io.send(peer, true);
                }
            }
            Input::Timer(_) | Input::Synced(_) => {}
        }
    }
}

#[test]
fn model_reports_a_deadlock_and_a_misspelled_flag() {
    let pair = |model: Model<Exclusion>| model.nodes(2).request(1, Read).request(2, Read);
    model(|model| pair(model).losses(1).crashes(1)).unwrap();
    assert_story(model(|model| pair(model).flag("no tie-break")), "liveness", "deadlock");

    let ticking = model(|model| pair(model).flag("no tie-break").flag("ticks"));
    assert!(ticking.unwrap().to_string().contains("deadlock"));

    assert_fails(model(|model| pair(model).flag("no tiebreak")), "configuration", "no tiebreak");
}
