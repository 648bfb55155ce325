//! The `INFO` command: sections, each with a heading and `name:value` lines.
//!
//! Each `*_section` function writes one section. As in Redis, a flag is printed as 0 or 1. A field with a constant
//! value, such as `blocked_clients`, is one of Redis's that does not vary here.

use std::{
    collections::BTreeMap,
    fmt::{Display, Write as _},
    sync::Weak,
    time::Instant,
};

use super::{health, readiness};
use crate::{
    core::{
        detector::Health,
        ring::{Ring, Zone},
        shard::Shard,
    },
    log::Escaped,
    node::sync::atomic::Ordering::Relaxed,
    resp::table::REDIS_VERSION,
    server::{
        cluster::clock_skew,
        platform,
        shared::{
            memory_limit::dataset_bytes,
            status::{Condition, Pressure},
        },
        state::{ProcessState, Server, security::denial_log::Reason},
        stats::{
            commands::{CommandLabel, Outcome},
            histogram::Histogram,
            ops_per_sec::SAMPLE_INTERVAL,
            process,
        },
    },
};

/// A section's name, and the function that writes it.
type Section = (&'static str, SectionWriter);

/// A function that writes a section.
enum SectionWriter {
    /// Describes the process, which may have clients before it has a node.
    Process(fn(&ProcessState, &mut Lines)),
    /// Describes the node. The section is omitted until there is one.
    Node(fn(&Server, &mut Lines)),
}

/// As in Redis, this section is not among the default ones.
const COMMANDSTATS: &str = "Commandstats";

/// All sections in output order: Redis's first, under the names that its tools request, then Orrery's own.
const SECTIONS: [Section; 15] = [
    ("Server", SectionWriter::Process(server_section)),
    ("Clients", SectionWriter::Process(clients_section)),
    ("Memory", SectionWriter::Process(memory_section)),
    ("Persistence", SectionWriter::Process(persistence_section)),
    ("Stats", SectionWriter::Process(stats_section)),
    ("Replication", SectionWriter::Process(replication_section)),
    ("CPU", SectionWriter::Process(cpu_section)),
    (COMMANDSTATS, SectionWriter::Process(commandstats_section)),
    ("Errorstats", SectionWriter::Process(errorstats_section)),
    ("Cluster", SectionWriter::Process(cluster_section)),
    ("Keyspace", SectionWriter::Node(keyspace_section)),
    ("Security", SectionWriter::Process(security_section)),
    ("Node", SectionWriter::Node(node_section)),
    ("Peers", SectionWriter::Node(peers_section)),
    ("Branches", SectionWriter::Node(branches_section)),
];

/// Returns the `INFO` text for the named sections, or for the default ones if none is named.
pub fn text(process: &ProcessState, wanted: &[&[u8]]) -> String {
    let is_named =
        |name: &str| wanted.iter().any(|word| word.eq_ignore_ascii_case(name.as_bytes()));
    let wants_all = is_named("all") || is_named("everything");
    let wants_default = wanted.is_empty() || is_named("default");

    let node = process.node();
    let mut lines = Lines::default();
    for (name, writer) in &SECTIONS {
        let is_wanted_by_default = wants_default && *name != COMMANDSTATS;
        let is_wanted = wants_all || is_named(name) || is_wanted_by_default;
        if !is_wanted {
            continue;
        }

        match writer {
            SectionWriter::Process(write) => {
                lines.begin_section(name);
                write(process, &mut lines);
            }
            SectionWriter::Node(write) => {
                let Some(server) = &node else { continue };
                lines.begin_section(name);
                write(server, &mut lines);
            }
        }
    }
    lines.text
}

/// The INFO text being built.
#[derive(Default)]
struct Lines {
    text: String,
}

impl Lines {
    /// Adds a heading. An empty line separates it from the previous section.
    fn begin_section(&mut self, name: &str) {
        if !self.text.is_empty() {
            self.text.push_str("\r\n");
        }
        let _ = write!(self.text, "# {name}\r\n");
    }

    /// Adds a `name:value` line.
    fn add(&mut self, name: &str, value: impl Display) {
        let _ = write!(self.text, "{name}:{}\r\n", Escaped(value));
    }

    /// Adds a byte count, and its human-readable form as `{name}_human`.
    fn add_bytes(&mut self, name: &str, bytes: u64) {
        self.add(name, bytes);
        self.add(&format!("{name}_human"), human(bytes));
    }
}

fn server_section(process: &ProcessState, lines: &mut Lines) {
    let uptime = process.uptime().as_secs();
    lines.add("redis_version", REDIS_VERSION);
    lines.add("orrery_version", env!("CARGO_PKG_VERSION"));
    lines.add("redis_mode", process.settings.mode());
    lines.add("os", platform::OS);
    lines.add("arch_bits", usize::BITS);

    lines.add("process_id", platform::process_id());
    lines.add("tcp_port", process.client_address.port());
    lines.add("uptime_in_seconds", uptime);
    lines.add("uptime_in_days", uptime / (24 * 60 * 60));

    lines.add("availability_zone", process.availability_zone().as_ref().map_or("", Zone::as_str));
    let condition = process.node().map_or(Condition::Loading, |server| health::condition(&server));
    lines.add("health", condition);
    lines.add("ready", u8::from(readiness::check(process).is_ok()));
}

fn clients_section(process: &ProcessState, lines: &mut Lines) {
    let (open, ..) = process.counts();
    lines.add("connected_clients", open);
    lines.add("maxclients", process.settings.places.clients);
    lines.add("blocked_clients", 0);

    let (client_memory, max_client_memory) = process.memory.held();
    lines.add("client_memory", client_memory);
    lines.add("max_client_memory", max_client_memory);
}

fn memory_section(process: &ProcessState, lines: &mut Lines) {
    let (resident, peak) = process::memory();
    // This is the resident set size, because the allocator does not report how much of it is in use.
    lines.add_bytes("used_memory", resident);
    lines.add_bytes("used_memory_rss", resident);
    lines.add_bytes("used_memory_peak", peak);

    let dataset = process.node().map_or(0, |server| dataset_bytes(&server.node));
    lines.add_bytes("used_memory_dataset", dataset);
    let registers = process.node().map_or(0, |server| server.node.register_bytes());
    lines.add("used_memory_registers", registers);

    lines.add_bytes("maxmemory", process.max_memory);
    lines.add("maxmemory_policy", "noeviction");
}

fn persistence_section(process: &ProcessState, lines: &mut Lines) {
    lines.add("loading", u8::from(process.serving().is_none()));
    lines.add("async_loading", 0);
    lines.add("rdb_bgsave_in_progress", 0);

    let settings = &process.settings;
    lines.add("aof_enabled", u8::from(settings.data.is_some()));
    match &settings.data {
        None => lines.add("durability", "none: records are in memory only"),
        Some(path) => {
            lines.add("durability", settings.durability);
            lines.add("data_folder", platform::reported_path(path).display());
        }
    }
}

fn stats_section(process: &ProcessState, lines: &mut Lines) {
    let (_, opened, rejected) = process.counts();
    lines.add("total_connections_received", opened);
    lines.add("instantaneous_ops_per_sec", process.rate.per_second());

    let table = process.commands.total();
    lines.add("total_net_input_bytes", table.received);
    lines.add("total_net_output_bytes", table.sent);

    // There is a latency histogram for each command and outcome, which also counts the calls.
    let mut error_replies: u64 = 0;
    for ((_, outcome), latencies) in &table.latencies {
        if *outcome != Outcome::Ok {
            error_replies += latencies.count;
        }
    }
    lines.add("total_error_replies", error_replies);
    lines.add("rejected_connections", rejected);

    let (_, expired) = process.node().map_or((0, 0), |server| server.node.expiry());
    lines.add("expired_keys", expired);
    lines.add("evicted_keys", 0);
    lines.add("evicted_clients", process.memory.closed());

    for (name, count) in process.outcomes.named() {
        lines.add(name, count);
    }
    for (name, reason) in [("auth", Reason::Auth), ("cmd", Reason::Command), ("key", Reason::Key)] {
        lines.add(&format!("acl_access_denied_{name}"), process.security.denials.total(reason));
    }
    lines.add("log_lines_dropped", process.settings.lost_lines.count());
}

fn replication_section(_: &ProcessState, lines: &mut Lines) {
    // Clients check the role to find a writable node, and every node accepts writes.
    lines.add("role", "master");
    lines.add("connected_slaves", 0);
}

fn cpu_section(_: &ProcessState, lines: &mut Lines) {
    let (user, system) = process::cpu();
    lines.add("used_cpu_sys", format_args!("{:.6}", system.as_secs_f64()));
    lines.add("used_cpu_user", format_args!("{:.6}", user.as_secs_f64()));
}

/// The calls of one command, at all levels and with all outcomes.
#[derive(Default)]
struct CommandTotals {
    calls: Histogram,
    failed: u64,
}

fn commandstats_section(process: &ProcessState, lines: &mut Lines) {
    let mut commands: BTreeMap<&str, CommandTotals> = BTreeMap::new();
    for ((label, outcome), latencies) in process.commands.total().latencies {
        let totals = commands.entry(label.name).or_default();
        totals.calls.merge(&latencies);
        if outcome != Outcome::Ok {
            totals.failed += latencies.count;
        }
    }
    commands.remove(CommandLabel::UNKNOWN.name);

    for (name, CommandTotals { calls, failed }) in commands {
        let Histogram { count, sum, .. } = calls;
        let usec = sum.as_micros();
        let mean = sum.as_secs_f64() * 1e6 / count as f64;
        let fields = format_args!(
            "calls={count},usec={usec},usec_per_call={mean:.2},rejected_calls=0,failed_calls={failed}"
        );
        lines.add(&format!("cmdstat_{name}"), fields);
    }
}

fn errorstats_section(process: &ProcessState, lines: &mut Lines) {
    // The number of replies with each error code, over all commands.
    let mut errors: BTreeMap<&str, u64> = BTreeMap::new();
    for ((_, outcome), latencies) in process.commands.total().latencies {
        if outcome != Outcome::Ok {
            *errors.entry(outcome.into()).or_default() += latencies.count;
        }
    }

    for (code, count) in errors {
        lines.add(&format!("errorstat_{code}"), format_args!("count={count}"));
    }
}

fn cluster_section(process: &ProcessState, lines: &mut Lines) {
    // Off by default: every node accepts every key, so clients need no slot map.
    lines.add("cluster_enabled", u8::from(process.settings.cluster_clients));

    if let Some(server) = process.node() {
        let state = match server.check_conditional_writes() {
            Ok(()) => "enabled",
            // The ring has them enabled, but this node cannot run them.
            Err(_) if server.node.has_conditional_writes() => "unavailable",
            Err(_) => "disabled",
        };
        lines.add("conditional_writes", state);
    }
}

fn keyspace_section(server: &Server, lines: &mut Lines) {
    let live = super::cluster::keys(server);
    // As in Redis, there is no line for a database without keys.
    if live > 0 {
        let expires = super::cluster::expiring_keys(server);
        lines.add("db0", format_args!("keys={live},expires={expires},avg_ttl=0"));
    }
}

fn security_section(process: &ProcessState, lines: &mut Lines) {
    let security = &process.security;
    let (clients, peers) = process.security.tls_modes();
    lines.add("auth_required", u8::from(security.users().anonymous().is_none()));
    lines.add("client_tls", clients);
    lines.add("peer_tls", peers);

    if let Some(at) = security.tls().expires_at() {
        lines.add("certificate_expires_at", at);
    }
    if let Some((at, file)) = security.tls().ca_expiry() {
        lines.add("ca_expires_at", at);
        lines.add("ca_expiring_file", file.display());
    }

    if let Some(error) = security.reload_error() {
        lines.add("reload_error", error);
    }
    if let Some(gaps) = process.exposure() {
        lines.add("security_warning", gaps);
    }
}

fn node_section(server: &Server, lines: &mut Lines) {
    let node = &server.node;
    let ring = node.ring();
    let (records, live) = node.counts();

    membership_fields(server, &ring, lines);
    backlog_fields(server, lines);

    // After a pause, the node coordinates nothing until a majority confirms its ring.
    lines.add("coordinates", u8::from(node.is_confirmed()));
    lines.add("slow", u8::from(node.slow_members().contains(&node.id())));
    lines.add("clock_offset_us", clock_skew::measured(node).format_offset(node.id()));

    lines.add("replication", ring.replication());
    zone_fields(server, &ring, lines);

    lines.add("max_key", ring.limits().key);
    lines.add("max_value", ring.limits().value);
    lines.add("largest_value", server.largest_value.get(ring.limits().value));
    lines.add("default_read", server.settings.default_read);
    lines.add("default_write", server.settings.default_write);

    lines.add("shards", node.shards());
    lines.add("records", records);
    lines.add("live_records", live);
    let in_flight = (0..node.shards()).map(|shard| node.inspect(shard, Shard::in_flight));
    lines.add("requests_in_flight", in_flight.sum::<usize>());

    let pauses = node.ports().pauses();
    lines.add("pauses", node.era().pauses());
    lines.add("last_pause_ms", pauses.last.0 / 1_000);
    lines.add("connections_closed_after_pauses", pauses.connections_closed);

    let peers = node.ports().directory().peers();
    let dropped: u64 = peers.values().map(|peer| peer.queue.dropped()).sum();
    lines.add("messages_dropped", dropped);
}

/// Adds the node's identity, and its state in the ring. A ring is joint during a membership change.
fn membership_fields(server: &Server, ring: &Ring, lines: &mut Lines) {
    let me = server.node.id();
    let state = ring.members().get(&me).map(|member| format!("{:?}", member.state));

    lines.add("node", me);
    lines.add("cluster", ring.cluster());
    lines.add("epoch", ring.epoch().0);
    lines.add("ring", if ring.is_joint() { "joint" } else { "final" });
    lines.add("members", ring.members().len());
    lines.add("state", state.as_deref().unwrap_or("no member"));
}

/// Adds the transfers, repairs and joins that the node has yet to complete.
fn backlog_fields(server: &Server, lines: &mut Lines) {
    let (to_pull, to_hand_over) = server.node.moving();
    lines.add("slots_to_pull", to_pull);
    lines.add("slots_to_hand_over", to_hand_over);

    let lag = server.node.lag();
    let peers: Vec<String> = lag.peers_to_compare.iter().map(ToString::to_string).collect();
    lines.add("peers_to_compare", peers.join(" "));
    lines.add("records_behind", lag.records_behind);

    let (hints, _) = server.node.hints();
    lines.add("hints_waiting", hints);
    lines.add("joins_waiting", server.pending_joins.count());
}

/// Adds the node's zone and weight, and the zones of the cluster.
fn zone_fields(server: &Server, ring: &Ring, lines: &mut Lines) {
    let placement = ring.new_placement_of(server.node.id());
    let losses = ring.zone_losses();
    let zones: Vec<&str> = losses.iter().map(|loss| loss.zone.as_str()).collect();

    lines.add("zone", placement.zone.as_ref().map_or("", Zone::as_str));
    lines.add("weight", placement.weight);
    lines.add("zones", zones.join(" "));
    lines.add("survives_zone_loss", u8::from(ring.survives_zone_loss()));
    lines.add("cross_zone_bytes_sent", server.cross_zone_bytes.load(Relaxed));
}

/// Adds a line for each other member.
fn peers_section(server: &Server, lines: &mut Lines) {
    let node = &server.node;
    let ring = node.ring();
    let peers = node.ports().directory().peers();
    let health = node.health();
    let clocks = clock_skew::measured(node);
    let slow_members = node.slow_members();

    for (id, member) in ring.members().iter().filter(|(id, _)| **id != node.id()) {
        let address = &member.address;
        let client = &member.client;
        let link = server.links.state(*id);
        let dropped = peers.get(id).map_or(0, |peer| peer.queue.dropped());
        let liveness = health.get(id).map_or("unknown", |health| health.name());
        let clock = clocks.format_offset(*id);

        // The last status of a peer that is down is stale.
        let last_status = server.links.status(*id);
        let is_down = health.get(id) == Some(&Health::Down);
        let status = if is_down { None } else { last_status };
        let condition = status.map_or("unreachable".into(), |status| status.condition.to_string());
        let oom = u8::from(status.is_some_and(|status| status.memory >= Pressure::Full));

        let slow = u8::from(slow_members.contains(id));
        let protocol =
            server.links.version(*id).map_or("unknown".into(), |version| version.to_string());
        let zone = ring.zone_of(*id).map_or("", Zone::as_str);
        let weight = ring.new_placement_of(*id).weight;

        let fields = format_args!(
            "address={address},client={client},link={link},seems={liveness},dropped={dropped},clock_offset_us={clock},\
             health={condition},oom={oom},protocol={protocol},slow={slow},zone={zone},weight={weight}"
        );
        lines.add(&format!("peer_{id}"), fields);
    }
}

/// Adds the node's event counters.
fn branches_section(server: &Server, lines: &mut Lines) {
    for (event, count) in server.node.ports().events() {
        lines.add(&snake_case(event), count);
    }
}

/// Converts a name from `CamelCase` to `snake_case`.
pub(in crate::server) fn snake_case(name: &str) -> String {
    let mut text = String::new();
    for (at, letter) in name.char_indices() {
        if letter.is_uppercase() && at > 0 {
            text.push('_');
        }
        text.extend(letter.to_lowercase());
    }
    text
}

/// Formats a byte count as Redis does in its `_human` fields.
fn human(bytes: u64) -> String {
    let units = [(1 << 30, "G"), (1 << 20, "M"), (1 << 10, "K")];
    match units.into_iter().find(|(size, _)| bytes >= *size) {
        #[expect(clippy::cast_precision_loss, reason = "two digits are shown")]
        Some((size, unit)) => format!("{:.2}{unit}", bytes as f64 / size as f64),
        None => format!("{bytes}B"),
    }
}

/// Samples the command count for `instantaneous_ops_per_sec`, until the process state is dropped.
pub async fn sample_ops_per_sec(process: Weak<ProcessState>) {
    while let Some(process) = process.upgrade() {
        process.rate.sample(Instant::now(), process.outcomes.commands());
        drop(process);
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_counts_are_formatted_like_redis() {
        let shown = [0, 1_023, 1_024, 990_000, 1 << 30].map(human);
        assert_eq!(shown, ["0B", "1023B", "1.00K", "966.80K", "1.00G"]);
    }
}
