//! P27 truthful-reports, for `RING`, INFO and CLUSTER.
//!
//! A report on a ring must be true at once. One on the members' health must become true while the failures last.
//!
//! The expected facts and the replies found are both JSON objects, with a field for each report. Whatever the facts
//! omit is not checked. `me` is the member that reports, and a layout is a ring with facts about its slots.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use kv::core::{quorum::Level, ring::MemberState, types::NodeId};
use serde_json::{Value, json};
use sim_engine::Violation;

use super::{
    inspection::Deviation,
    layout::{Cause, Layout, Members, names},
    load::{pipeline, text_at},
    session::Session,
};
use crate::{
    properties::catalog::Guarantee,
    servers::{cluster::client_address, coverage::Exemption},
};

/// A report needs no other node.
pub(super) const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// The rounding error that a reported fraction may have.
const FRACTION_TOLERANCE: f64 = 1e-9;
/// The fields of `RING` and INFO that count pending work.
const BACKLOG_FIELDS: [&str; 4] =
    ["slots_to_pull", "slots_to_hand_over", "records_behind", "hints_waiting"];

pub(super) fn false_report(message: String) -> Violation {
    Violation::new("P27", message)
}

/// Returns a field of INFO, or an empty string.
pub(super) fn field<'a>(info: &'a str, name: &str) -> &'a str {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap_or_default()
}

/// Converts fields such as those of INFO to an object. The value of a peer's field has fields itself.
fn parse_fields<'a>(fields: impl Iterator<Item = &'a str>, separator: char) -> Value {
    let mut object = json!({});
    for (name, text) in fields.filter_map(|field| field.split_once(separator)) {
        object[name] = match text.parse::<i64>() {
            Ok(number) => json!(number),
            Err(_) if name.starts_with("peer_n") => parse_fields(text.split(','), '='),
            Err(_) => json!(text),
        };
    }
    object
}

/// Describes the first part of `expected` that `found` contradicts. `found` may have further fields.
/// The description is the path to that part, followed by both values.
fn difference(expected: &Value, found: &Value) -> Option<String> {
    match (expected, found) {
        (Value::Object(fields), Value::Object(_)) => fields.iter().find_map(|(name, field)| {
            let inner = difference(field, &found[name])?;
            Some(format!(" {name}{inner}"))
        }),
        (Value::Array(items), Value::Array(others)) if items.len() == others.len() => {
            items.iter().enumerate().find_map(|(index, item)| {
                let inner = difference(item, &others[index])?;
                Some(format!("[{index}]{inner}"))
            })
        }
        _ if expected.is_f64() && is_close(expected, found) => None,
        _ if expected == found => None,
        _ => Some(format!(" as {found}, but that is {expected}")),
    }
}

fn is_close(expected: &Value, found: &Value) -> bool {
    let numbers = expected.as_f64().zip(found.as_f64());
    numbers.is_some_and(|(expected, found)| (expected - found).abs() < FRACTION_TOLERANCE)
}

/// Checks that a member's reports agree with the expected facts.
fn compare(me: NodeId, expected: &Value, found: &Value) -> Result<(), Violation> {
    Guarantee::TruthfulReports.count_checks(1);
    match difference(expected, found) {
        Some(difference) => Err(false_report(format!("{me} reports{difference}"))),
        None => Ok(()),
    }
}

/// Returns the field `members` of `RING`, as far as it follows from a ring alone.
fn member_facts(layout: &Layout) -> Value {
    let ring = &layout.ring;
    let total: usize = layout.members().into_iter().map(|id| layout.slots_of(id)).sum();
    let entitlements = ring.entitlements();

    let members = ring.members().iter().map(|(id, member)| {
        json!({
            "id": id.to_string(),
            "address": member.address,
            "state": format!("{:?}", member.state),
            "tokens": member.tokens.len(),
            "slots": layout.slots_of(*id),
            "share": layout.slots_of(*id) as f64 / total as f64,
            "entitled_slots": entitlements.get(id).map_or(0, |slots| slots.round() as u64),
            "zone": layout.placement(*id).zone,
            "weight": layout.placement(*id).weight,
        })
    });
    members.collect()
}

