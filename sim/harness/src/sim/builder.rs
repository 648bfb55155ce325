//! The options of a simulation: its seeds, its load, its faults, its checks and its limits.

use std::{fmt::Debug, marker::PhantomData, ops::RangeInclusive, path::PathBuf, time::Duration};

use sim_engine::{
    input::{date::Date, fault::FaultName},
    util::ambient::Hooks,
};

use super::{Sim, simulation::Simulation};
use crate::node::{
    boxed_node::{NodeType, agreement, durability, predicate},
    checks::{micros, truncate_to_micros},
    interface::{Node, Request},
};

/// The options.
impl<N: Node> Sim<N> {
    /// Creates a simulation with the defaults.
    pub fn new() -> Self {
        Self { inner: Simulation::new(NodeType::of::<N>()), node: PhantomData }
    }

    /// Sets the number of seeds, which start at 0. Default: 200.
    pub fn seeds(mut self, count: u64) -> Self {
        self.inner.seeds = count;
        self
    }

    /// Sets the number of aimed runs for each seed, at most 1,000. Such a run has gray failures, and crashes, isolates or
    /// pauses nodes right after steps of rare kinds. Its final requests include writes. Default: 6 if the nodes set timers or use
    /// files, and otherwise 1.
    pub fn aimed_runs(mut self, count: u32) -> Self {
        self.inner.aimed_runs = Some(count);
        self
    }

    /// Sets the cluster sizes that seeds choose from, within 1 to 100. Default: `3..=3`, or one node if its `Message` is
    /// [`NoMessage`](crate::NoMessage).
    pub fn nodes(mut self, sizes: RangeInclusive<u32>) -> Self {
        self.inner.set_sizes(sizes);
        self
    }

    /// Sets the number of concurrent clients, at most 100. Each sends its requests to random nodes. Default: 4.
    pub fn clients(mut self, count: u32) -> Self {
        self.inner.set_clients(count);
        self.inner.settings.steering.varies_clients = false;
        self
    }

    /// Sets the number of requests in a run, at most 10,000. Those that have not started when the faults heal are skipped.
    /// Default: 120.
    pub fn requests(mut self, count: u32) -> Self {
        self.inner.settings.operations = count;
        self.inner.has_request_count = true;
        self.inner.settings.steering.varies_requests = false;
        self
    }

    /// Sets the simulated time during which clients run and faults occur, from 100 ms to 10 minutes. Default: 4 s.
    pub fn duration(mut self, duration: Duration) -> Self {
        self.inner.settings.load_ms = micros(duration) / 1_000;
        self.inner.settings.steering.varies_duration = false;
        self
    }

    /// Sets the simulated time after which a client's request times out, from 1 ms to a minute. Default: 500 ms.
    pub fn client_timeout(mut self, timeout: Duration) -> Self {
        self.inner.settings.client_timeout_us = micros(timeout);
        self
    }

    /// Caps the one-way latency of a link without faults, and of every message that is sent after healing. Seeds choose
    /// latencies of up to 100 ms. Default: 50 ms.
    pub fn max_latency(mut self, latency: Duration) -> Self {
        self.inner.settings.max_latency_us = micros(latency).max(1);
        self
    }

    /// Turns off one kind of fault. By default all are on, except clock faults and those of [`with_fault`](Self::with_fault).
    ///
    /// Turning off `Slow` or `LongTail` also turns off clogged links and late duplicates, `Pause` or `SlowDisk` slow and
    /// stalled fsyncs, and `Pause` task reordering.
    pub fn without(self, fault: FaultName) -> Self {
        self.without_fault(fault.name())
    }

    /// Like [`without`](Self::without), by a name such as `"clogged link"` or `"stalled fsync"`. An
    /// unknown name fails the test, with the list of names.
    pub fn without_fault(mut self, name: &str) -> Self {
        self.inner.disable_fault(name);
        self
    }

    /// Turns on a fault of [files](crate::fs) that a correct system may fail: `"full disk"`, `"failed fsync"` or
    /// `"disk corruption"`. In a run they all hit one node. By default they are off.
    pub fn with_fault(mut self, name: &str) -> Self {
        self.inner.enable_fault(name);
        self
    }

    /// Makes std's clocks and randomness follow the seed, for libraries that use them: `Instant`, `SystemTime`, the order of a
    /// `HashMap`, `thread_rng` and `getrandom`. Pass `hooks::install()`, from the crate `hooks`.
    ///
    /// Each node reads its own clocks, which do not advance during a step. A node that changes a real file, opens a real socket or
    /// starts a thread then fails the run. Other threads, and so other tests, see the real system. By default there are no hooks.
    pub fn hooks(mut self, _: Hooks) -> Self {
        self.inner.checks.has_hooks = true;
        self
    }

    /// Lets a node with [hooks](Self::hooks) change real files, open real sockets and start threads, as a logger may. A pass
    /// lists each of them under `not checked`.
    pub fn allows_real_io(mut self) -> Self {
        self.inner.checks.allows_real_io = true;
        self
    }

