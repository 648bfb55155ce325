//! The full-server simulation: RESP sessions, peer links, group commit and journals, over byte streams that are slow,
//! split writes anywhere and break.
//!
//! The server is that of `kv`, unchanged. madsim runs its tasks, and [`pipes`] is the network. Scenarios are the same
//! as for the node simulation; [`fit`] removes the unsupported parts.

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
mod stalls;
mod temp_dir;

use std::{
    collections::{BTreeSet, VecDeque},
    path::Path,
    sync::{Arc, atomic::Ordering},
    thread,
    time::Duration,
};

use harness::{
    Outcome, Violation,
    low_level::{
        fault::{Fault, FaultKind},
        sweep::{caught, thread_cpu},
        tally::Topic,
    },
};
use kv::core::quorum::Level;
use madsim::{
    runtime::Runtime,
    task::{JoinHandle, spawn},
    time::{Instant, sleep, sleep_until},
};
use pipes::{Link, Network};
use strum::VariantArray as _;

pub(crate) use self::adapt_scenario::fit_untuned;
pub use self::{
    adapt_scenario::{check_commands, fit},
    coverage::gates,
};
use self::{
    client::{Connection, behavior::Behavior},
    cluster::Cluster,
    coverage::Sometimes,
    faults::Faults,
    operator::Operator,
    oracle::Oracle,
    recorder::{ANSWERED, Recorder, wall_us},
};
use crate::{
    generate::scale_of,
    scenario::{Action, ChangeKind, Operation, TunedScenario},
    system::{Done, Happened, Verdict},
};

/// The time within which a cluster must serve after starting or healing.
const SERVES_WITHIN: Duration = Duration::from_secs(60);
/// The key that each node writes at the end of a run. No client uses it.
const FINAL_WRITE_KEY: &str = "written in the end";
/// The start of the keys that faults write outside the history.
const PROBE_PREFIX: &str = "probe of ";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The reads that a check sends at once.
const READS_PER_BATCH: usize = 8;
/// From this `max_in_flight` on, a healthy node must have the capacity for every command of a check.
const AMPLE_IN_FLIGHT: usize = 1_024;
/// A client drops its connection after this many request timeouts without a reply.
const TIMEOUT_FACTOR: u32 = 3;
/// The step limit of an ordinary run, in writes to its streams.
const MAX_WRITES: u64 = 2_000_000;

/// Runs a scenario with full servers, and reports a panic as an invariant violation. `keep_text` retains the event log
/// and the events for a story.
///
/// Each run gets its own thread, because std seeds its hash maps once per thread.
pub fn run_caught(scenario: &TunedScenario, keep_text: bool) -> Verdict {
    thread::scope(|scope| scope.spawn(|| run_here(scenario, keep_text)).join())
        .expect("panics are caught")
}

/// Like [`run_caught`], on this thread, which must be a new one.
pub(crate) fn run_here(scenario: &TunedScenario, keep_text: bool) -> Verdict {
    let verdict = caught(|| crate::properties::catalog::counted(|| run(scenario, keep_text)));
    Verdict { cpu_beside: thread_cpu(), ..verdict }
}

fn run(scenario: &TunedScenario, keep_text: bool) -> Verdict {
    let dir = temp_dir::new().expect("a temporary directory for the journals can be created");
    let runtime = Runtime::with_seed_and_config(scenario.seed, madsim::Config::default());
    runtime.block_on(simulate(scenario, dir.path(), keep_text))
}

async fn simulate(scenario: &TunedScenario, dir: &Path, keep_text: bool) -> Verdict {
    let latency_us = scenario.network.usual.latency_us;
    let network = Network::install(Link { latency_us, ..Link::default() });
    network.limit_writes(MAX_WRITES * u64::from(scale_of(scenario)));
    kv::knobs::set(scenario.cluster.tuning.knobs.clone());
    kv::server::set_journal(scenario.cluster.journal.map(|spec| spec.settings()));
    let recorder = Arc::new(Recorder::new(keep_text));
    let _lines = keep_text.then(|| log_capture::capture_logs(&recorder, dir));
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
    let converged = run.execute().await.map_err(|violation| run.recorder.violated(violation)).ok();
    run.cluster.audit_journals();
    run.cluster.compatibility.check_first_use();
    let verdict = run.verdict(converged);
    // The runtime leaks unfinished tasks, which would keep their files open.
    for node in run.cluster.nodes() {
        run.cluster.kill(node);
    }
    sleep(POLL_INTERVAL).await;
    verdict
}

