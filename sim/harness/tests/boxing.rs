//! The engine boxes a node's values. Files, errors and checks must not show that.

use std::{collections::BTreeMap, fs, rc::Rc, time::Duration};

use harness::{Input, Io, Node, Random, Sim, Spec};
use serde::{Deserialize, Serialize};
use tempfile::tempdir;

/// A request with each shape of serde's data model that RON writes in a way of its own.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Request {
    Unit,
    Nested(Option<Option<u8>>, (char, i64)),
    Named {
        text: String,
        map: BTreeMap<(u8, bool), Vec<Wrapper>>,
    },
    Tagged(Tagged, Untagged),
    /// RON cannot write it.
    #[serde(skip)]
    Skipped,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged {
    Add { amount: u8 },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(u8),
    Side(Side),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Side {
    Left,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Wrapper(u64);

/// The number of the request that is `Skipped`. Runs of the default length end before it.
const SKIPPED_REQUEST: u64 = 500;

/// A specification that answers every request with 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Zero;

impl Spec for Zero {
    type Request = Request;
    type Response = u8;

    fn apply(&mut self, _: &Request) -> u8 {
        0
    }

    fn generate(_: &mut Random, unique: u64) -> Request {
        match unique % 4 {
            _ if unique == SKIPPED_REQUEST => Request::Skipped,
            0 => Request::Unit,
            1 => Request::Nested(Some(None), ('\'', -7)),
            2 => Request::Tagged(Tagged::Add { amount: 1 }, Untagged::Side(Side::Left)),
            _ => Request::Named {
                text: "a \"quote\"".into(),
                map: [((1, true), vec![Wrapper(unique)])].into(),
            },
        }
    }
}

/// A node that answers wrongly once it has had three shapes of request. Its message is not `Send`.
struct Collector {
    shapes: [bool; 3],
}

impl Node for Collector {
    type Message = Rc<str>;
    type Record = ();
    type Spec = Zero;

    fn start(_: &mut Io<Self>, _: Vec<()>) -> Self {
        Self { shapes: [false; 3] }
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        let Input::Request(id, request) = input else { return };
        let shape = match request {
            Request::Unit => 0,
            Request::Nested(..) => 1,
            Request::Named { .. } | Request::Tagged(..) | Request::Skipped => 2,
        };
        self.shapes[shape] = true;

        io.broadcast("seen".into());
        io.reply(id, u8::from(self.shapes == [true; 3]));
    }
}

#[test]
fn scenario_file_has_requests_as_ron_writes_them_and_reads_them_back() {
    let dir = tempdir().unwrap();
    let sim = Sim::<Collector>::new().nodes(2..=2).shrink_for(Duration::ZERO).directory(dir.path());
    let failure = sim.run().unwrap_err();
    let path = failure.scenario.clone().unwrap();
    let text = fs::read_to_string(&path).unwrap();

    for action in [
        "action: Unit",
        r#"action: Tagged((kind: "Add", amount: 1), Left)"#,
        r"action: Nested(Some(None), ('\'', -7))",
        r#"action: Named(text: "a \"quote\"", map: {(1, true): [("#,
    ] {
        assert!(text.contains(action), "{action} is not in\n{text}");
    }
    assert_eq!(sim.replay(&path).unwrap_err().story, failure.story);

    // The file's extensions apply to its requests.
    let implicit = text.replace("Nested(Some(None)", "Nested(7");
    fs::write(&path, format!("#![enable(implicit_some)]\n{implicit}")).unwrap();
    assert_eq!(sim.replay(&path).unwrap_err().violation.property, "linearizability");

    // An error inside a request has its position, and serde's words.
    let line = text.lines().position(|line| line.contains("action: Unit")).unwrap() + 1;
    fs::write(&path, text.replace("action: Unit", "action: Unti")).unwrap();
    let error = sim.replay(&path).unwrap_err().violation;
    assert_eq!(error.property, "configuration");
    for part in [&format!("line {line},"), "Unti", "Nested"] {
        assert!(error.what.contains(part), "{part} is not in {error}");
    }
}

#[test]
fn request_that_ron_cannot_write_keeps_the_finding() {
    let dir = tempdir().unwrap();
    let sim = Sim::<Collector>::new().requests(SKIPPED_REQUEST as u32).shrink_for(Duration::ZERO);
    let failure = sim.directory(dir.path()).run().unwrap_err();

    assert_eq!(failure.violation.property, "linearizability", "{failure}");
    assert!(failure.violation.what.contains("RON cannot write Skipped"), "{failure}");
    assert!(failure.seed.is_some(), "{failure}");
}
