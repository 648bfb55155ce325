//! A user's program for release 4475b2b. It is frozen: if it fails, fix the library.

#![allow(deprecated, reason = "it uses the names of its release")]

/// Three nodes on a user's `Ports`.
mod store {
    use std::{cell::RefCell, collections::VecDeque, rc::Rc, sync::Arc};

    use kv::{
        core::{
            env::{Entry, Note, Reply, Request},
            message::Message,
            quorum::Level,
            ring::{RING_SIZE, Ring},
            time::{Micros, Timestamp},
            types::{Key, Limits, NodeId, RequestId, Value},
        },
        node::{Alarm, Node, Outbox, Ports, Position, config::NodeConfig, recover::Recovered},
    };

    #[derive(Default)]
    struct World {
        messages: RefCell<VecDeque<(NodeId, NodeId, Message)>>,
        replies: RefCell<Vec<Reply>>,
    }

    /// A node's environment, with frozen clocks and a journal that is always durable.
    struct Plug(NodeId, Rc<World>);

    impl Ports for Plug {
        type Lock<T> = RefCell<T>;
        fn now(&self) -> Timestamp {
            Timestamp::from_micros(1)
        }
        fn uptime(&self) -> Micros {
            Micros(1)
        }
        fn set_timer(&self, _: Alarm, _: Micros) {}
        fn append(&self, _: Entry) -> Position {
            Position(0)
        }
        fn durable(&self) -> Position {
            Position(0)
        }
        fn note(&self, _: Note) {}
        fn send(&self, outbox: &mut Outbox) {
            let Plug(me, world) = self;
            let sent = outbox.messages.drain(..).map(|(to, message)| (*me, to, message));
            world.messages.borrow_mut().extend(sent);
            world.replies.borrow_mut().extend(outbox.replies.drain(..).map(|(_, reply)| reply));
        }
    }

    #[test]
    fn write_through_one_node_is_read_through_another() -> Result<(), Box<dyn std::error::Error>> {
        let world = Rc::new(World::default());
        let ring = Arc::new(Ring::form(&["a:1", "b:1", "c:1"].map(String::from), 3, RING_SIZE)?);
        let config = NodeConfig { max_clock_drift: Micros(0), ..NodeConfig::default() };
        let nodes = [1, 2, 3].map(NodeId).map(|id| {
            let plug = Plug(id, world.clone());
            Node::start(id, &config, ring.clone(), Recovered::default(), plug)
        });

        let ask = |node: &Node<Plug>, request: Request| {
            let mut batch = node.batch();
            node.request(&mut batch, RequestId(1), request);
            node.run_and_flush(&mut batch);
            loop {
                let Some((from, to, message)) = world.messages.borrow_mut().pop_front() else {
                    break;
                };
                let node = nodes.iter().find(|node| node.id() == to).expect("a member");
                node.message(&mut batch, from, message);
                node.run_and_flush(&mut batch);
            }
            world.replies.borrow_mut().pop()
        };

        let (limits, level) = (Limits::default(), Level::Quorum);
        let (key, value) = (Key::new(b"planet", &limits)?, Value::new(b"Jupiter", &limits)?);
        let put = Request::Put { key: key.clone(), value: Some(value.clone()), level };
        assert!(matches!(ask(&nodes[0], put), Some(Reply::Written(_))));

        let found = ask(&nodes[2], Request::Get { key, level, at_least: None });
        let Some(Reply::Found(Some(record))) = found else { panic!("{found:?}") };
        assert_eq!(record.value, Some(value));
        Ok(())
    }
}

/// The ABD register as a `Protocol`, with and without the write-back of reads.
mod abd {
    use std::collections::BTreeMap;

    use harness::prelude::*;

    type Value = (u64, u32);

    #[derive(Clone, Debug, Hash)]
    enum Message {
        Write(u64, Value),
        Written(u64, Value),
        Read(u64),
        Found(u64, Value),
    }