/// Returns the fields of `RING` and INFO that follow from a ring alone.
fn ring_facts(layout: &Layout, me: NodeId) -> Value {
    let ring = &layout.ring;
    let mut zones = BTreeMap::new();
    for id in layout.members() {
        if let Some(zone) = &layout.placement(id).zone {
            zones.insert(zone.as_str(), layout.zone_mates(id));
        }
    }

    // The cost of losing each zone.
    let losses = Vec::from_iter(zones.iter().map(|(name, members)| {
        json!({
            "name": name,
            "members": names(members),
            "slots_without_quorum": layout.count_slots(|range| !range.serves(Level::Quorum, members)),
            "slots_lost": layout.count_slots(|range| range.old.is_subset(members)),
            "keeps_majority": layout.has_majority(members),
        })
    }));

    let is_survived =
        |loss: &Value| loss["slots_without_quorum"] == 0 && loss["keeps_majority"] == true;
    let survives = !losses.is_empty() && losses.iter().all(is_survived);

    let is_joint =
        layout.is_rebalancing() || layout.members_in(MemberState::Active) != layout.members();
    let replica_sets = BTreeSet::from_iter(layout.ranges.iter().map(|range| &range.old));

    json!({
        "RING": {
            "joint": is_joint,
            "rebalancing": layout.is_rebalancing(),
            "replication": ring.replication(),
            "max_key": ring.limits().key,
            "max_value": ring.limits().value,
            "released": false,
            "members": member_facts(layout),
            "zones": losses,
            "survives_zone_loss": survives,
            "replica_sets": Value::from_iter(replica_sets.into_iter().map(|set| names(set).join(" "))),
        },
        "the summary of zones": survives,
        "INFO": {
            "ring": if is_joint { "joint" } else { "final" },
            "members": ring.members().len(),
            "state": format!("{:?}", ring.members()[&me].state),
            "replication": ring.replication(),
            "max_key": ring.limits().key,
            "max_value": ring.limits().value,
            "zone": layout.placement(me).zone.as_ref().map_or("", |zone| zone.as_str()),
            "weight": layout.placement(me).weight,
            "zones": Vec::from_iter(zones.into_keys()).join(" "),
            "survives_zone_loss": u8::from(survives),
        },
    })
}

impl Session<'_, '_> {
    /// Checks a member's reports on the newest ring, and on the failures.
    pub(super) async fn check_reports(
        &mut self,
        layout: &Layout,
        me: NodeId,
    ) -> Result<(), Deviation> {
        let node = layout.node_of(me);
        let down = self.down(layout);
        let expected = self.health_facts(layout, me, &down);

        // INFO is checked first, because it is much cheaper than the other reports.
        let info = self.run.text(node, &["INFO", "server", "memory", "node", "peers"]).await;
        if info.is_empty() {
            return Err(Deviation::Pending(false_report(format!("{me} does not reply to INFO"))));
        }

        let mut found = json!({ "INFO": parse_fields(info.lines(), ':') });
        let identity = json!({ "epoch": layout.epoch(), "node": me.to_string() });
        if let Err(violation) = compare(me, &identity, &found["INFO"]) {
            if layout.has_majority(&down) {
                return Err(Deviation::Pending(violation));
            }
            self.run.recorder.exempt(Exemption::OldRingInMinority);
            return Ok(());
        }

        self.check_silent_peers(node, &info).await?;
        compare(me, &json!({ "INFO": expected["INFO"] }), &found).map_err(Deviation::Pending)?;

        let commands = ["RING", "CLUSTER INFO", "CLUSTER NODES", "PING"];
        let replies =
            pipeline(&self.run.recorder, node, &commands, REPORT_TIMEOUT).await.unwrap_or_default();
        let [ring, cluster_info, cluster_nodes, ping] =
            [0, 1, 2, 3].map(|index| text_at(&replies, index));
        let listed = listed_peers(layout, me, &cluster_nodes);

        found["CLUSTER NODES"] = json!(names(&listed));
        found["CLUSTER INFO"] = parse_fields(cluster_info.lines(), ':');
        found["PING"] = json!(ping == "PONG");
        found["RING"] = serde_json::from_str(&ring).unwrap_or_default();

        // The ring may have changed since INFO.
        compare(me, &identity, &found["RING"]).map_err(Deviation::Pending)?;

        self.check_ring_facts(layout, me, &mut found)?;
        compare(me, &expected, &found).map_err(Deviation::Pending)
    }

