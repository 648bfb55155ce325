//! A user's program for release 7922b694. It is frozen: if it fails, fix the library.

#![allow(deprecated, reason = "it uses the names of its release")]

/// An issuer of IDs behind proxies: roles, configuration, files, fault points and a workload of the user's.
mod ids {
    use std::{
        collections::BTreeMap,
        io::{self, Write as _},
        path::{Path, PathBuf},
    };

    use harness::{
        Input, Io, Node, Random, RequestId, Role, Roles, Sim, buggify, fs,
        low_level::log::first_difference,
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
    fn simulation_passes_the_issuer_only_with_its_fsync() {
        let sim = sim(&emptied(concat!(env!("CARGO_TARGET_TMPDIR"), "/program-7922b694/sweep")));
        sim.doctor().unwrap();
        sim.run().unwrap();

        let failure = sim.flag(NO_FSYNC).run().unwrap_err();
        assert_eq!(failure.violation.property, "duplicate ID");
    }

    /// The release's harness wrote both files.
    #[test]
    fn scenario_of_revision_1_keeps_its_verdict_and_its_event_log() {
        let directory = emptied(concat!(env!("CARGO_TARGET_TMPDIR"), "/program-7922b694/replay"));
        let [scenario, log] = ["scenario", "log"].map(|name| directory.join(name));
        std::fs::write(&scenario, include_str!("duplicate-id.ron")).unwrap();

        let buggy = || sim(&directory).flag(NO_FSYNC);
        assert_eq!(buggy().replay(&scenario).unwrap_err().violation.property, "duplicate ID");
        sim(&directory).replay(&scenario).expect("the correct issuer passes");

        let arguments = ["ids".into(), "replay".into(), scenario, "--log".into(), log.clone()];
        let _ = buggy().main_with(arguments);
        let actual = std::fs::read_to_string(log).unwrap();
        assert_eq!(first_difference(include_str!("duplicate-id.log"), &actual), None);
    }
}

#[allow(dead_code, reason = "that it compiles is the test")]
mod store {
    use kv::{
        core::{
            compat::{EncodedBundle, Payload},
            env::Event,
        },
        resp::table::verb::AdminVerb,
        server::Options,
    };

    const RESTORED: Event = Event::BatchItemRestored;
    const LEAVE_ZONE: AdminVerb = AdminVerb::RingLeaveZone;

    fn hide_replicas(options: &mut Options) {
        options.cluster_masters_only = true;
    }

    fn bundle(payload: Payload<'_>) -> Option<EncodedBundle<'_>> {
        match payload {
            Payload::RegisterBundle(bundle) => Some(bundle),
            _ => None,
        }
    }
}
