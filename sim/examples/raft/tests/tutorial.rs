//! The code of `docs/harness/tutorial.md`, and tests of what that page says.

use harness::{
    Input, Io, Model, Node, Sim,
    node::{NodeId, RequestId},
    specs::{Counter, CounterRequest},
};

const PRIMARY: NodeId = 1;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Message {
    Forward(RequestId, CounterRequest),
    Answer(RequestId, u64),
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Server {
    /// The ids of the increments, in order. The count is their number.
    log: Vec<RequestId>,
}

impl Node for Server {
    type Message = Message;
    type Record = RequestId;
    type Spec = Counter;

    fn start(_: &mut Io<Self>, recovered: Vec<RequestId>) -> Self {
        Self { log: recovered }
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        match input {
            Input::Request(id, request) => io.send(PRIMARY, Message::Forward(id, request)),
            Input::Message(from, Message::Forward(id, request)) => {
                if io.has_flag("fixed")
                    && let Some(index) = self.log.iter().position(|&logged| logged == id)
                {
                    return io.send_after_sync(from, Message::Answer(id, index as u64 + 1));
                }
                if request == CounterRequest::Increment {
                    self.log.push(id);
                    io.append(id);
                }
                io.send_after_sync(from, Message::Answer(id, self.log.len() as u64));
            }
            Input::Message(_, Message::Answer(id, count)) => io.reply(id, count),
            Input::Timer(_) | Input::Synced(_) => {}
        }
    }
}

#[test]
fn counter_is_linearizable() {
    Sim::<Server>::new().flag("fixed").nodes(2..=3).check();
}

#[test]
fn counter_is_linearizable_in_every_order() {
    Model::<Server>::new()
        .flag("fixed")
        .nodes(2)
        .request(2, CounterRequest::Increment)
        .request(1, CounterRequest::Read)
        .duplicates(1)
        .crashes(1)
        .check();
}

#[allow(clippy::print_stdout, reason = "the test runner captures the output")]
mod page {
    use source_checks::documents;

    use super::*;

    #[test]
    fn manual_shows_the_failure_and_the_pass_after_its_fix() {
        let page = documents::read("docs/harness/tutorial.md");

        let directory = tempfile::tempdir().unwrap();
        let sim = Sim::<Server>::new().nodes(2..=3).directory(directory.path());
        let failure = sim.run().unwrap_err();
        println!("{failure}");
        assert_eq!(failure.violation.property, "linearizability");
        let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        let verdict = words(&failure.violation.what);
        assert!(words(&page).contains(&verdict), "not on the page: {verdict}");

        let fixed = Sim::<Server>::new().flag("fixed").nodes(2..=3).directory(directory.path());
        let summary = fixed.run().unwrap();
        println!("{summary}");
        assert_eq!(summary.regressions, 1);
        for line in summary.to_string().lines().skip(1) {
            assert!(words(&page).contains(&words(line)), "not on the page: {line}");
        }
        let failure = fixed.nodes(3..=3).tolerates(1).run().unwrap_err();
        assert!(failure.violation.what.contains("all but n1"), "{failure}");
    }

    #[test]
    fn fuzz_target_finds_the_bug_and_its_scenario_is_a_regression() {
        let directory = tempfile::tempdir().unwrap();
        let sim = Sim::<Server>::new().nodes(2..=3).directory(directory.path());
        let failure = (0..=u8::MAX).find_map(|byte| sim.run_input(&[byte]).err()).unwrap();
        assert_eq!(failure.violation.property, "linearizability");
        assert_eq!(sim.run().unwrap_err().scenario, failure.scenario);
    }

    #[test]
    fn model_finds_the_bug_in_the_same_node() {
        let directory = tempfile::tempdir().unwrap();
        let model = Model::<Server>::new().nodes(2).duplicates(1).crashes(1);
        let model = model.request(2, CounterRequest::Increment).request(1, CounterRequest::Read);
        let failure = model.directory(directory.path()).run().unwrap_err();
        println!("{failure}");
        assert_eq!(failure.violation.property, "linearizability");
    }

    #[test]
    fn manual_shows_the_tested_code() {
        let page = documents::read("docs/harness/tutorial.md");

        let sources =
            [include_str!("tutorial.rs"), include_str!("raft.rs"), include_str!("../src/lib.rs")];
        let blocks: Vec<&str> = page.split("```rust\n").skip(1).collect();
        assert!(!blocks.is_empty());
        // The page shows the tests before the fix.
        let sources = sources.map(|source| {
            source.replace("        .flag(\"fixed\")\n", "").replace(".flag(\"fixed\")", "")
        });
        for block in blocks {
            let code = block.split("```").next().unwrap();
            assert!(sources.iter().any(|source| source.contains(code)), "not tested:\n{code}");
        }
    }
}