    /// Sets whether [files](crate::fs) promise only what POSIX does. Otherwise they behave as on ext4: a power failure tears no
    /// sector and leaves no gap in what was appended, the fsync of a file makes its name durable too, a write is durable after
    /// 35 s, and a file that replaces another is old or new. Default: `true`, but `false` for programs.
    pub fn strict_disks(mut self, enabled: bool) -> Self {
        self.inner.settings.strict_disks = enabled;
        self
    }

    /// Turns off every fault that restarts a node, for a system that persists nothing. By default nodes crash.
    pub fn without_crashes(self) -> Self {
        self.without(FaultName::Crash).without(FaultName::CrashAll).without(FaultName::CrashPoint)
    }

    /// Sets whether one node's wall clock may jump, by up to 100 s in either direction. Default: `false`.
    pub fn clock_jumps(mut self, enabled: bool) -> Self {
        self.inner.settings.clock_jumps = enabled;
        self
    }

    /// Sets by how much a node's clocks and timers may run fast or slow, in parts per million, at most 100,000. Default: 0.
    pub fn clock_drift(mut self, ppm: u32) -> Self {
        self.inner.settings.drift_ppm = ppm;
        self
    }

    /// Sets the day on which the clocks of a cluster with programs start. Seeds draw the time of day, and a scenario records both.
    /// It is an error in a cluster without programs.
    ///
    /// Default: the date in `ORRERY_SIM_DATE`, or else [tomorrow](Date::tomorrow).
    pub fn date(mut self, date: Date) -> Self {
        self.inner.settings.date = Some(date);
        self
    }

    /// Sets whether links behave like TCP connections: messages arrive in order and at most once, and are lost only in a
    /// disconnect, which both ends see in [`Node::disconnected`]. Default: `false`.
    pub fn ordered_links(mut self, enabled: bool) -> Self {
        self.inner.settings.ordered_links = enabled;
        self
    }

    /// Sets whether the streams of an async service probe an idle peer. Real sockets do not by default, and then a read from a
    /// peer that has lost power waits forever. Default: `true`.
    pub fn keepalive(mut self, enabled: bool) -> Self {
        self.inner.settings.keepalive = enabled;
        self
    }

    /// Sets whether streams retransmit every 200 ms and fail after 10 s without a response. Otherwise they back off for 15 minutes,
    /// as on Linux. Default: `true` in a test with a script, and in any other for one run in eight.
    pub fn short_stream_timeout(mut self, enabled: bool) -> Self {
        self.inner.settings.short_stream_timeout = Some(enabled);
        self
    }

    /// Sets whether the network loses messages at random. Partitions drop them regardless. Default: `true`.
    pub fn message_loss(mut self, enabled: bool) -> Self {
        self.inner.settings.message_loss = enabled;
        self
    }

    /// Sets whether the network duplicates messages. Default: `true`.
    pub fn message_duplication(mut self, enabled: bool) -> Self {
        self.inner.settings.message_duplication = enabled;
        self
    }

    /// Sets a flag, which nodes read with [`Io::has_flag`](crate::Io::has_flag). A sweep fails if no node reads it, which catches a
    /// misspelling. Scenario files do not record flags. By default there is none.
    pub fn flag(mut self, name: &'static str) -> Self {
        self.inner.checks.flags.push(name);
        self
    }

    /// Adds an invariant, which must hold of the running nodes after every step. By default there is none.
    pub fn always(
        mut self,
        name: &'static str,
        holds: impl Fn(&[&N]) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.inner.checks.always.push((name, predicate(holds)));
        self
    }

    /// Adds a condition that must hold of the running nodes after at least one step of the sweep. By default there is none.
    pub fn sometimes(
        mut self,
        name: &'static str,
        holds: impl Fn(&[&N]) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.inner.checks.sometimes.push((name, predicate(holds)));
        self
    }

    /// Requires that the [`Io::sometimes`](crate::Io::sometimes) assertion of this name is true at least once. Without this, the
    /// harness cannot know of an assertion in code that never runs.
    pub fn reaches(mut self, name: &'static str) -> Self {
        self.inner.reached.push(name);
        self
    }

    /// Adds a condition that the nodes must reach after healing, within the [`liveness`](Self::liveness) limit, and then hold
    /// for 3 s. It is polled every 250 ms. By default there is none.
    pub fn eventually(
        mut self,
        name: &'static str,
        holds: impl Fn(&[&N]) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.inner.checks.eventually(name, predicate(holds));
        self
    }

    /// Requires that `view`, which returns a node's replicated state, is [`eventually`](Self::eventually) equal on all nodes.
    /// By default nothing compares the replicas.
    pub fn converges<V: PartialEq + Debug>(
        mut self,
        view: impl Fn(&N) -> V + Send + Sync + 'static,
    ) -> Self {
        self.inner.checks.converges(agreement(view));
        self
    }

