//! Clusters of state machines with several roles, their configuration, their membership and their fault points.

use std::{fs, time::Duration};

use harness::{
    Failure, Input, Io, Model, Node, Random, RecordedOperation, Role, Sim, Spec as _, Summary,
    buggify,
    low_level::history::AUDITOR,
    specs::{Counter, CounterRequest},
    workload::{Anomaly, Requests, Workload},
};

/// A counter that exists only in memory.
struct Store {
    counter: Counter,
    served: Vec<(u64, u64)>,
}

#[derive(Clone, Debug)]
enum Message {
    Forward(u64, CounterRequest),
    Answer(u64, u64),
}

impl Node for Store {
    type Message = Message;
    type Record = ();
    type Spec = ();

    fn start(_: &mut Io<Self>, _: Vec<()>) -> Self {
        Self { counter: Counter::default(), served: Vec::new() }
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        let Input::Message(from, Message::Forward(id, request)) = input else { return };
        if buggify("dropped request") {
            return;
        }
        if io.has_flag("forgetful") && buggify("evicted key") {
            self.served.clear();
        }

        let earlier = self.served.iter().find(|(served, _)| *served == id);
        let count = earlier.map_or_else(|| self.counter.apply(&request), |(_, count)| *count);
        self.served.push((id, count));
        io.send(from, Message::Answer(id, count));
    }
}

/// A front end, which forwards requests to the role that its configuration names.
struct Proxy;

