//! A user's program for release 97f7b88. It is frozen: if it fails, fix the library.

#![allow(deprecated, reason = "it uses the names of its release")]

/// The ABD register as a `Node`, with a `Spec` of its own.
mod abd {
    use std::collections::BTreeMap;

    use harness::{Input, Io, Node, Sim, Spec, random::Random, specs::RegisterRequest};

    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    struct Cell(u64);

    impl Spec for Cell {
        type Request = RegisterRequest;
        type Response = u64;

        fn apply(&mut self, request: &RegisterRequest) -> u64 {
            if let RegisterRequest::Write(value) = request {
                self.0 = *value;
            }
            self.0
        }

        fn generate(random: &mut Random, unique: u64) -> RegisterRequest {
            if random.random_bool(0.5) {
                RegisterRequest::Write(unique)
            } else {
                RegisterRequest::Read
            }
        }
    }

    /// A value with its version: a counter, the id of the write that breaks ties, and the value.
    type Versioned = (u64, u64, u64);

    /// Each message names its request. A request first queries a majority, and then stores a value at a majority.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    enum Message {
        Query(u64),
        Found(u64, Versioned),
        Store(u64, Versioned),
        Stored(u64, Versioned),
    }

    #[derive(Clone, PartialEq, Eq, Hash)]
    struct Abd {
        stored: Versioned,
        /// The requests in flight. `None` once the query is done; with the responses to the current phase, by sender.
        requests: BTreeMap<u64, (Option<RegisterRequest>, BTreeMap<u32, Versioned>)>,
    }

    impl Node for Abd {
        type Message = Message;
        type Record = Versioned;
        type Spec = Cell;

        fn start(_: &mut Io<Self>, recovered: Vec<Versioned>) -> Self {
            Self {
                stored: recovered.into_iter().max().unwrap_or_default(),
                requests: BTreeMap::new(),
            }
        }

        fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
            let (from, id, value, is_query) = match input {
                Input::Request(id, request) => {
                    self.requests.insert(id, (Some(request), BTreeMap::new()));
                    return io.broadcast(Message::Query(id));
                }
                Input::Message(from, Message::Query(id)) => {
                    return io.send_after_sync(from, Message::Found(id, self.stored));
                }
                Input::Message(from, Message::Store(id, value)) => {
                    if value > self.stored {
                        self.stored = value;
                        io.append(value);
                    }
                    return io.send_after_sync(from, Message::Stored(id, value));
                }
                Input::Message(from, Message::Found(id, value)) => (from, id, value, true),
                Input::Message(from, Message::Stored(id, value)) => (from, id, value, false),
                Input::Timer(_) | Input::Synced(_) => return,
            };
            let in_phase = self.requests.get_mut(&id).filter(|phase| phase.0.is_some() == is_query);
            let Some((_, responses)) = in_phase else { return };
            responses.insert(from, value);
            if responses.len() < io.majority() {
                return;
            }
            let (request, responses) = self.requests.remove(&id).expect("the request is in flight");
            let newest = responses.into_values().max().expect("a majority has responded");
            let to_store = match request {
                Some(RegisterRequest::Write(value)) => (newest.0 + 1, id, value),
                Some(RegisterRequest::Read) if io.has_flag("write back") => newest,
                Some(RegisterRequest::Read) | None => return io.reply(id, newest.2),
            };
            self.requests.insert(id, (None, BTreeMap::new()));
            io.broadcast(Message::Store(id, to_store));
        }

        fn status(&self) -> Option<String> {
            Some(format!("holds {} at version {}", self.stored.2, self.stored.0))
        }
    }

    #[test]
    fn simulation_passes_the_correct_register() {
        let sim = Sim::<Abd>::new().nodes(3..=5).seeds(100).flag("write back");
        sim.directory(concat!(env!("CARGO_TARGET_TMPDIR"), "/program-97f7b88")).check();
    }
}

/// Items that the documentation hides.
mod hidden {
    use kv::core::{
        conditional::{Condition, Operation, Register, RegisterBody, Ttl, TtlCondition},
        types::{Limits, Slot, Value},
    };

    fn is_unconditional(operation: &Operation) -> bool {
        use Operation::*;
        match operation {
            Read | Delete | Set(_, _, Condition::Always) => true,
            Set(_, _, Condition::Absent | Condition::Present | Condition::Equals(_)) => false,
            Increment(_) | IncrementFloat(_) | Append(_) | Overwrite(_, _) => false,
            Expire(Ttl::Keep | Ttl::Never | Ttl::At(_) | Ttl::Past, condition) => {
                *condition == TtlCondition { exists: None, is_later: None }
            }
        }
    }

    fn slot(body: RegisterBody) -> Option<Slot> {
        use RegisterBody::*;
        match body {
            Submit(slot, _) | Answer(slot, _, _, _) | Prepare(slot, _) => Some(slot),
            Promise(slot, _, _) | Accept(slot, _) | Accepted(slot, _) => Some(slot),
            Refused(slot, _) | Pull(slot) => Some(slot),
            Pulled { from, registers: _, next: _ } => Some(from),
            InProgress => None,
        }
    }

    #[test]
    fn operation_applies_to_a_value() {
        let (increment, mut value) = (Operation::Increment(7_i64), None);
        assert!(!is_unconditional(&increment));
        assert_eq!(increment.apply(&mut value, &Limits::MAX), Ok(true));
        assert_eq!(value.as_ref().map(Value::as_bytes), Some(&b"7"[..]));
    }

    #[test]
    fn dropped_register_survives_its_journal_entry() {
        let slot = slot(RegisterBody::Pull(kv::ring::slot_of("foo", kv::ring::RING_SIZE))).unwrap();
        let entry: kv::env::Entry = Register::to_entry(slot, None);
        assert!(matches!(Register::from_entry(&entry), Some((Slot(12_182), None))));
    }
}

#[cfg(madsim)]
#[allow(dead_code, reason = "that it compiles is the test")]
mod simulation {
    use model::{conditional, summary::Summary};
    use sim::{
        scenario::{Drill, TunedScenario},
        system::Verdict,
    };

    fn run(seed: u64) -> Verdict {
        let mut scenario: TunedScenario = sim::generate::standard(seed);
        scenario.cluster.tuning.scheduling.batch_us = 100_u64;
        scenario.cluster.drill =
            Some(Drill::ClonedDisk { node: 1_u32, while_running: true, takes_address: false });
        sim::runner::nodes::run(&scenario, false)
    }

    fn property_names() -> [&'static str; 20] {
        sim::properties::catalog::NAMES
    }

    fn conditional_models_hold() -> bool {
        conditional::all()
            .iter()
            .all(|model| Summary::holds(&conditional::explore(model, 1, &|_| {})))
    }
}