    struct Node<const MENDED: bool> {
        me: u32,
        nodes: u32,
        held: Value,
        asked: BTreeMap<(u64, bool), BTreeMap<u32, Value>>,
        held_back: Vec<(u64, u32, Message)>,
    }

    impl<const MENDED: bool> Node<MENDED> {
        fn ask_all(&mut self, ticket: u64, message: Message, io: &Io<Register<Self>>) {
            let is_write = matches!(message, Message::Write(..));
            self.asked.insert((ticket, is_write), BTreeMap::new());
            (1..=self.nodes).for_each(|node| io.send(node, message.clone()));
        }

        fn count(&mut self, of: (u64, bool), from: u32, value: Value) -> Option<Value> {
            let answers = self.asked.get_mut(&of)?;
            answers.insert(from, value);
            let is_majority = answers.len() > self.nodes as usize / 2;
            is_majority.then(|| self.asked.remove(&of)?.into_values().max()).flatten()
        }
    }

    impl<const MENDED: bool> Protocol for Node<MENDED> {
        type Message = Message;
        type Value = Value;

        fn start(me: u32, nodes: u32, kept: Vec<Value>) -> Self {
            let held = kept.into_iter().max().unwrap_or_default();
            Self { me, nodes, held, asked: BTreeMap::new(), held_back: Vec::new() }
        }

        fn ask(&mut self, ticket: u64, action: Action, io: &Io<Register<Self>>) {
            let put = Message::Write(ticket, (io.now_us(), self.me));
            match action {
                Action::Put => self.ask_all(ticket, put, io),
                Action::Get => self.ask_all(ticket, Message::Read(ticket), io),
            }
        }

        fn message(&mut self, from: u32, message: Message, io: &Io<Register<Self>>) {
            match message {
                Message::Write(ticket, value) => {
                    self.held = self.held.max(value);
                    self.held_back.push((io.append(value), from, Message::Written(ticket, value)));
                }
                Message::Read(ticket) => io.send(from, Message::Found(ticket, self.held)),
                Message::Written(ticket, value) => {
                    let written = self.count((ticket, true), from, value);
                    written.into_iter().for_each(|value| io.answer(ticket, value));
                }
                Message::Found(ticket, value) => match self.count((ticket, false), from, value) {
                    Some(newest) if MENDED => {
                        self.ask_all(ticket, Message::Write(ticket, newest), io);
                    }
                    newest => newest.into_iter().for_each(|newest| io.answer(ticket, newest)),
                },
            }
        }

        fn durable(&mut self, upto: u64, io: &Io<Register<Self>>) {
            let durable = self.held_back.extract_if(.., |(after, _, _)| *after <= upto);
            durable.for_each(|(_, to, message)| io.send(to, message));
        }
    }

    #[test]
    fn search_passes_the_correct_register() {
        let scenario = |seed| register::scenario(seed, 5);
        assert!(search::<Register<Node<true>>>(0..20, scenario, "replay").unwrap());
    }
}

/// Exhaustive matches and struct literals.
#[allow(dead_code, reason = "that it compiles is the test")]
mod types {
    use harness::{
        fault::{Fault, FaultKind},
        world::network::Link,
    };
    use kv::{
        core::{
            env::{Entry, Reply, Request},
            message::{Body, Message},
            quorum::Level,
            record::{Record, Version},
            ring::{Change, Member, MemberState},
            time::Timestamp,
            types::{Epoch, Key, Limits, NodeId, Slot},
        },
        node::Alarm,
    };

    fn gossip(Message { epoch: Epoch(_), body }: Message) -> Vec<u8> {
        match body {
            Body::Gossip(bytes) => bytes,
            Body::KeyRequest(_) | Body::Shard(_) | Body::Topology(_) => Vec::new(),
        }
    }

    fn keys(entry: Entry) -> Vec<Key> {
        match entry {
            Entry::Record(key, _) | Entry::Hint(NodeId(_), key, _) => vec![key],
            Entry::Dropped(Slot(_), keys) | Entry::Collected(Slot(_), _, keys) => keys,
            Entry::HintsOver(NodeId(_), keys) => keys,
            Entry::Opened(_) | Entry::Member(_) | Entry::ClockFloor(_) => Vec::new(),
            Entry::Ring(_) | Entry::Acceptor(Epoch(_), _) => Vec::new(),
        }
    }

