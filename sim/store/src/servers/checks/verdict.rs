//! The verdict of a full-server run: the checks of its recorded history.
//!
//! Replies carry no versions, so these are inferred from `written`, the records in the nodes' journals. P10 and the
//! like are the numbers of the guarantees in the catalog of properties.

use std::{collections::BTreeMap, time::Instant};

use kv::{
    core::{
        record::{Record, Version},
        ring::Ring,
        time::Timestamp,
        types::{Key, Value},
    },
    node::config::NodeConfig,
    server::Written,
};
use sim_engine::{
    Violation,
    low_level::{
        tally::{Tally, Topic},
        world::INVARIANT,
    },
};

use super::{
    pipeline_order,
    version_inference::{EmptyRead, Time, Versions},
};
use crate::{
    properties::{
        catalog::Guarantee,
        clock_causality,
        consistency::{
            linearizability, monotonic_reads, one_all_overlap, quorum_visibility,
            session_guarantees, write_order,
        },
        convergence, read_validity, scan_completeness, unique_versions,
    },
    servers::{
        Converged, Run,
        coverage::Sometimes,
        eligibility::{durability_delay, may_lose_writes},
        recorder::{Exposure, Pause, Recording},
    },
    system::{Done, Verdict, history::History},
};

impl Run<'_> {
    /// Checks the recorded history, and returns the verdict of the run.
    pub(in crate::servers) fn verdict(&self, converged: Option<Converged>) -> Verdict {
        self.count_zone_events();
        let simulated_us = self.recorder.at_us();
        let mut data = self.recorder.take();
        let hash = data.hash() ^ self.network.digest();

        let time =
            Time { started: self.started, wall_us: self.wall_us, max_skew_us: self.max_skew_us() };
        let written = kv::server::written();
        let versions = Versions::of(&written, time);

        // A read that returned nothing is ambiguous. `newest` assumes that it saw the newest possible version, and
        // `certain` treats its outcome as unknown.
        let history = |mode| History::from(versions.history(&data.history, &data.values, mode));
        let newest = history(EmptyRead::Newest);
        let certain = history(EmptyRead::Unknown);

        let expiry = versions.check_expiry(&data.history, &data.values);
        let expired_reads = *expiry.as_ref().unwrap_or(&0);
        data.tally.add_many(Topic::Event, <&str>::from(Sometimes::Expired), expired_reads);

        let config = &self.scenario.cluster.config;
        let keeps_all_writes = must_keep_all_writes(config, &data.tally);

        // The checks stop at the first violation.
        let checked = expiry.and_then(|_| {
            read_validity::check(&newest, &mut data.tally)?;
            self.check_refusals(&data, &written)?;
            self.check_pauses(&data, &written)?;
            self.check_exposures(&data.exposures, &written)?;

            // The other properties need every replica to keep what it has acknowledged.
            if may_lose_writes(self.scenario) {
                return Ok(());
            }

            versions.check_writes(&data.history)?;
            check_consistency(&newest, &certain, &mut data.tally)?;
            scan_completeness::check(&certain, &by_version(written), &mut data.tally)?;
            let ring_may_change = !self.cluster.ring_stays();
            one_all_overlap::check(&newest, ring_may_change)?;
            if keeps_all_writes && let Some(converged) = &converged {
                convergence::check_audit(&newest, converged.audit)?;
            }
            pipeline_order::check(&certain, &data.connections)
        });

        // A violation during the run takes precedence.
        data.violation = data.violation.or(checked.err());
        Verdict {
            told: data.take_story_events(),
            violation: data.violation,
            hash,
            text: data.text,
            events: data.events,
            tally: data.tally,
            history: newest.into_vec(),
            simulated_us,
            converged_us: converged.map(|converged| converged.took_us),
            ..Verdict::default()
        }
    }

    /// Counts what the last ring shows of zones, weights and limits.
    fn count_zone_events(&self) {
        let Some(ring) = self.cluster.ledger().newest_ring().filter(Ring::has_zones) else {
            return;
        };
        let has_weights = ring.states().keys().any(|id| ring.placement_of(id).weight.get() > 1);
        let has_joiner = ring.states().keys().any(|id| id.0 > self.scenario.cluster.nodes);

        for (has_happened, event) in [
            (true, Sometimes::Zoned),
            (has_weights, Sometimes::Weighted),
            (ring.limits() != self.scenario.cluster.config.limits, Sometimes::LimitsRaised),
            (has_joiner && !self.scenario.changes.is_empty(), Sometimes::MembersChanged),
        ] {
            if has_happened {
                self.recorder.count(Topic::Event, <&str>::from(event));
            }
        }
    }

    /// Checks that no refused probe was stored, and that only a cluster with a memory limit replied `OOM`.
    fn check_refusals(&self, data: &Recording, written: &[Written]) -> Result<(), Violation> {
        let is_limited = self.scenario.cluster.tuning.full_memory.is_some();
        if !is_limited && data.tally.count(Topic::Operation, "OOM") > 0 {
            return Err(Violation::new(INVARIANT, "unexpected reply: OOM without a memory limit"));
        }

        let mut keys = written.iter().filter_map(|it| str::from_utf8(it.key.as_bytes()).ok());
        let Some(key) = keys.find(|key| data.refused_keys.contains(*key)) else { return Ok(()) };
        Err(Violation::new(INVARIANT, format!("refused write applied: a node stored {key:?}")))
    }

    /// Checks P16: a put that was sent before a detectable pause of its node ended gets no version after it.
    fn check_pauses(&self, data: &Recording, written: &[Written]) -> Result<(), Violation> {
        let config = &self.scenario.cluster.config;
        // A version can lead true time by the clock skew. After a restart, a node's versions also start above its clock.
        let has_restarted = data.tally.count(Topic::Event, Sometimes::Restarted.into()) > 0;
        let lead_us = self.max_skew_us() + if has_restarted { config.max_clock_drift.0 } else { 0 };

        for Pause { member, began_us, ended_us } in &data.pauses {
            let is_detectable = *ended_us > began_us + config.pause_after.0;
            if !is_detectable {
                continue;
            }

            // The highest timestamp that the member can have issued before the pause.
            let limit = Timestamp::from_micros(self.wall_us + began_us + lead_us);
            for write in written {
                let version = write.record.version;
                let is_issued_later = version.node.0 == *member && version.timestamp > limit;
                if !is_issued_later {
                    continue;
                }

                let is_delayed = |op: &Done| op.invoked_us < *ended_us && is_put_of(op, write);
                if let Some(index) = data.history.iter().position(is_delayed) {
                    let message = format!(
                        "delayed write: op {index} was sent before a pause of n{member} ended, but got its version after it"
                    );
                    let key = data.history[index].action.key();
                    return Err(Violation::new("P16", message).shown_by(key, &[index]));
                }
            }
            Guarantee::NoDelayedWrites.count_checks(1);
        }
        Ok(())
    }

    /// Checks P10: every value that a client has seen (an exposure) became durable within the promised delay.
    fn check_exposures(&self, all: &[Exposure], written: &[Written]) -> Result<(), Violation> {
        let cluster = &self.scenario.cluster;
        let ledger = self.cluster.ledger();
        let owners = ledger.least_owners(cluster.replication.min(cluster.nodes as usize))?;
        let first_versions = first_versions(written);

        let Some(delay) = durability_delay(self.scenario) else { return Ok(()) };
        let is_due = |exposure: &&Exposure| exposure.at + delay <= Instant::now();
        for exposure in all.iter().filter(is_due) {
            let version = first_versions.get(&(exposure.key.as_bytes(), exposure.value.as_bytes()));
            let Some(version) = version else { continue };
            ledger.check(exposure, *version, exposure.at + delay, owners)?;
        }
        Ok(())
    }
}