    /// Checks a member's reports on a ring that may soon be replaced. The node may be starting or leaving, so only an
    /// inspection insists on a reply.
    pub(super) async fn check_ring_report(&mut self, node: u32) -> Result<(), Violation> {
        let replies = pipeline(&self.run.recorder, node, &["RING", "INFO node"], REPORT_TIMEOUT)
            .await
            .unwrap_or_default();
        let ring: Value = serde_json::from_str(&text_at(&replies, 0)).unwrap_or_default();
        let info = text_at(&replies, 1);
        let mut found = json!({ "RING": ring, "INFO": parse_fields(info.lines(), ':') });

        // The reports can be checked only if both come from a member that has the newest ring.
        let layout = self.newest();
        let is_current = ["RING", "INFO"].iter().all(|it| found[it]["epoch"] == layout.epoch());
        match field(&info, "node").parse() {
            Ok(me) if is_current && layout.state(me).is_some() => {
                self.check_ring_facts(&layout, me, &mut found)
            }
            _ => Ok(()),
        }
    }

    /// Checks the fields that follow from the ring alone, and remembers the reported hash of its layout.
    fn check_ring_facts(
        &mut self,
        layout: &Layout,
        me: NodeId,
        found: &mut Value,
    ) -> Result<(), Violation> {
        // The summary is prose, so only its verdict is compared, as a field of its own.
        let summary = found["RING"]["zone_summary"].as_str().unwrap_or_default();
        found["the summary of zones"] = json!(summary.starts_with("survives"));
        compare(me, &ring_facts(layout, me), found)?;

        // The command line relies on this hash to see whether a change has completed.
        // Two rings must have the same hash exactly if they are equal apart from their changes in progress.
        let hash = &found["RING"]["layout"];
        for (epoch, other) in &self.layout_hashes {
            let has_same_hash = hash == other;
            let has_same_layout = layout.has_old_side_of(&self.layouts[epoch]);
            if has_same_hash != has_same_layout {
                return Err(false_report(format!(
                    "{me} reports the layout {hash} at ring {}, and ring {epoch} has {other}",
                    layout.epoch()
                )));
            }
        }
        self.layout_hashes.insert(layout.epoch(), hash.clone());
        Ok(())
    }

    /// Returns the health that a member must report, unless the clocks or the lack of a majority leave it open.
    fn health_of(&self, layout: &Layout, id: NodeId, down: &Members) -> Option<&'static str> {
        let setup = &self.run.scenario.cluster;
        if down.contains(&id) {
            return Some("unreachable");
        }
        if self.stalled.contains(&id) {
            return Some("disk_stalled");
        }
        if !layout.has_majority(down) {
            return None;
        }

        if !self.clocks_agree() {
            return self.clock_health_of(layout, id, down);
        }

