//! A dispenser of tickets, of which release e91573da has saved a failure.

use std::{
    io::{self, Write as _},
    path::Path,
    time::Duration,
};

use harness::{
    Input, Io, Node, Role, Roles, Sim, fs,
    workload::{Requests, UniqueIds},
};

/// The flag of a planted bug: a ticket is issued before it is durable.
const NO_FSYNC: &str = "no fsync";

/// Numbers its tickets by the length of a file.
struct Dispenser;

impl Dispenser {
    fn issue(io: &Io<Self>) -> io::Result<u64> {
        let mut file = fs::File::options().create(true).append(true).open("tickets")?;
        file.write_all(b".")?;
        if !io.has_flag(NO_FSYNC) {
            file.sync_all()?;
        }
        Ok(file.metadata()?.len())
    }
}

impl Node for Dispenser {
    type Message = ();
    type Record = ();
    type Spec = Requests<UniqueIds>;

    fn start(_: &mut Io<Self>, _: Vec<()>) -> Self {
        Self
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        if let Input::Request(request, _) = input {
            let ticket = Self::issue(io).unwrap();
            io.reply(request, ticket.to_string());
        }
    }
}

fn sim(directory: &Path) -> Sim<Roles> {
    Sim::cluster()
        .role(Role::<Dispenser>::new("dispenser", 1..=1))
        .workload(UniqueIds::default())
        .converges_within(Duration::from_secs(20))
        .strict_disks(false)
        .directory(directory)
}

#[test]
#[ignore = "prints an expected failure; run by `cargo verify --all`"]
fn scenario_of_revision_2_still_fails() {
    let directory = tempfile::tempdir().unwrap();
    let scenario = super::stored("e91573da/duplicate-ticket.ron");

    let failure = sim(directory.path()).flag(NO_FSYNC).replay(&scenario).unwrap_err();
    assert_eq!(failure.violation.property, "duplicate id");
    sim(directory.path()).replay(&scenario).expect("the correct dispenser passes");
}

#[test]
fn scenario_of_a_later_revision_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let sample = std::fs::read_to_string(super::stored("e91573da/duplicate-ticket.ron")).unwrap();
    let scenario = directory.path().join("later.ron");
    std::fs::write(&scenario, sample.replace("revision: 2", "revision: 6")).unwrap();

    let error = sim(directory.path()).replay(&scenario).unwrap_err().to_string();
    assert!(error.contains("cluster.revision is 6"), "{error}");
}
