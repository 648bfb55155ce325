//! An issuer of IDs behind proxies, of which release 7922b694 has saved a failure.

use std::{
    collections::BTreeMap,
    io::{self, Write as _},
    path::Path,
};

use harness::{
    Input, Io, Node, Random, RequestId, Role, Roles, Sim, buggify, fs,
    workload::{Anomaly, OperationOf, Requests, Workload},
};

/// The flag of a planted bug: an ID is issued before it is durable.
const NO_FSYNC: &str = "no fsync";

struct UniqueIds;

impl Workload for UniqueIds {
    type Request = String;
    type Response = u64;

    fn next_request(&self, _: &mut Random, _: u64) -> String {
        "next".into()
    }

    fn final_requests(&self) -> Vec<String> {
        vec!["next".into()]
    }

    fn check_history(&self, history: &[OperationOf<Self>]) -> Result<(), Anomaly> {
        let mut owners = BTreeMap::new();
        for (index, operation) in history.iter().enumerate() {
            if let Some(id) = operation.outcome.answer()
                && let Some(first) = owners.insert(id, index)
            {
                let anomaly = Anomaly::new("duplicate ID", format!("{id} was issued twice"));
                return Err(anomaly.with_operations([first, index]));
            }
        }
        Ok(())
    }
}

#[derive(Clone, Debug)]
enum Message {
    Next(RequestId),
    Issued(RequestId, u64),
}

/// The name of the file whose length is the last ID.
struct Ledger(&'static str);

struct Issuer;

impl Issuer {
    fn issue(io: &Io<Self>) -> io::Result<u64> {
        let mut file =
            fs::File::options().create(true).append(true).open(io.config::<Ledger>().0)?;
        file.write_all(b".")?;
        if !io.has_flag(NO_FSYNC) {
            file.sync_all()?;
        }
        Ok(file.metadata()?.len())
    }
}

impl Node for Issuer {
    type Message = Message;
    type Record = ();
    type Spec = ();

    fn start(_: &mut Io<Self>, _: Vec<()>) -> Self {
        Self
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        if let Input::Message(from, Message::Next(request)) = input
            && !buggify("dropped request")
        {
            let id = Self::issue(io).unwrap();
            io.send(from, Message::Issued(request, id));
        }
    }
}

struct Proxy {
    in_flight: Vec<RequestId>,
}

impl Node for Proxy {
    type Message = Message;
    type Record = ();
    type Spec = Requests<UniqueIds>;

    fn start(_: &mut Io<Self>, _: Vec<()>) -> Self {
        Self { in_flight: Vec::new() }
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        match input {
            Input::Request(request, _) => {
                self.in_flight.push(request);
                let issuer = *io.nodes_of("issuer").start();
                io.send(issuer, Message::Next(request));
            }
            Input::Message(_, Message::Issued(request, id))
                if self.in_flight.contains(&request) =>
            {
                self.in_flight.retain(|other| *other != request);
                io.reply(request, id);
            }
            _ => {}
        }
    }
}

fn sim(directory: &Path) -> Sim<Roles> {
    Sim::cluster()
        .role(Role::<Issuer>::new("issuer", 1..=1).config(Ledger("ledger")))
        .role(Role::<Proxy>::new("proxy", 2..=3))
        .workload(UniqueIds)
        .cluster_always("one issuer", |nodes| nodes.role::<Issuer>("issuer").len() <= 1)
        .strict_disks(false)
        .directory(directory)
}

#[test]
#[ignore = "prints an expected failure; run by `cargo verify --all`"]
fn scenario_of_revision_1_still_fails() {
    let directory = tempfile::tempdir().unwrap();
    let scenario = super::stored("7922b694/duplicate-id.ron");

    let failure = sim(directory.path()).flag(NO_FSYNC).replay(&scenario).unwrap_err();
    assert_eq!(failure.violation.property, "duplicate ID");
    sim(directory.path()).replay(&scenario).expect("the correct issuer passes");
}
