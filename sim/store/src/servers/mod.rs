//! The full-server simulation: RESP sessions, peer links, group commit and journals, over byte streams that are slow,
//! split writes anywhere and break.
//!
//! The server is that of `kv`, unchanged. madsim runs its tasks, and [`pipes`] is the network. Scenarios are the same
//! as for the node simulation; `fit` removes the unsupported parts.
//!
//! A run starts the cluster, applies the *load* (clients, faults and ring changes), *heals* all faults, and waits for
//! the nodes to converge. Final checks and drills follow. The *oracle* is an extra client that compares each reply
//! with a sequential map. A scenario with a *runbook* follows that operator procedure instead.

mod adapt_scenario;
mod bit_rot;
mod checks;
mod client;
mod cluster;
mod coverage;
mod drills;
mod eligibility;
mod faults;
mod log_capture;
mod operator;
mod oracle;
mod recorder;
mod runbook;
mod stalls;
mod temp_dir;

use std::{
    collections::VecDeque,
    path::Path,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use madsim::{
    runtime::Runtime,
    task::{JoinHandle, spawn},
    time::{Instant, sleep, sleep_until},
};
use pipes::{Link, Network};
use sim_engine::{
    Violation,
    low_level::{
        fault::{Fault, FaultKind},
        sweep::{caught, thread_cpu},
        tally::Topic,
    },
};

pub use self::{
    adapt_scenario::check_commands,
    coverage::{capacity_gates, zone_gates},
};
pub(crate) use self::{adapt_scenario::fit, coverage::gates};
use self::{
    checks::Complaint,
    cluster::Cluster,
    coverage::Sometimes,
    faults::Faults,
    operator::Operator,
    oracle::Oracle,
    recorder::{Recorder, wall_us},
};
use crate::{
    generate::scale_of,
    scenario::{ChangeKind, Operation, Scenario},
    system::{Happened, Verdict},
};

/// The time within which a cluster must serve after starting or healing.
const SERVES_WITHIN: Duration = Duration::from_secs(60);
/// The key that each node writes at the end of a run. No client uses it.
const FINAL_WRITE_KEY: &str = "written in the end";
/// The start of the keys that faults write outside the history.
const PROBE_PREFIX: &str = "probe of ";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// From this `max_in_flight` on, a healthy node must have the capacity for every command of a check.
const AMPLE_IN_FLIGHT: usize = 1_024;
/// A client drops its connection after this many request timeouts without a reply.
const TIMEOUT_FACTOR: u32 = 3;
/// The step limit of an ordinary run, in writes to its streams.
const MAX_WRITES: u64 = 2_000_000;

/// Runs a scenario with full servers, and reports a panic as an invariant violation. `keep_text` retains the event log
/// and the events for a story.
///
/// The thread must be a new one, because std seeds its hash maps once per thread.
pub(crate) fn run_here(scenario: &Scenario, keep_text: bool) -> Verdict {
    let verdict = caught(|| crate::properties::catalog::counted(|| run(scenario, keep_text)));
    Verdict { cpu_beside: thread_cpu(), ..verdict }
}

fn run(scenario: &Scenario, keep_text: bool) -> Verdict {
    let dir = temp_dir::new().expect("a temporary directory for the journals can be created");
    let runtime = Runtime::with_seed_and_config(scenario.seed, madsim::Config::default());
    runtime.block_on(simulate(scenario, dir.path(), keep_text))
}

async fn simulate(scenario: &Scenario, dir: &Path, keep_text: bool) -> Verdict {
    let latency_us = scenario.network.usual.latency_us;
    let network = Network::install(Link { latency_us, ..Link::default() });
    network.limit_writes(MAX_WRITES * u64::from(scale_of(scenario)));
    kv::knobs::set(scenario.cluster.tuning.knobs.clone());
    kv::server::set_journal(scenario.cluster.journal.map(|spec| spec.settings()));
    let tuning = &scenario.cluster.tuning;
    kv::server::set_spreads_tokens(tuning.spread_tokens);

    let recorder = Arc::new(Recorder::new(keep_text));
    let _log_guard = keep_text.then(|| log_capture::capture_logs(&recorder, dir));

    let timeout = Duration::from_micros(scenario.cluster.config.request_timeout.0) * TIMEOUT_FACTOR;
    let cluster = Cluster::new(scenario, network.clone(), recorder.clone(), dir.into());
    let cluster = Arc::new(cluster);
    let operator = Operator::new(cluster.clone(), recorder.clone(), timeout, &scenario.cluster);
    let run = Run {
        scenario,
        started: Instant::now(),
        wall_us: wall_us(),
        timeout,
        faults: Faults::new(scenario, cluster.clone(), network.clone(), recorder.clone()),
        operator: Arc::new(operator),
        network,
        recorder,
        cluster,
    };

    // A runbook has no convergence phase to report.
    let ended = match &scenario.cluster.tuning.runbook {
        Some(runbook) => run.follow(runbook).await.map(|()| None),
        None => run.execute().await.map(Some),
    };
    let converged = ended.unwrap_or_else(|violation| {
        run.recorder.violated(violation);
        None
    });

    run.cluster.audit_journals();
    let verdict = run.verdict(converged);

    // The runtime leaks unfinished tasks, which would keep their files open.
    for node in run.cluster.nodes() {
        run.cluster.kill(node);
    }
    sleep(POLL_INTERVAL).await;
    verdict
}

/// A run in progress. The checks, faults and drills add their methods to it.
struct Run<'a> {
    scenario: &'a Scenario,
    started: Instant,
    /// True wall-clock time at `started`, in microseconds.
    wall_us: u64,
    /// The time after which a client without a reply drops its connection.
    timeout: Duration,
    network: Arc<Network>,
    recorder: Arc<Recorder>,
    cluster: Arc<Cluster>,
    operator: Arc<Operator>,
    faults: Faults<'a>,
}

