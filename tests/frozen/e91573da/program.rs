//! A user's program for release e91573da. It is frozen: if it fails, fix the library.

#![allow(deprecated, reason = "it uses the names of its release")]

use std::{
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use harness::{
    Input, Io, Node, Role, Roles, Sim,
    arguments::{Command, Invocation},
    fs,
    low_level::log::first_difference,
    workload::{Bank, Isolation, RegisterTransactions, Requests, UniqueIds},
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
        .seeds(20)
        .aimed_runs(2)
        .shrink_runs(100)
        .directory(directory)
}

fn emptied(directory: &str) -> PathBuf {
    let _ = std::fs::remove_dir_all(directory);
    std::fs::create_dir_all(directory).unwrap();
    directory.into()
}

#[test]
fn simulation_passes_the_dispenser_only_with_its_fsync() {
    let directory = emptied(concat!(env!("CARGO_TARGET_TMPDIR"), "/program-e91573da/sweep"));
    assert_eq!(sim(&directory).invoke(Invocation::new(Command::Doctor)), ExitCode::SUCCESS);
    sim(&directory).run().unwrap();

    let failure = sim(&directory).flag(NO_FSYNC).run().unwrap_err();
    assert_eq!(failure.violation.property, "duplicate id");
}

/// The release's harness wrote both files.
#[test]
fn scenario_of_revision_2_keeps_its_verdict_and_its_event_log() {
    let directory = emptied(concat!(env!("CARGO_TARGET_TMPDIR"), "/program-e91573da/replay"));
    let [scenario, log] = ["scenario", "log"].map(|name| directory.join(name));
    std::fs::write(&scenario, include_str!("duplicate-ticket.ron")).unwrap();

    let buggy = || sim(&directory).flag(NO_FSYNC);
    assert_eq!(buggy().replay(&scenario).unwrap_err().violation.property, "duplicate id");
    sim(&directory).replay(&scenario).expect("the correct dispenser passes");

    let arguments = ["tickets".into(), "replay".into(), scenario, "--log".into(), log.clone()];
    let _ = buggy().main_with(arguments);
    let actual = std::fs::read_to_string(log).unwrap();
    assert_eq!(first_difference(include_str!("duplicate-ticket.log"), &actual), None);
}

#[allow(dead_code, reason = "that it compiles is the test")]
fn clusters_with_stock_workloads() -> [Sim<Roles>; 2] {
    let bank = Bank::default().accounts(4).total(100).negative_balances(false);
    let registers = RegisterTransactions::new(Isolation::Serializable).keys(3);
    [Sim::cluster().workload(bank), Sim::cluster().workload(registers).rotating_keys(true)]
}
