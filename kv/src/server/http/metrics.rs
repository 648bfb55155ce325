//! Prometheus metrics. They are read from the node's own counters at each scrape, so they cost nothing in between.
//!
//! A *family* is a metric's name, help text and type. It has one *sample* for each combination of label
//! values.

use std::time::UNIX_EPOCH;

use prometheus::{
    TextEncoder,
    proto::{self, LabelPair, Metric, MetricFamily, MetricType},
};
use strum::VariantArray as _;

use super::status::ChangeProgress;
use crate::{
    core::ring::{MemberState, Zone},
    node::sync::atomic::Ordering::Relaxed,
    server::{
        admin::{health, info::snake_case, readiness, ring::blocker, vitals},
        cluster::clock_skew,
        shared::{memory_limit::dataset_bytes, status::Condition},
        state::{ProcessState, Server, security::denial_log::Reason},
        stats::{
            commands::{CommandLabel, Outcome},
            histogram::{BOUNDS_US, Histogram},
            process,
        },
    },
};

/// Returns all metrics, in the text exposition format.
pub fn render(process: &ProcessState) -> String {
    let mut metrics = Metrics::default();
    process_metrics(process, &mut metrics);
    client_metrics(process, &mut metrics);
    security_metrics(process, &mut metrics);
    if let Some(server) = process.node() {
        data_metrics(&server, &mut metrics);
        member_metrics(&server, &mut metrics);
        ring_metrics(&server, &mut metrics);
        zone_metrics(&server, &mut metrics);
    }

    // The encoder rejects a family without samples.
    let mut families = metrics.families;
    families.retain(|family| !family.get_metric().is_empty());
    TextEncoder::new().encode_to_string(&families).expect("each family has a name and a sample")
}

/// The families that one scrape has collected.
#[derive(Default)]
struct Metrics {
    families: Vec<MetricFamily>,
}

/// A family that samples are being added to.
struct Family<'a> {
    proto: &'a mut MetricFamily,
}

/// The name and the value of each label of a sample.
type Labels<'a> = &'a [(&'a str, &'a str)];

impl Metrics {
    fn family(&mut self, kind: MetricType, name: &str, help: &str) -> Family<'_> {
        let mut family = MetricFamily::default();
        family.set_name(name.into());
        family.set_help(help.into());
        family.set_field_type(kind);
        Family { proto: self.families.push_mut(family) }
    }

    fn gauge(&mut self, name: &str, help: &str) -> Family<'_> {
        self.family(MetricType::GAUGE, name, help)
    }

    fn counter(&mut self, name: &str, help: &str) -> Family<'_> {
        self.family(MetricType::COUNTER, name, help)
    }

    fn histogram(&mut self, name: &str, help: &str) -> Family<'_> {
        self.family(MetricType::HISTOGRAM, name, help)
    }
}

impl Family<'_> {
    /// Adds a sample with these labels, and returns it so that the caller can set its value.
    fn sample(&mut self, labels: Labels<'_>) -> &mut Metric {
        let mut pairs = Vec::new();
        for &(name, value) in labels {
            let mut pair = LabelPair::default();
            pair.set_name(name.into());
            pair.set_value(value.into());
            pairs.push(pair);
        }
        self.proto.mut_metric().push_mut(Metric::from_label(pairs))
    }

    /// Adds a sample to a gauge or a counter.
    fn add(&mut self, labels: Labels<'_>, value: f64) {
        if self.proto.get_field_type() == MetricType::COUNTER {
            let mut counter = proto::Counter::default();
            counter.set_value(value);
            return self.sample(labels).set_counter(counter);
        }

        let mut gauge = proto::Gauge::default();
        gauge.set_value(value);
        self.sample(labels).set_gauge(gauge);
    }

    /// Adds the only sample of a gauge or a counter. `true` becomes 1, and a negative number becomes 0.
    fn set(mut self, value: impl TryInto<u64>) {
        self.add(&[], value.try_into().unwrap_or_default() as f64);
    }

    fn add_histogram(&mut self, labels: Labels<'_>, latencies: &Histogram) {
        // A bucket of Prometheus includes all lower ones.
        let mut count = 0;
        let mut buckets = Vec::new();
        for (bound_us, samples) in BOUNDS_US.iter().zip(latencies.buckets) {
            count += samples;
            let mut bucket = proto::Bucket::default();
            let bound_seconds = *bound_us as f64 / 1e6;
            bucket.set_upper_bound(bound_seconds);
            bucket.set_cumulative_count(count);
            buckets.push(bucket);
        }

        let mut histogram = proto::Histogram::default();
        histogram.set_bucket(buckets);
        histogram.set_sample_count(latencies.count);
        histogram.set_sample_sum(latencies.sum.as_secs_f64());
        self.sample(labels).set_histogram(histogram);
    }
}