        // A member is healthy as long as some slot can be read or written at the default level.
        let silent = down | &self.stalled;
        let levels = [setup.tuning.server.default_read, setup.tuning.server.default_write];
        let served =
            layout.count_slots(|range| levels.iter().any(|level| range.serves(*level, &silent)));
        Some(if served > 0 { "ok" } else { "no_quorum" })
    }

    /// Returns a member's health while the clocks disagree. It is certain only if all members are up, and a majority has
    /// the same time.
    fn clock_health_of(&self, layout: &Layout, id: NodeId, down: &Members) -> Option<&'static str> {
        if !down.is_empty() {
            return None;
        }

        let nodes = Vec::from_iter(layout.members().into_iter().map(|id| layout.node_of(id)));
        let agrees_with_majority = |node: u32| {
            let agreeing = nodes.iter().filter(|other| self.clock_gap(node, **other).is_zero());
            2 * agreeing.count() > nodes.len()
        };
        let reference = nodes.iter().find(|node| agrees_with_majority(**node))?;

        let max_drift = self.run.scenario.cluster.config.max_clock_drift.duration();
        // A clock that is off by no more than the allowed drift may be reported either way.
        match self.clock_gap(*reference, layout.node_of(id)) {
            Duration::ZERO => Some("ok"),
            gap if gap > max_drift => Some("clock_skew"),
            _ => None,
        }
    }

    /// Returns the fields of a member's reports that depend on the failures.
    fn health_facts(&self, layout: &Layout, me: NodeId, down: &Members) -> Value {
        // INFO reports the lack of a memory limit as zero.
        let limit = self.limit_of(layout.node_of(me)).unwrap_or(0);
        let mut facts = json!({
            "RING": { "blocked": blocker_facts(layout, down) },
            "INFO": { "maxmemory": limit },
        });
        if !layout.has_majority(down) {
            // The others may not have this ring, and then ignore its joiners.
            facts["RING"]["blocked"] = json!({ "cause": <&str>::from(Cause::NoMajority) });
            return facts;
        }

        self.add_peer_facts(&mut facts, layout, me, down);
        if down.is_empty() && self.stalled.is_empty() {
            add_settled_facts(&mut facts);
        }
        self.add_own_facts(&mut facts, layout, me, down);
        facts
    }

    /// Adds the liveness and the health that a member must report of its peers.
    fn add_peer_facts(&self, facts: &mut Value, layout: &Layout, me: NodeId, down: &Members) {
        let mut members = Vec::new();
        for id in layout.members() {
            if id == me {
                members.push(json!({ "seems": null }));
                continue;
            }

            let liveness = if down.contains(&id) { "down" } else { "alive" };
            members.push(json!({ "seems": liveness }));

            let peer = &mut facts["INFO"][format!("peer_{id}")];
            *peer = json!({ "seems": liveness, "weight": layout.placement(id).weight });
            if let Some(health) = self.health_of(layout, id, down) {
                peer["health"] = json!(health);
            }
        }
        facts["RING"]["members"] = json!(members);
    }

    /// Adds the fields that depend on a member's own health, if that is certain.
    fn add_own_facts(&self, facts: &mut Value, layout: &Layout, me: NodeId, down: &Members) {
        let Some(health) = self.health_of(layout, me, down) else { return };
        let server = self.run.scenario.cluster.tuning.server;

        // A slot fails if it cannot be read, or cannot be written, without the peers that do not respond.
        let mut silent = down | &self.stalled;
        silent.remove(&me);
        let failing = layout.count_slots(|it| {
            !it.serves(server.default_read, &silent) || !it.serves(server.default_write, &silent)
        });

        let is_ok = health == "ok";
        facts["PING"] = json!(is_ok);
        facts["INFO"]["health"] = json!(health);
        facts["INFO"]["coordinates"] = json!(1);

        // Without a majority, a member that has never been ready waits for the silent peers whose links are still up.
        let may_wait =
            is_ok && !layout.has_majority(down) && self.may_be_starting(layout.node_of(me));
        if may_wait {
            self.run.recorder.exempt(Exemption::StartingInMinority);
        } else if !layout.ring.is_joint() {
            facts["INFO"]["ready"] = json!(u8::from(is_ok));
            // `orrery ring --wait` does not return without this one.
            facts["RING"]["ready"] = json!(is_ok);
        }
        facts["CLUSTER INFO"] = json!({
            "cluster_state": if is_ok { "ok" } else { "fail" },
            "cluster_slots_fail": failing,
            "cluster_known_nodes": layout.members().len(),
        });

        // Clients are sent to the peers that serve, and to no others.
        let peers = &layout.members() - &[me].into();
        if is_ok && peers.iter().all(|id| self.health_of(layout, *id, down).is_some()) {
            let serving =
                peers.into_iter().filter(|id| self.health_of(layout, *id, down) == Some("ok"));
            facts["CLUSTER NODES"] = json!(names(&serving.collect()));
        }
    }
}

/// Returns the peers that appear in a member's reply to CLUSTER NODES.
fn listed_peers(layout: &Layout, me: NodeId, table: &str) -> Members {
    let is_listed = |id: &NodeId| {
        let address = client_address(layout.node_of(*id));
        // In a member's line, a name that ends with its id in hexadecimal precedes its address.
        table.contains(&format!("{:024x} {address}@", id.0))
    };
    layout.members().into_iter().filter(|id| *id != me && is_listed(id)).collect()
}

/// Adds the fields of a member without pending work. `orrery ring --wait` returns on these, if the member is ready.
fn add_settled_facts(facts: &mut Value) {
    for report in ["RING", "INFO"] {
        for name in BACKLOG_FIELDS {
            facts[report][name] = json!(0);
        }
    }

    facts["INFO"]["peers_to_compare"] = json!("");
    facts["INFO"]["joins_waiting"] = json!(0);
    facts["RING"]["peers_to_compare"] = json!([]);
    facts["RING"]["awaits_zones"] = json!(false);
    facts["RING"]["held_back"] = Value::Null;
}

/// Returns the field `blocked` of `RING`.
fn blocker_facts(layout: &Layout, down: &Members) -> Value {
    let Some((cause, members)) = layout.blocker(down) else { return Value::Null };
    let eviction = format!("orrery evict {}", names(&members).join(" "));
    let is_last_member =
        layout.staying().len() == 1 && layout.members_in(MemberState::Leaving).is_empty();

    let command = match cause {
        Cause::NoMajority | Cause::OwnersDown => eviction + " --accept-loss",
        Cause::MemberDown | Cause::JoinerDown if is_last_member => "orrery cancel".into(),
        Cause::MemberDown | Cause::JoinerDown => eviction,
    };
    json!({ "cause": <&str>::from(cause), "members": names(&members), "command": command })
}