/// Returns whether an operation is the put that wrote a record.
fn is_put_of(op: &Done, write: &Written) -> bool {
    let Some(value) = &write.record.value else { return false };
    let Some(Some(put_value)) = op.action.written() else { return false };
    op.action.key().as_bytes() == write.key.as_bytes() && put_value.as_bytes() == value.as_bytes()
}

/// Returns the lowest version of each key and value. A reissued write has two.
fn first_versions(written: &[Written]) -> BTreeMap<(&[u8], &[u8]), Version> {
    let mut versions = BTreeMap::new();
    for Written { key, record: Record { version, value }, .. } in written {
        let Some(value) = value else { continue };
        let first = versions.entry((key.as_bytes(), value.as_bytes())).or_insert(*version);
        *first = (*first).min(*version);
    }
    versions
}

/// Indexes the written records by key and version. A tombstone is `None`. An expired value leaves a tombstone of the
/// same version, and then the value takes precedence.
fn by_version(written: Vec<Written>) -> BTreeMap<(Key, Version), Option<Value>> {
    let mut all: BTreeMap<(Key, Version), Option<Value>> = BTreeMap::new();
    for Written { key, record: Record { version, value }, .. } in written {
        let known = all.entry((key, version)).or_default();
        if value.is_some() {
            *known = value;
        }
    }
    all
}

/// Returns whether every acknowledged write must survive: no disk was lost or corrupted, and no tombstone was purged so
/// early that replicas could reject a late handover.
fn must_keep_all_writes(config: &NodeConfig, tally: &Tally) -> bool {
    let disks_lost = [Sometimes::Died, Sometimes::LostItsDisk, Sometimes::Damaged];
    let was_seen = |event: Sometimes| tally.count(Topic::Event, event.into()) > 0;
    config.gc_grace >= NodeConfig::default().gc_grace && !disks_lost.into_iter().any(was_seen)
}

/// Checks the history. In `newest`, ambiguous reads have their newest possible version; `certain` omits them.
fn check_consistency(
    newest: &History,
    certain: &History,
    tally: &mut Tally,
) -> Result<(), Violation> {
    quorum_visibility::check(newest)?;
    monotonic_reads::check(certain)?;
    write_order::check(certain)?;
    session_guarantees::check(certain)?;
    unique_versions::check(certain, tally)?;
    linearizability::check(certain, tally)?;
    clock_causality::check(certain, &BTreeMap::new())
}
