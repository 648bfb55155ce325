//! A user's program for release c9aa626. It is frozen: if it fails, fix the library.

#![allow(deprecated, reason = "it uses the names of its release")]

/// A counter on node 1, which the other nodes forward to. It runs in `Sim`, in `Model` and under a fuzzer's input.
mod counter {
    use std::time::Duration;

    use harness::{
        Failure, Input, Io, Node, NodeId, RequestId, Sim,
        specs::{Counter, CounterRequest},
    };

    const PRIMARY: NodeId = 1;
    /// The flag of a planted bug: the primary applies a duplicated message again.
    const NO_DEDUPLICATION: &str = "no deduplication";

    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    enum Message {
        Forward(RequestId, CounterRequest),
        Count(RequestId, u64),
    }

    #[derive(Clone, PartialEq, Eq, Hash)]
    struct Server {
        /// The increments that the primary has applied, in order.
        increments: Vec<RequestId>,
        /// The requests that this node has forwarded, and not yet answered.
        in_flight: Vec<RequestId>,
    }

    impl Server {
        fn apply(&mut self, id: RequestId, request: &CounterRequest, io: &mut Io<Self>) -> u64 {
            let earlier = self.increments.iter().position(|applied| *applied == id);
            if let Some(index) = earlier.filter(|_| !io.has_flag(NO_DEDUPLICATION)) {
                return index as u64 + 1;
            }

            if *request == CounterRequest::Increment {
                self.increments.push(id);
                io.append(id);
                io.hint("incremented");
            }
            self.increments.len() as u64
        }
    }

    impl Node for Server {
        type Message = Message;
        type Record = RequestId;
        type Spec = Counter;

        const LOGS_RECORDS: bool = true;

        fn start(_: &mut Io<Self>, recovered: Vec<RequestId>) -> Self {
            Self { increments: recovered, in_flight: Vec::new() }
        }

        fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
            match input {
                Input::Request(id, request) => {
                    self.in_flight.push(id);
                    io.send(PRIMARY, Message::Forward(id, request));
                }
                Input::Message(from, Message::Forward(id, request)) => {
                    let count = self.apply(id, &request, io);
                    io.send_after_sync(from, Message::Count(id, count));
                }
                Input::Message(_, Message::Count(id, count)) => {
                    if self.in_flight.contains(&id) {
                        self.in_flight.retain(|other| *other != id);
                        io.reply(id, count);
                    }
                }
                Input::Timer(_) | Input::Synced(_) => {}
            }
        }

        fn disconnected(&mut self, peer: NodeId, io: &mut Io<Self>) {
            io.note(format_args!("lost the link to n{peer}"));
        }

        fn describe(message: &Message) -> Option<String> {
            Some(format!("{message:?}"))
        }
    }

    fn only_the_primary_counts(nodes: &[&Server]) -> bool {
        nodes.iter().filter(|node| !node.increments.is_empty()).count() <= 1
    }

    fn sim(directory: &str) -> Sim<Server> {
        Sim::new()
            .nodes(2..=3)
            .seeds(20)
            .aimed_runs(2)
            .liveness(None)
            .max_latency(Duration::from_millis(20))
            .always("only the primary counts", only_the_primary_counts)
            .directory(directory)
    }

    fn property(failure: &Failure) -> &str {
        failure.violation.property
    }

    #[test]
    fn simulation_passes_the_counter() {
        let directory = concat!(env!("CARGO_TARGET_TMPDIR"), "/program-c9aa626/sweep");
        sim(directory).check();
        sim(directory).ordered_links(true).check();
    }

    #[test]
    fn fuzzer_input_runs_the_counter() {
        let sim = sim(concat!(env!("CARGO_TARGET_TMPDIR"), "/program-c9aa626/fuzz"));
        sim.fuzz(&[]);
        sim.run_input(&Vec::from_iter(0..64)).unwrap();
    }

    #[test]
    fn model_finds_the_duplicated_increment() {
        let model = || {
            harness::Model::<Server>::new()
                .nodes(2)
                .request(2, CounterRequest::Increment)
                .duplicates(1)
                .liveness(None)
                .always("only the primary counts", only_the_primary_counts)
                .directory(concat!(env!("CARGO_TARGET_TMPDIR"), "/program-c9aa626/model"))
        };
        let exploration: harness::node::Exploration = model().run().unwrap();
        assert!(exploration.states > 1);

        let failure = model().flag(NO_DEDUPLICATION).run().unwrap_err();
        assert_eq!(property(&failure), "linearizability");
    }
}