    fn target(request: Request) -> (Key, Level) {
        match request {
            Request::Put { key, value: _, level }
            | Request::Get { key, level, at_least: _ }
            | Request::Restore { key, record: _, level } => (key, level),
        }
    }

    fn version(reply: Reply) -> Option<Version> {
        match reply {
            Reply::Written(version) => Some(version),
            Reply::Found(record) => record.map(|record| record.version),
            Reply::Listed(_, _) | Reply::Failed(_) => None,
        }
    }

    fn is_weak(level: Level) -> bool {
        match level {
            Level::One | Level::Session => true,
            Level::Quorum | Level::All | Level::Linearizable => false,
        }
    }

    fn shard(alarm: Alarm) -> Option<u16> {
        match alarm {
            Alarm::Shard(shard, _) => Some(shard),
            Alarm::Topology(_) | Alarm::Detector => None,
        }
    }

    fn subject(change: Change) -> Option<NodeId> {
        match change {
            Change::Leave(node) | Change::Evict(node) | Change::Client(node, _) => Some(node),
            Change::Join(_) | Change::Cancel(Epoch(_)) => None,
        }
    }

    fn victims(kind: FaultKind) -> Vec<u32> {
        use FaultKind::*;
        match kind {
            Crash(nodes) | Partition(nodes) | OneWay(nodes, _) | Flapping(nodes, _) => nodes,
            Rot(node) | FullDisk(node) | Pause(node) | Stall(node) => vec![node],
            SlowDisk(node, _) | Slow(node, _) | ClockJump(node, _) => vec![node],
            CrashPoint { node, steps: _, outputs: _ } => vec![node],
            CrashAll | LongTail | Storm { loss: _, duplicate: _, reorder: _ } => Vec::new(),
        }
    }

    fn literals(address: String, client: String) -> (Member, Record, Limits, Fault, Link) {
        let version = Version { timestamp: Timestamp::from_micros(1), node: NodeId(1_u32) };
        (
            Member { address, client, instance: 1_u64, state: MemberState::Active, tokens: vec![] },
            Record { version, value: None },
            Limits { key: 1_usize, value: Limits::MOST.value },
            Fault { at_ms: 0_u64, for_ms: 1_u64, kind: FaultKind::CrashAll },
            Link { latency_us: (1_u64, 2_u64), loss: 0_u32, duplicate: 0_u32, reorder: 0_u32 },
        )
    }
}

#[cfg(madsim)]
#[allow(dead_code, reason = "that it compiles is the test")]
mod simulation {
    use kv::core::{env::Request, quorum::Level, types::NodeId};
    use model::world::{Ask, ClusterModel};
    use sim::{
        check::property::Property,
        scenario::{Scenario, World},
        store::Verdict,
        swarm::focus::Focus,
    };

    fn run(world: World, seed: u64) -> Verdict {
        let scenario: Scenario = sim::swarm::standard(seed);
        match world {
            World::Node => sim::run::run(&scenario, false),
            World::Full => sim::full::run_caught(&sim::full::fit(scenario), false),
        }
    }

    fn is_liveness(property: Property) -> bool {
        use Property::*;
        match property {
            P1 => true,
            P0 | P3 | P4 | P5 | P6 | P7 | P8 | P9 | P10 | P11 | P13 | P14 | P16 | P18 => false,
        }
    }

    fn is_membership(focus: Focus) -> bool {
        use Focus::*;
        match focus {
            RingChanges | Fence | Detector => true,
            Writes | Reads | Repair | Tombstones | Horizon | Restarts | Journals | Time => false,
        }
    }

    fn models(request: Request) -> (Vec<ClusterModel>, ClusterModel, Ask) {
        let unpruned = model::put_get::model(Level::Quorum).without_forgetting();
        (model::all(), unpruned, Ask { node: NodeId(1), request })
    }
}