fn process_metrics(process: &ProcessState, metrics: &mut Metrics) {
    let version = [("version", env!("CARGO_PKG_VERSION"))];
    metrics.gauge("orrery_build_info", "The version of the program.").add(&version, 1.0);

    let current = process.node().map_or(Condition::Loading, |server| health::condition(&server));
    let mut family = metrics.gauge("orrery_health", "1 for the node's current condition.");
    for condition in Condition::VARIANTS {
        family.add(&[("condition", &condition.to_string())], (*condition == current).into());
    }
    metrics.gauge("orrery_ready", "1 if /readyz succeeds.").set(readiness::check(process).is_ok());
    metrics.counter("orrery_pauses_total", "Detected process pauses.").set(process.pauses.count());

    metrics
        .gauge("orrery_memory_limit_bytes", "The limit on the dataset; 0 means none.")
        .set(process.max_memory);
    let (resident, _) = process::memory();
    metrics.gauge("process_resident_memory_bytes", "Resident set size.").set(resident);

    let (user, system) = process::cpu();
    metrics
        .counter("process_cpu_seconds_total", "User and system CPU time.")
        .add(&[], (user + system).as_secs_f64());

    let started = process.started_at.duration_since(UNIX_EPOCH).unwrap_or_default();
    metrics.gauge("process_start_time_seconds", "Unix time of the start.").set(started.as_secs());

    let fsyncs = process.fsyncs.lock().clone();
    metrics
        .histogram("orrery_fsync_duration_seconds", "Duration of the journal's fsyncs.")
        .add_histogram(&[], &fsyncs);
}

/// The label values of one series of command metrics.
struct CommandSeries {
    command: &'static str,
    level: String,
    outcome: String,
}

impl CommandSeries {
    fn new(command: &CommandLabel, outcome: &Outcome) -> Self {
        let level = match command.level {
            Some(level) => level.to_string().to_lowercase(),
            None => "none".to_string(),
        };
        Self { command: command.name, level, outcome: <&str>::from(outcome).to_lowercase() }
    }

    fn labels(&self) -> [(&str, &str); 3] {
        [
            ("command", self.command),
            ("level", self.level.as_str()),
            ("outcome", self.outcome.as_str()),
        ]
    }
}

fn client_metrics(process: &ProcessState, metrics: &mut Metrics) {
    let table = process.commands.total();

    let mut family = metrics.counter("orrery_commands_total", "Completed commands.");
    for ((command, outcome), latencies) in &table.latencies {
        let series = CommandSeries::new(command, outcome);
        family.add(&series.labels(), latencies.count as f64);
    }

    let mut family = metrics
        .histogram("orrery_command_duration_seconds", "Time from parsing a command to its reply.");
    for ((command, outcome), latencies) in &table.latencies {
        let series = CommandSeries::new(command, outcome);
        family.add_histogram(&series.labels(), latencies);
    }

    let total = |wanted| {
        let counter = process.outcomes.named().find(|(name, _)| *name == wanted);
        counter.map_or(0, |(_, count)| count)
    };
    let (open, _ever_opened, rejected) = process.counts();
    for (name, help, value) in [
        ("orrery_keyspace_hits_total", "Reads that found a value.", total("keyspace_hits")),
        ("orrery_keyspace_misses_total", "Reads that found none.", total("keyspace_misses")),
        ("orrery_network_receive_bytes_total", "Bytes of clients' commands.", table.received),
        ("orrery_network_transmit_bytes_total", "Bytes of replies to clients.", table.sent),
        ("orrery_client_connections_rejected_total", "Clients beyond the limit.", rejected),
    ] {
        metrics.counter(name, help).set(value);
    }

    metrics.gauge("orrery_client_connections", "Open client connections.").set(open);
    metrics
        .gauge("orrery_client_connections_limit", "The limit on client connections.")
        .set(process.settings.places.clients);
}

fn security_metrics(process: &ProcessState, metrics: &mut Metrics) {
    let security = &process.security;
    let mut family = metrics.counter("orrery_access_denied_total", "Denied logins and commands.");
    let reasons = [("auth", Reason::Auth), ("command", Reason::Command), ("key", Reason::Key)];
    for (name, reason) in reasons {
        family.add(&[("reason", name)], security.denials.total(reason) as f64);
    }

    if let Some(at) = security.tls().expires_at() {
        let help = "Unix time at which the node's certificate expires.";
        metrics.gauge("orrery_certificate_expiry_timestamp_seconds", help).set(at);
    }
    if let Some((at, _file)) = security.tls().ca_expiry() {
        let help = "Unix time at which the first of the node's trusted CAs expires.";
        metrics.gauge("orrery_ca_expiry_timestamp_seconds", help).set(at);
    }

    metrics
        .gauge("orrery_reload_failed", "1 if the last reload of users or certificates failed.")
        .set(security.reload_error().is_some());
}