    /// Requires that no acknowledged request is lost, in a system that is not linearizable. Once the cluster has
    /// [converged](Self::converges), `reflects` gets each node with all requests that succeeded, in the order of their starts.
    /// Requests that timed out may have taken effect too.
    pub fn keeps_writes(
        mut self,
        reflects: impl Fn(&N, &[&Request<N>]) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.inner.checks.keeps_writes = Some(durability(reflects));
        self
    }

    /// Requires that the healed and idle cluster eventually sends no message for `period`, at most an hour. Choose one above
    /// the node's longest retry interval. By default it may send forever.
    pub fn goes_quiet(mut self, period: Duration) -> Self {
        self.inner.checks.quiet_period = Some(truncate_to_micros(period));
        self
    }

    /// Keeps up to `nodes` nodes down or cut off when the other faults of an aimed run heal. The rest must serve the final
    /// requests without them, and are all that [`eventually`](Self::eventually) and [`converges`](Self::converges) see until
    /// then. Default: 0.
    pub fn tolerates(mut self, nodes: u32) -> Self {
        self.inner.set_tolerated(nodes);
        self
    }

    /// Declares that a kind of request need not succeed. The kind is its variant's name, such as `"Delete"`. By default a sweep
    /// fails if a kind never succeeds, or never after a restart.
    pub fn expects_rejection(mut self, kind: &'static str) -> Self {
        self.inner.checks.rejected.push(kind);
        self
    }

    /// Sets whether a run fails if a node gives a request a second, different reply, which no client sees. Default: `false`,
    /// and the summary counts them.
    pub fn consistent_replies(mut self, required: bool) -> Self {
        self.inner.checks.consistent_replies = required;
        self
    }

    /// Sets the search steps that the linearizability checker may take for each key; beyond them the run fails as
    /// undecided. `None` turns the check off. Default: [`DEFAULT_BUDGET`](crate::linearizability::DEFAULT_BUDGET).
    pub fn linearizability_budget(mut self, steps: Option<u64>) -> Self {
        self.inner.checks.linearizability = steps;
        self
    }

    /// Sets the simulated time, at most an hour, within which each final request must succeed after healing. `None` turns
    /// the check off. Default: 30 s.
    pub fn liveness(mut self, limit: Option<Duration>) -> Self {
        self.inner.checks.liveness_limit = limit.map(truncate_to_micros);
        self
    }

    /// Repeats the final reads for up to this much simulated time, at most an hour, until the history passes its check. It suits
    /// a system that finishes its work in the background. By default their first results count.
    pub fn converges_within(mut self, limit: Duration) -> Self {
        self.inner.checks.final_reads_limit = Some(truncate_to_micros(limit));
        self
    }

    /// Sets whether every node must serve the final requests. Otherwise the client tries the nodes in turn, as it would to
    /// find a leader. Default: `false`.
    pub fn every_node_serves(mut self, required: bool) -> Self {
        self.inner.checks.every_node_serves = required;
        self
    }

    /// Sets the number of node steps beyond which a run fails, which stops message storms. Raising it also raises the
    /// limits on traffic and on the effects of a step. Default: 500,000.
    pub fn max_steps(mut self, steps: u64) -> Self {
        self.inner.checks.max_steps = steps;
        self
    }

    /// Sets the real time after which a step counts as endless. Its thread runs on until the process exits. Default: 5 s.
    pub fn step_timeout(mut self, limit: Duration) -> Self {
        self.inner.checks.step_timeout = limit;
        self
    }

    /// Sets the real time that shrinking a failure may take, capped at a day. Default: 20 s.
    pub fn shrink_for(mut self, limit: Duration) -> Self {
        self.inner.shrink_for = limit.min(Duration::from_secs(86_400));
        self
    }

    /// Makes shrinking count runs, of which it takes about this many, and try the largest cuts first. It suits runs that are
    /// slow, shows its progress, and saves each improvement, so that the command `shrink` can resume it. By default shrinking
    /// has only its [time limit](Self::shrink_for).
    pub fn shrink_runs(mut self, count: usize) -> Self {
        self.inner.shrink_runs = Some(count);
        self
    }

    /// Sets the real time after which a sweep starts no further seed. A shard ignores it. By default there is none.
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.inner.time_limit = Some(limit);
        self
    }

    /// Sets whether a sweep goes on after a failure. It then shrinks up to 10 distinct failures, and lists the later ones in
    /// [`Failure::others`](crate::Failure::others). Failures are distinct if they violate different properties, or panic at different lines. Default:
    /// `false`.
    pub fn keep_going(mut self, enabled: bool) -> Self {
        self.inner.keeps_going = enabled;
        self
    }

    /// Sets whether runs of programs start from snapshots of earlier runs. Each failure is confirmed without them. The default is
    /// `true`.
    pub fn prefix_cache(mut self, enabled: bool) -> Self {
        self.inner.checks.has_prefix_cache = enabled;
        self
    }

    /// Sets the directory for regression scenarios and reports. By default scenarios go to `tests/regressions/TEST/` in
    /// the package, and reports to `target/harness/TEST/`.
    pub fn directory(mut self, path: impl Into<PathBuf>) -> Self {
        self.inner.output.directory = Some(path.into());
        self
    }
}