/// Plans, and their generation from a fuzzer's bytes.
mod plans {
    use harness::{
        fuzz::{Generated, Generator},
        plan::{Plan, PlannedFault, PlannedKind},
        random::Random,
        register::Action,
        scenario::Plain,
        swarm,
    };

    struct Reads;

    impl Generator for Reads {
        type Cluster = Plain;
        type Action = Action;
        type Change = ();

        fn plan(&self, seed: u64) -> Generated<Self> {
            let stall = PlannedFault::new(0, 1_000, PlannedKind::StalledFsync(1));
            Plan::from(swarm::scenario(seed, 3, 2, &[Action::Get])).with_fault(stall)
        }

        fn action(&self, neighbor: &Action, _: u32, _: &mut Random) -> Action {
            *neighbor
        }

        fn is_within_budget(&self, _: &Generated<Self>) -> bool {
            true
        }
    }

    #[test]
    fn decoded_plan_survives_its_file() {
        let plan = harness::fuzz::decode(&Reads, &vec![0; 8 * harness::fuzz::MAX_EDITS as usize]);
        assert!(plan.is_extended());
        assert!(plan.operations.len() > Reads.plan(0).operations.len());
        assert_eq!(Plan::parse(&plan.text()).unwrap(), plan);
    }
}

/// Zones, weights and raised limits.
mod placement {
    use kv::core::{
        ring::{Placement, PlacementError, ReconfigurationError, Ring, Weight, Zone},
        types::{Limits, NodeId},
    };

    fn placement(zone: &str, weight: u8) -> Result<Placement, PlacementError> {
        Ok(Placement::new(Some(zone.parse::<Zone>()?), Weight::try_from(weight)?))
    }

    fn ring() -> Ring {
        Ring::form(&["a:1", "b:1", "c:1"].map(String::from), 3, 64).unwrap()
    }

    #[test]
    fn rebalance_targets_the_given_placements() {
        assert!(matches!(placement("", 1), Err(PlacementError::EmptyZone)));

        let targets = [(1, "a"), (2, "b"), (3, "c")]
            .map(|(node, zone)| (NodeId(node), placement(zone, 2).unwrap()));
        let next = ring().rebalanced(&targets.into()).unwrap().expect("the placements are new");
        let (target, _) = next.target_of(NodeId(2)).expect("n2 has a target");

        assert_eq!(target.zone.as_ref().map(Zone::as_str), Some("b"));
        assert_eq!(target.weight.get(), 2);
    }

    #[test]
    fn limits_only_rise() {
        let raised = ring().with_raised_limits(Limits::MAX).unwrap().expect("the limits are new");
        assert_eq!(raised.limits(), Limits::MAX);

        let lowered = raised.with_raised_limits(Limits::default());
        assert!(matches!(lowered, Err(ReconfigurationError::Lowered(_))));
    }
}

#[cfg(madsim)]
#[allow(dead_code, reason = "that it compiles is the test")]
mod simulation {
    use sim::{
        coverage::ZoneEvent,
        generate::{Fixed, zones},
        properties::catalog::Guarantee,
        runner::World,
        scenario::Drill,
        system::Verdict,
    };

    fn run(seed: u64, fixed: &Fixed) -> Verdict {
        let mut scenario = zones::scenario(seed, fixed);
        scenario.cluster.drill = Some(Drill::HotKey(1));
        World::Full.run_tuned(&World::Full.fit_tuned(scenario), false)
    }

    fn zone_checks(verdict: &Verdict) -> u64 {
        Guarantee::ZonePlacement.checks(&verdict.tally)
    }

    fn is_rebalance(event: ZoneEvent) -> bool {
        matches!(event, ZoneEvent::Rebalanced | ZoneEvent::RebalanceCancelled)
    }
}