fn data_metrics(server: &Server, metrics: &mut Metrics) {
    let vitals = vitals::measure(server);
    let (records, keys) = server.node.counts();
    for (name, help, value) in [
        ("orrery_keys", "Records with a value on this node.", keys as u64),
        ("orrery_tombstones", "Tombstones on this node.", records.saturating_sub(keys) as u64),
        (
            "orrery_memory_dataset_bytes",
            "Memory of records and hints.",
            dataset_bytes(&server.node),
        ),
        ("orrery_hints_pending", "Hints stored for other replicas.", vitals.hints),
        (
            "orrery_anti_entropy_records_behind",
            "A lower bound on the records that this node is missing.",
            vitals.records_behind,
        ),
        (
            "orrery_anti_entropy_peers_pending",
            "Peers that may have records that this node is missing.",
            vitals.peers_to_compare,
        ),
        ("orrery_slots_to_pull", "Slots that this node has yet to receive.", vitals.slots_to_pull),
        (
            "orrery_slots_to_hand_over",
            "Slots that this node has yet to transfer.",
            vitals.slots_to_hand_over,
        ),
    ] {
        metrics.gauge(name, help).set(value);
    }

    let mut family = metrics.counter("orrery_protocol_events_total", "Protocol events by kind.");
    for (event, count) in server.node.ports().events() {
        family.add(&[("event", &snake_case(event))], count as f64);
    }
}

fn member_metrics(server: &Server, metrics: &mut Metrics) {
    let ring = server.node.ring();
    let clocks = clock_skew::measured(&server.node);

    let node = server.node.id().to_string();
    let cluster = ring.cluster().to_string();
    metrics
        .gauge("orrery_node_info", "The node's member id and cluster id.")
        .add(&[("node", &node), ("cluster", &cluster)], 1.0);

    let down = health::unreachable(server, &ring);
    let mut family = metrics.gauge("orrery_member_up", "1 if this node can reach the member.");
    for id in ring.members().keys() {
        let is_up = !down.contains(id);
        family.add(&[("member", &id.to_string())], f64::from(is_up));
    }

    let slow = server.node.slow_members();
    let mut family = metrics.gauge("orrery_member_slow", "1 if the member seems slow.");
    for id in ring.members().keys() {
        family.add(&[("member", &id.to_string())], slow.contains(id).into());
    }

    let mut family = metrics.gauge("orrery_members", "Members of the ring by state.");
    use MemberState::{Active, Evicted, Joining, Leaving};
    for state in [Joining, Active, Leaving, Evicted] {
        let count = ring.members().values().filter(|member| member.state == state).count();
        family.add(&[("state", &format!("{state:?}").to_lowercase())], count as f64);
    }

    let mut family = metrics
        .gauge("orrery_clock_offset_seconds", "How far a member's clock is ahead of the median.");
    for (id, ahead_us) in &clocks.ahead_us {
        family.add(&[("member", &id.to_string())], *ahead_us as f64 / 1e6);
    }
    metrics
        .gauge("orrery_clock_offset_limit_seconds", "The offset at which a node rejects writes.")
        .add(&[], clocks.max_skew.duration().as_secs_f64());
}

fn ring_metrics(server: &Server, metrics: &mut Metrics) {
    let ring = server.node.ring();
    let progress = ChangeProgress::of(server, &ring).unwrap_or_default();
    for (name, help, value) in [
        ("orrery_ring_epoch", "The sequence number of the ring.", ring.epoch().0),
        ("orrery_ring_change_in_progress", "1 during a membership change.", ring.is_joint().into()),
        (
            "orrery_ring_change_blocked",
            "1 if members that are down, or a joiner's clock, block membership changes.",
            blocker(server, &ring).is_some().into(),
        ),
        ("orrery_ring_change_slots", "Slot transfers of the change.", progress.slots_total),
        (
            "orrery_ring_change_slots_remaining",
            "Slot transfers that the change still needs.",
            progress.slots_remaining,
        ),
        (
            "orrery_slots_unavailable",
            "Slots with too few reachable replicas for the default levels.",
            health::unavailable_slots(server) as u64,
        ),
    ] {
        metrics.gauge(name, help).set(value);
    }
}

fn zone_metrics(server: &Server, metrics: &mut Metrics) {
    let ring = server.node.ring();
    let mut family = metrics.gauge("orrery_member_weight", "The member's weight, with its zone.");
    for id in ring.states().keys() {
        let zone = ring.zone_of(id).map_or("", Zone::as_str);
        let weight = ring.new_placement_of(id).weight;
        family.add(&[("member", &id.to_string()), ("zone", zone)], weight.get().into());
    }

    let losses = ring.zone_losses();
    let mut family = metrics
        .gauge("orrery_zone_slots_at_risk", "Slots that would have no quorum without the zone.");
    for loss in &losses {
        family.add(&[("zone", loss.zone.as_str())], loss.slots_without_quorum as f64);
    }

    let mut family = metrics
        .gauge("orrery_zone_majority_at_risk", "1 if the ring could not change without the zone.");
    for loss in &losses {
        family.add(&[("zone", loss.zone.as_str())], (!loss.keeps_majority).into());
    }

    // A cluster that does not use zones has no sample, so that no alert fires for it.
    if ring.has_zones() || server.process.profile.zone.is_some() {
        metrics
            .gauge(
                "orrery_survives_zone_loss",
                "1 if every slot keeps its quorum and a majority of the members remains, whichever zone is lost.",
            )
            .set(ring.survives_zone_loss());
    }

    metrics
        .counter("orrery_cross_zone_sent_bytes_total", "Bytes sent to members in other zones.")
        .set(server.cross_zone_bytes.load(Relaxed));
}