struct Run<'a> {
    scenario: &'a TunedScenario,
    started: Instant,
    /// True wall-clock time at `started`, in microseconds.
    wall_us: u64,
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
    Fault(&'a Fault, bool),
    /// A flapping partition switches off or on.
    Flap(&'a Fault, bool),
    /// A node gets SIGTERM ahead of a crash.
    Sigterm(u32),
    Change(ChangeKind),
}

impl<'a> Run<'a> {
    /// Applies the load and faults, heals them, and checks that the cluster converges and serves.
    async fn execute(&self) -> Result<Converged, Violation> {
        self.phase("start");
        self.recorder
            .count(Topic::Event, <&str>::from(self.scenario.cluster.tuning.server.storage));
        for node in 1..=self.scenario.cluster.nodes {
            self.cluster.add(node, false);
        }
        self.until("serve after startup", || self.read_failure()).await?;
        self.begin_upgrade().await?;
        self.phase("load");
        self.recorder.has_load_begun.store(true, Ordering::Relaxed);
        let load = Instant::now();
        let clients = self.clients();
        let operator = spawn(self.operator.clone().run());
        let oracle = Oracle::of(self.scenario, &self.cluster, &self.recorder, self.max_skew_us());
        let oracle = oracle.map(|oracle| spawn(oracle.run_under_load()));
        let contenders = oracle::contenders::contend(self.scenario, &self.cluster, &self.recorder);
        let (upgraded, ..) = tokio::join!(
            self.upgrade(),
            self.restart_nodes(),
            self.exceed_memory(),
            self.operator.reconfigure(self.scenario, load),
            self.apply_events(load)
        );
        upgraded?;
        for client in clients {
            client.await.expect("a client does not panic");
        }
        contenders.await?;
        let oracle = match oracle {
            Some(task) => Some(task.await.expect("the oracle does not panic")?),
            None => None,
        };
        self.check_minority_partition().await?;
        let healed = Instant::now();
        self.until("finish its ring changes", || self.operator.pending_change()).await?;
        self.until("record a new address", || self.stale_address()).await?;
        self.finish_upgrade().await?;
        self.until("free expired values", || self.node_above_limit()).await?;
        operator.abort();
        self.until("serve after healing", || self.read_failure()).await?;
        self.until("converge", || self.divergence()).await?;
        self.until("accept writes", || self.write_failure(&[])).await?;
        let took_us =
            u64::try_from(healed.elapsed().as_micros()).expect("a run's duration fits in u64");
        self.phase("converged");
        let audit = self.recorder.operations();
        for node in self.cluster.nodes() {
            self.until("serve reads at QUORUM", || self.audit(node)).await?;
        }
        self.until("serve every client behavior", || self.unanswered_behavior()).await?;
        self.check_scans().await?;
        if let Some(oracle) = oracle {
            self.finish_oracle(oracle).await?;
        }
        self.until("answer INFO", || self.log_info()).await?;
        self.check_full_nodes().await?;
        self.change_filled_cluster().await?;
        self.drill().await?;
        self.check_drain().await?;
        Ok(Converged { took_us, audit })
    }

    /// Applies the faults and ring changes of a load that began at `load`, and then heals the faults.
    async fn apply_events(&self, load: Instant) {
        for (at_ms, event) in self.events() {
            sleep_until(load + Duration::from_millis(at_ms)).await;
            match event {
                Event::Fault(fault, true) => self.faults.begin(fault),
                Event::Fault(fault, false) => self.faults.end(fault),
                Event::Flap(fault, is_on) => self.faults.flap(fault, is_on),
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
        self.until("serve after a restart", || self.read_failure()).await?;
        oracle.read_back().await
    }

    /// Checks that the majority serves reads and writes while a minority is cut off.
    async fn check_minority_partition(&self) -> Result<(), Violation> {
        let away = &self.scenario.cut_off;
        if away.is_empty() {
            return Ok(());
        }
        self.until("serve after healing", || self.read_failure()).await?;
        self.faults.isolate(away, true);
        self.until("serve while a minority is cut off", || self.write_failure(away)).await?;
        self.faults.isolate(away, false);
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
        // Offsets are configured in milliseconds.
        clocks.max().unwrap_or(0) + jumps.sum::<u64>() + 1_000
    }

    fn phase(&self, name: &'static str) {
        self.recorder.log(format!("--- {name}"));
        self.recorder.record(Happened::Phase(name));
    }

    /// Polls `missing` until it has no complaint. Reports a liveness violation on timeout.
    async fn until<W: Future<Output = Option<String>>>(
        &self,
        goal: &str,
        missing: impl Fn() -> W,
    ) -> Result<(), Violation> {
        let until = Instant::now()
            + SERVES_WITHIN
            + Duration::from_millis(self.scenario.converge_within_ms);
        while let Some(missing) = missing().await {
            if Instant::now() >= until {
                let message = format!("the cluster failed to {goal}: {missing}");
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

    fn clients(&self) -> Vec<JoinHandle<()>> {
        let operations = &self.scenario.operations;
        let count = operations.iter().map(|operation| operation.client + 1).max().unwrap_or(0);
        let operations_of = |client: u32| -> VecDeque<Operation> {
            operations.iter().filter(|operation| operation.client == client).cloned().collect()
        };
        let run = |client| {
            let cluster = self.cluster.clone();
            let recorder = self.recorder.clone();
            spawn(client::run(
                cluster,
                recorder,
                self.faults.stalls.clone(),
                self.timeout,
                operations_of(client),
            ))
        };
        (0..count).map(run).collect()
    }

    /// Returns the faults and ring changes in time order.
    fn events(&self) -> Vec<(u64, Event<'a>)> {
        let mut events = Vec::new();
        for fault in self.scenario.faults.iter().filter(|f| f.at_ms < self.scenario.heal_at_ms) {
            let sigterms = self.faults.sigterms(fault).into_iter();
            events.extend(sigterms.map(|(at, node)| (at, Event::Sigterm(node))));
            events.push((fault.at_ms, Event::Fault(fault, true)));
            events.push((fault.at_ms + fault.for_ms, Event::Fault(fault, false)));
            let flaps = faults::flaps(fault).into_iter();
            events.extend(flaps.map(|(at, is_on)| (at, Event::Flap(fault, is_on))));
        }
        let changes = self.scenario.changes.iter();
        events.extend(changes.map(|change| (change.at_ms, Event::Change(change.kind))));
        events.retain(|(at, _)| *at < self.scenario.heal_at_ms);
        events.sort_by_key(|(at, _)| *at);
        events
    }

    /// Reads keys at a node, outside the history. Returns `None` unless every read succeeds.
    async fn get(&self, node: u32, keys: &[String], level: Level) -> Option<Vec<Option<String>>> {
        let scratch = Arc::new(Recorder::new(false));
        let server = self.cluster.server(node)?;
        let mut connection = Connection::open(server, &scratch, self.read_timeout(keys)).await?;
        let is_complete = self.read(&mut connection, keys, level).await;
        let data = scratch.take();
        if let Some(violation) = data.violation {
            self.recorder.violated(violation);
        }
        let is_answered = |op: &Done| op.outcome == Outcome::Unknown(ANSWERED);
        (is_complete && data.history.iter().all(is_answered)).then_some(data.values)
    }

    /// Returns the time for a batch of reads. A server with a small window runs them one after another.
    fn read_timeout(&self, keys: &[String]) -> Duration {
        let reads = keys.len().clamp(1, READS_PER_BATCH);
        self.timeout * u32::try_from(reads).expect("a batch is small")
    }

    /// Reads keys in batches that are small enough to avoid BUSY.
    async fn read(&self, connection: &mut Connection, keys: &[String], level: Level) -> bool {
        for batch in keys.chunks(self.scenario.cluster.config.max_in_flight.min(READS_PER_BATCH)) {
            for key in batch.iter() {
                connection.add(&Action::Get(key.clone(), level));
            }
            if !connection.flush().await {
                return false;
            }
        }
        true
    }

    /// Describes a node that fails a read at ALL, if any.
    async fn read_failure(&self) -> Option<String> {
        for node in self.cluster.nodes() {
            if self.get(node, &["is it there?".into()], Level::All).await.is_none() {
                return Some(format!("n{node} does not serve reads"));
            }
        }
        None
    }

    /// Describes two nodes that return different values at ONE, if any.
    async fn divergence(&self) -> Option<String> {
        let keys = self.keys();
        let mut first = None;
        for node in self.cluster.nodes() {
            let Some(values) = self.get(node, &keys, Level::One).await else {
                return Some(format!("n{node} does not serve reads"));
            };
            let (other, expected) = first.get_or_insert_with(|| (node, values.clone()));
            let mut all = keys.iter().zip(values.iter().zip(&*expected));
            if let Some((key, (found, expected))) = all.find(|(_, (found, held))| found != held) {
                return Some(format!(
                    "{key:?} is {found:?} at n{node} but {expected:?} at n{other}"
                ));
            }
        }
        None
    }

    fn keys(&self) -> Vec<String> {
        let keys = self.scenario.operations.iter().map(|op| op.action.key().to_string());
        keys.collect::<BTreeSet<String>>().into_iter().collect()
    }

    /// Describes a node that fails a write at ALL, if any. If some nodes are `away`, checks the others at QUORUM.
    async fn write_failure(&self, away: &[u32]) -> Option<String> {
        let level = if away.is_empty() { Level::All } else { Level::Quorum };
        for node in self.cluster.nodes().into_iter().filter(|node| !away.contains(node)) {
            let scratch = Arc::new(Recorder::new(false));
            let opened = match self.cluster.server(node) {
                Some(server) => Connection::open(server, &scratch, self.timeout).await,
                None => None,
            };
            if let Some(mut connection) = opened {
                connection.add(&Action::Put(FINAL_WRITE_KEY.into(), format!("by n{node}"), level));
                connection.flush().await;
            }
            let data = scratch.take();
            if let Some(violation) = data.violation {
                self.recorder.violated(violation);
            }
            let outcome = data.history.first().map(|op| op.outcome.clone());
            if outcome != Some(Outcome::Unknown(ANSWERED)) {
                return Some(format!("a write at n{node} failed: {outcome:?}"));
            }
        }
        None
    }

    /// Describes a client behavior that misses replies, if any. Under load, that would look like a fault.
    async fn unanswered_behavior(&self) -> Option<String> {
        let server = self.cluster.nodes().into_iter().find_map(|node| self.cluster.server(node))?;
        // The reply often wins the race against the end of the stream, so one success proves little.
        for behavior in Behavior::VARIANTS.iter().chain(&[Behavior::HalfClosed; 10]) {
            let scratch = Arc::new(Recorder::new(false));
            let mut is_answered = false;
            if let Some(mut open) = Connection::open(server.clone(), &scratch, self.timeout).await {
                open.add(&Action::Get(FINAL_WRITE_KEY.into(), Level::Quorum));
                is_answered = open.flush_with(*behavior).await;
            }
            if let Some(violation) = scratch.take().violation {
                self.recorder.violated(violation);
            }
            if !is_answered {
                return Some(format!("n{} does not reply to a {behavior:?} client", server.1));
            }
        }
        None
    }

    /// Logs all sections of one node's INFO, so that a field that depends on the real host makes two logs differ. Returns a
    /// complaint if there is no reply.
    async fn log_info(&self) -> Option<String> {
        let node = *self.cluster.nodes().first()?;
        let info = self.text(node, &["INFO", "everything"]).await;
        if !info.starts_with("# Server") {
            return Some(format!("n{node} replies {info:?}"));
        }
        for section in info.trim_end().split("\r\n\r\n") {
            self.recorder.log(format!("n{node} INFO {}", section.replace("\r\n", " ")));
        }
        None
    }

    /// Adds final reads at a node to the history. Returns a complaint if any fails.
    async fn audit(&self, node: u32) -> Option<String> {
        let before = self.recorder.operations();
        let server = self.cluster.server(node)?;
        let keys = self.keys();
        let opened = Connection::open(server, &self.recorder, self.read_timeout(&keys)).await;
        if let Some(mut connection) = opened {
            self.read(&mut connection, &keys, Level::Quorum).await;
        }
        let answered = self.recorder.answered_since(before);
        (answered < keys.len()).then(|| format!("n{node} served only {answered} reads"))
    }
}