/// The result of a run that converged.
struct Converged {
    /// The time from healing to convergence.
    took_us: u64,
    /// The history index of the first final read.
    audit: usize,
}

/// An event of the load phase.
enum Event<'a> {
    FaultBegins(&'a Fault),
    FaultEnds(&'a Fault),
    /// A flapping partition switches off or on.
    Flap {
        fault: &'a Fault,
        is_on: bool,
    },
    /// A node gets SIGTERM ahead of a crash.
    Sigterm(u32),
    Change(ChangeKind),
}

impl<'a> Run<'a> {
    /// Applies the load and faults, heals them, and checks that the cluster converges and serves.
    async fn execute(&self) -> Result<Converged, Violation> {
        self.start_cluster().await?;

        self.phase("load");
        self.recorder.has_load_begun.store(true, Ordering::Relaxed);
        let load = Instant::now();
        let clients = self.spawn_clients();
        let operator = spawn(self.operator.clone().run());
        let oracle = Oracle::of(self.scenario, &self.cluster, &self.recorder, self.max_skew_us());
        let oracle = oracle.map(|oracle| spawn(oracle.run_under_load()));
        let contenders = oracle::contenders::contend(self.scenario, &self.cluster, &self.recorder);

        // These run side by side during the load.
        tokio::join!(
            self.roll_out(),
            self.restart_nodes(),
            self.exceed_memory(),
            self.operator.reconfigure(self.scenario, load),
            self.apply_events(load)
        );

        for client in clients {
            client.await.expect("a client does not panic");
        }
        contenders.await?;
        let oracle = match oracle {
            Some(task) => Some(task.await.expect("the oracle does not panic")?),
            None => None,
        };
        self.check_minority_partition().await?;

        let took_us = self.await_convergence(&operator).await?;
        self.phase("converged");
        let audit = self.recorder.operations();
        self.check_converged(oracle).await?;

        // These come last, because they may leave nodes full or stopped.
        self.check_full_nodes().await?;
        self.change_filled_cluster().await?;
        self.drill().await?;
        self.check_drain().await?;
        Ok(Converged { took_us, audit })
    }

    /// Starts the initial members, and waits until they serve.
    async fn start_cluster(&self) -> Result<(), Violation> {
        let setup = &self.scenario.cluster;
        self.phase("start");
        self.recorder.count(Topic::Event, <&str>::from(setup.tuning.server.storage));

        for node in 1..=setup.nodes {
            self.cluster.add_founder(node);
        }
        self.until("serve after startup", || self.check_reads()).await?;
        self.begin_upgrade().await
    }

    /// Lets the operator's task finish its changes, and waits until all nodes agree. Returns the time in microseconds.
    async fn await_convergence(&self, operator: &JoinHandle<()>) -> Result<u64, Violation> {
        let healed = Instant::now();

        self.until("finish its ring changes", || self.operator.check_changes_complete()).await?;
        self.until("record a new address", || self.check_new_address()).await?;
        self.until("free expired values", || self.check_below_limits()).await?;
        operator.abort();

        self.until("serve after healing", || self.check_reads()).await?;
        self.until("converge", || self.check_agreement()).await?;
        self.until("accept writes", || self.check_writes(&[])).await?;
        Ok(u64::try_from(healed.elapsed().as_micros()).expect("a run's duration fits in u64"))
    }

    /// Adds the final reads to the history, and checks the other commands that a converged cluster must serve.
    async fn check_converged(&self, oracle: Option<Oracle>) -> Result<(), Violation> {
        for node in self.cluster.nodes() {
            self.until("serve reads at QUORUM", || self.audit(node)).await?;
        }

        self.until("serve every client behavior", || self.check_behaviors()).await?;
        self.check_scans().await?;
        if let Some(oracle) = oracle {
            self.finish_oracle(oracle).await?;
        }
        self.until("answer INFO", || self.log_info()).await
    }

    /// Applies the faults and ring changes of a load that began at `load`, and then heals the faults.
    async fn apply_events(&self, load: Instant) {
        for (at_ms, event) in self.events() {
            sleep_until(load + Duration::from_millis(at_ms)).await;
            match event {
                Event::FaultBegins(fault) => self.faults.begin(fault),
                Event::FaultEnds(fault) => self.faults.end(fault),
                Event::Flap { fault, is_on } => self.faults.flap(fault, is_on),
                Event::Sigterm(node) => self.cluster.terminate(node),
                Event::Change(change) => self.operator.begin(change),
            }
        }

        sleep_until(load + Duration::from_millis(self.scenario.heal_at_ms)).await;
        self.phase("heal");
        self.cluster.audit_journals();
        self.recorder.is_load_over.store(true, Ordering::Relaxed);

        self.faults.heal().await;
        for node in self.cluster.nodes() {
            self.cluster.heal(node);
        }
    }

    /// Runs the oracle's audit, and sometimes reads its keys again after a restart of all nodes.
    async fn finish_oracle(&self, mut oracle: Oracle) -> Result<(), Violation> {
        self.phase("oracle");
        oracle.audit().await?;

        let Some(is_graceful) = oracle.draw_restart() else { return Ok(()) };
        self.cluster.restart_all(is_graceful).await;
        self.until("serve after a restart", || self.check_reads()).await?;
        oracle.read_back().await
    }

    /// Checks that the majority serves reads and writes while a minority is cut off.
    async fn check_minority_partition(&self) -> Result<(), Violation> {
        let cut_off = &self.scenario.cut_off;
        if cut_off.is_empty() {
            return Ok(());
        }

        self.until("serve after healing", || self.check_reads()).await?;
        self.faults.isolate(cut_off);
        self.until("serve while a minority is cut off", || self.check_writes(cut_off)).await?;
        self.faults.reconnect(cut_off);
        self.recorder.sometimes(Sometimes::ServedWithoutSome);
        Ok(())
    }

    /// Returns an upper bound on clock skew in microseconds: the largest initial offset plus all jumps.
    fn max_skew_us(&self) -> u64 {
        let clocks =
            self.scenario.cluster.clocks.iter().map(|clock| clock.offset_us.unsigned_abs());
        let jumps = self.scenario.faults.iter().map(|fault| match fault.kind {
            FaultKind::ClockJump(_, by_us) => by_us.unsigned_abs(),
            _ => 0,
        });

        // The servers get their offsets in whole milliseconds, so one more millisecond covers the rounding.
        clocks.max().unwrap_or(0) + jumps.sum::<u64>() + 1_000
    }

    /// Marks the start of a phase in the event log and the story.
    fn phase(&self, name: &'static str) {
        self.recorder.log(format!("--- {name}"));
        self.recorder.record(Happened::Phase(name));
    }

    /// Repeats a check until it passes. A timeout is a liveness violation.
    async fn until<W: Future<Output = Result<(), Complaint>>>(
        &self,
        goal: &str,
        check: impl Fn() -> W,
    ) -> Result<(), Violation> {
        let deadline = Instant::now()
            + SERVES_WITHIN
            + Duration::from_millis(self.scenario.converge_within_ms);

        while let Err(complaint) = check().await {
            if Instant::now() >= deadline {
                let message = format!("the cluster failed to {goal}: {complaint}");
                return Err(Violation::new("liveness", message));
            }

            // A process may exit because its disk was full, even if there is space again by now.
            for node in self.cluster.nodes() {
                self.cluster.start(node);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Starts a task for each client, with its share of the scenario's operations.
    fn spawn_clients(&self) -> Vec<JoinHandle<()>> {
        let operations = &self.scenario.operations;
        let count = operations.iter().map(|operation| operation.client + 1).max().unwrap_or(0);

        let mut tasks = Vec::new();
        for client in 0..count {
            let share: VecDeque<Operation> =
                operations.iter().filter(|operation| operation.client == client).cloned().collect();
            let workload = client::workload::run(
                self.cluster.clone(),
                self.recorder.clone(),
                self.faults.stalls.clone(),
                self.timeout,
                share,
            );
            tasks.push(spawn(workload));
        }
        tasks
    }

    /// Returns the faults and ring changes in order, each with its time in milliseconds since the start of the load.
    fn events(&self) -> Vec<(u64, Event<'a>)> {
        let mut events = Vec::new();
        for fault in self.scenario.faults.iter().filter(|f| f.at_ms < self.scenario.heal_at_ms) {
            for (at_ms, node) in self.faults.sigterms(fault) {
                events.push((at_ms, Event::Sigterm(node)));
            }

            events.push((fault.at_ms, Event::FaultBegins(fault)));
            events.push((fault.at_ms + fault.for_ms, Event::FaultEnds(fault)));

            for (at_ms, is_on) in faults::flaps(fault) {
                events.push((at_ms, Event::Flap { fault, is_on }));
            }
        }

        let changes = self.scenario.changes.iter();
        events.extend(changes.map(|change| (change.at_ms, Event::Change(change.kind))));

        // Healing ends the faults that would last longer.
        events.retain(|(at, _)| *at < self.scenario.heal_at_ms);
        events.sort_by_key(|(at, _)| *at);
        events
    }
}