struct Backend(&'static str);

impl Node for Proxy {
    type Message = Message;
    type Record = ();
    type Spec = Counter;

    fn start(_: &mut Io<Self>, _: Vec<()>) -> Self {
        Self
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        match input {
            Input::Request(id, request) => {
                let store = *io.nodes_of(io.config::<Backend>().0).start();
                io.send(store, Message::Forward(id, request));
            }
            Input::Message(_, Message::Answer(id, count)) => io.reply(id, count),
            _ => {}
        }
    }
}

fn store() -> Role<Store> {
    Role::new("store", 1..=1)
}

fn proxied(store: Role<Store>) -> Sim<harness::Roles> {
    Sim::cluster()
        .role(store)
        .role(Role::<Proxy>::new("proxy", 2..=3))
        .config(Backend("store"))
        .seeds(40)
}

/// Runs a simulation, and returns its failure with the text of the scenario, if there is one.
fn run<N: Node>(sim: Sim<N>) -> Result<Summary, (Box<Failure>, String)> {
    let directory = tempfile::tempdir().unwrap();
    let sim = sim.directory(directory.path()).shrink_for(Duration::from_secs(600));
    sim.run().map_err(|failure| {
        let Some(path) = &failure.scenario else { return (failure, String::new()) };
        assert_eq!(sim.replay(path).unwrap_err().violation, failure.violation);
        let text = fs::read_to_string(path).unwrap();
        (failure, text)
    })
}

#[track_caller]
fn assert_fails<N: Node>(sim: Sim<N>, property: &str, cause: &str) {
    let (failure, _) = run(sim).map(drop).unwrap_err();
    assert_eq!(failure.violation.property, property, "{failure}");
    assert!(failure.violation.what.contains(cause), "{failure}");
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn reliable_role_never_crashes() {
    let summary = run(proxied(store().reliable())).unwrap().to_string();
    assert!(summary.contains("crashes of store (`reliable`)"), "{summary}");

    let (failure, _) = run(proxied(store())).unwrap_err();
    let story = failure.story.unwrap();
    assert!(story.contains("store stops"), "{story}");
    assert!(story.contains("-> proxy"), "{story}");
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn fault_points_shrink_to_those_that_the_failure_needs() {
    let (failure, scenario) = run(proxied(store().reliable()).flag("forgetful")).unwrap_err();
    assert!(failure.story.unwrap().contains("the fault point \"evicted key\" fires"));
    assert!(scenario.contains("evicted key"), "{scenario}");
    assert!(!scenario.contains("dropped request"), "{scenario}");
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn pass_lists_the_fault_points_that_never_fired() {
    let sim = proxied(store().reliable()).fault_point("evicted key").fault_point("dropped request");
    let summary = run(sim).unwrap();
    assert!(
        summary.not_checked.contains(&"fault points that never fired: evicted key".into()),
        "{summary}"
    );
    assert!(summary.to_string().contains("fault point dropped request: fired in"), "{summary}");
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn checks_apply_to_one_role() {
    let proxies = || Role::<Proxy>::new("edge", 2..=2);
    let with = |role| proxied(store().reliable()).role(role);

    run(with(proxies().always("at most two", |nodes| nodes.len() <= 2).tolerates(1))).unwrap();
    assert_fails(
        with(proxies().eventually("three", |nodes| nodes.len() >= 3)).seeds(1),
        "convergence",
        "three",
    );

    let is_idle = |nodes: harness::Nodes<'_>| {
        nodes.role::<Store>("store").iter().all(|it| it.served.is_empty())
    };
    assert_fails(with(proxies()).cluster_always("idle", is_idle), "idle", "after a step of store");
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn tolerates_keeps_nodes_of_its_role_cut_off() {
    let stores = Role::<Store>::new("store", 2..=2).reliable().tolerates(1);
    assert_fails(proxied(stores), "liveness", "after healing all but store1");
}

#[test]
fn mistakes_in_roles_name_their_cause() {
    let proxies = |name| Role::<Proxy>::new(name, 1..=2);
    for (sim, cause) in [
        (Sim::cluster(), "has no nodes"),
        (proxied(store()).role(proxies("Store")), "have the name"),
        (proxied(store()).role(Role::<Store>::new("proxy2", 1..=1)), "have the name"),
        (proxied(store()).role(proxies("a b")), "cannot name a role"),
        (proxied(store()).role(proxies("n")), "reserved"),
        (proxied(store()).nodes(3..=3), "set `nodes` on a `Role`"),
        (proxied(store().spares(99)), "the number of hosts"),
        (proxied(store().tolerates(1)), "the tolerated nodes of store"),
        (proxied(store().reliable().wipes(1)), "is reliable"),
        (proxied(store()).workload(Tickets), "no role serves"),
    ] {
        assert_fails(sim, "configuration", cause);
    }

    assert_fails(
        proxied(store()).config(Backend("stor")),
        "invariant",
        "the roles are store, proxy",
    );
    assert_fails(Sim::cluster().role(proxies("proxy")), "invariant", "no `config` of the type");
    let strangers =
        proxied(store()).role(Role::<Member>::new("member", 1..=1)).config(Backend("member"));
    assert_fails(strangers, "misuse", "does not take");
}

#[test]
fn scenario_of_other_roles_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("roles.ron");
    let (_, scenario) = run(proxied(store())).unwrap_err();

    fs::write(&path, scenario.replace("\"proxy\"", "\"edge\"")).unwrap();
    let violation = proxied(store()).replay(&path).unwrap_err().violation;
    assert_eq!(violation.property, "configuration");
    assert!(violation.what.contains("but the test has"), "{violation}");
}

/// A node that logs its first start, and becomes ready some time after each.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Member {
    is_spare: bool,
    is_ready: bool,
}

#[derive(Debug)]
struct StartDelay(Duration);

impl Node for Member {
    type Message = ();
    type Record = ();
    type Spec = Requests<Tickets>;

    fn start(io: &mut Io<Self>, recovered: Vec<()>) -> Self {
        let is_spare = !io.nodes().contains(&io.id());
        let is_late = io.now() > Duration::from_secs(1_700_000_001);
        if io.has_flag("needs its disk") {
            assert!(is_spare || !is_late || !recovered.is_empty(), "the disk is empty");
        }

        io.append(());
        if io.has_flag("slow") {
            io.set_timer(0, io.config::<StartDelay>().0);
        }
        Self { is_spare, is_ready: !io.has_flag("slow") }
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        match input {
            Input::Timer(_) => self.is_ready = true,
            Input::Request(id, ticket) => {
                assert!(self.is_ready, "a request comes too early");
                io.reply(id, if io.has_flag("repeats") { ticket % 7 } else { ticket });
            }
            _ => {}
        }
    }
}

/// A workload without a specification: no two responses are equal.
struct Tickets;

impl Workload for Tickets {
    type Request = u64;
    type Response = u64;

    fn next_request(&self, _: &mut Random, unique: u64) -> u64 {
        unique
    }

    fn final_requests(&self) -> Vec<u64> {
        vec![0]
    }

    fn check_history(&self, history: &[RecordedOperation<u64, u64>]) -> Result<(), Anomaly> {
        let ticket = |index: usize| {
            history[index].outcome.answer().filter(|_| history[index].client != AUDITOR)
        };
        for later in (0..history.len()).filter(|index| ticket(*index).is_some()) {
            if let Some(earlier) = (0..later).find(|earlier| ticket(*earlier) == ticket(later)) {
                return Err(Anomaly::new("repeated ticket", "two are equal")
                    .with_operations([earlier, later]));
            }
        }
        Ok(())
    }
}

fn members(options: fn(Role<Member>) -> Role<Member>) -> Sim<harness::Roles> {
    Sim::cluster().role(options(Role::new("member", 3..=3))).workload(Tickets).seeds(30)
}

#[test]
fn workload_judges_the_history_without_a_specification() {
    let summary = run(Sim::<Member>::new().workload(Tickets).seeds(30)).unwrap().to_string();
    assert!(summary.contains("the history of Tickets"), "{summary}");

    let (failure, scenario) =
        run(Sim::<Member>::new().workload(Tickets).flag("repeats")).unwrap_err();
    assert_eq!(failure.violation.property, "repeated ticket");
    assert_eq!(scenario.matches("action:").count(), 2, "{scenario}");

    assert_fails(Sim::<Member>::new(), "configuration", "pass the workload");
    let failure = Model::<Member>::new().request(1, 1).run().unwrap_err();
    assert_eq!(failure.violation.property, "configuration");
}

/// A workload with a mistake in its own code.
enum Broken {
    GeneratorPanics,
    CheckBlocks,
    WrongIndex,
}

impl Workload for Broken {
    type Request = u64;
    type Response = u64;

    fn next_request(&self, _: &mut Random, unique: u64) -> u64 {
        assert!(!matches!(self, Self::GeneratorPanics), "out of requests");
        unique
    }

    fn check_history(&self, history: &[RecordedOperation<u64, u64>]) -> Result<(), Anomaly> {
        if matches!(self, Self::CheckBlocks) {
            loop {
                std::thread::park();
            }
        }
        Err(Anomaly::new("anything", "").with_operations([history.len()]))
    }
}

#[test]
fn mistakes_in_a_workload_name_their_cause() {
    let sim = |workload| Sim::<Member>::new().workload(workload).seeds(1);
    assert_fails(sim(Broken::GeneratorPanics), "invariant", "out of requests");
    assert_fails(
        sim(Broken::CheckBlocks).step_timeout(Duration::from_secs(1)),
        "runaway",
        "a workload's check",
    );
    assert_fails(sim(Broken::WrongIndex), "misuse", "but the history has");
}

#[test]
fn spares_start_later_and_the_steps_shrink() {
    let has_no_spare = |role: Role<Member>| {
        role.spares(2).always("no spare", |nodes| nodes.iter().all(|it| !it.is_spare))
    };
    let (failure, scenario) = run(members(has_no_spare)).unwrap_err();
    assert_eq!(failure.violation.property, "no spare");
    assert_eq!(scenario.matches("Add(").count(), 1, "{scenario}");
    assert!(failure.story.unwrap().contains("add member"));
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn disks_are_wiped_only_within_a_budget() {
    let sim = |options| members(options).flag("needs its disk").without_crashes();
    run(sim(|role| role)).unwrap();
    assert_fails(sim(|role| role.wipes(1)), "invariant", "the disk is empty");
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn nodes_fail_for_good_only_within_a_budget() {
    run(members(|role| role.permanent_failures(1).eventually("two", |nodes| nodes.len() >= 2)))
        .unwrap();
    let all_return =
        members(|role| role.permanent_failures(1).eventually("three", |nodes| nodes.len() == 3));
    assert_fails(all_return, "convergence", "three");
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn load_waits_until_the_cluster_is_ready() {
    let slow = |seconds: u64| {
        let draw = move |random: &mut Random| {
            StartDelay(Duration::from_millis(1_000 * seconds + random.random_range(0..500)))
        };
        members(|role| role).flag("slow").config_with(draw).without_crashes()
    };
    let is_ready =
        |nodes: harness::Nodes<'_>| nodes.role::<Member>("member").iter().all(|it| it.is_ready);

    let (failure, _) = run(slow(1)).unwrap_err();
    assert!(failure.story.unwrap().contains("StartDelay(1."));
    run(slow(1).load_after("ready", is_ready)).unwrap();
    run(slow(9).warm_up(Duration::from_secs(10))).unwrap();

    let never_in_time = slow(9).load_after("ready", is_ready).liveness(None).aimed_runs(0);
    assert_fails(never_in_time, "vacuity", "raise `warm_up`");
}
