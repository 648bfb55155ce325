//! P27 truthful-reports, for the claims that a node has caught up.
//!
//! A node claims that by being ready, and by being *settled*: it reports no peers to compare and no records behind.
//! `orrery ring --wait` returns on the latter. A peer is *silent* for a node that reports its link as down, or that suspects
//! it. Neither claim may rest on what the node knew before such a silence.
//!
//! The ballast is the data that fills the cluster. These checks poll processes that may be starting or rejoining, and so
//! accept a missing report. The next inspection does not.

use std::{sync::Arc, time::Duration};

use kv::core::{ring::MemberState, types::NodeId};
use madsim::time::sleep;
use sim_engine::Violation;

use super::{
    layout::{Layout, Members, names},
    reports::{false_report, field},
    session::{Outage, Session, Unready},
};
use crate::{
    generate::capacity::BALLAST_RECORD_BYTES, properties::catalog::Guarantee,
    scenario::runbook::RunbookEvent, servers::POLL_INTERVAL,
};

const INFO: [&str; 4] = ["INFO", "server", "node", "peers"];
/// The interval between polls while a node has yet to revise a verdict, which takes only a few round trips.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns a field of a peer's line in INFO, or an empty string.
fn peer_field<'a>(info: &'a str, peer: NodeId, name: &str) -> &'a str {
    let mut fields = field(info, &format!("peer_{peer}")).split(',');
    fields.find_map(|field| field.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
}

fn is_silent(info: &str, peer: NodeId) -> bool {
    peer_field(info, peer, "link") == "down"
        || matches!(peer_field(info, peer, "seems"), "suspect" | "down")
}

fn peers_to_compare(info: &str) -> Members {
    field(info, "peers_to_compare").split(' ').filter_map(|name| name.parse().ok()).collect()
}

fn is_settled(info: &str) -> bool {
    field(info, "peers_to_compare").is_empty() && field(info, "records_behind") == "0"
}

impl Session<'_, '_> {
    /// Returns the time until the nodes that catch up are polled again.
    pub(super) fn poll_interval(&self) -> Duration {
        let mut reports = self.hosts.values().filter_map(|host| host.last_unready.as_ref());
        if reports.any(|report| !report.misjudged.is_empty()) {
            FAST_POLL_INTERVAL
        } else {
            POLL_INTERVAL
        }
    }

    /// Polls the nodes that are starting, isolated, or back from an isolation.
    pub(super) async fn check_catch_up(&mut self) -> Result<(), Violation> {
        for node in self.run.cluster.nodes() {
            let host = &self.hosts[&node];
            match host.outage {
                None if host.is_starting || host.must_compare_again => {
                    self.check_claims(node).await?
                }
                Some(Outage::Isolated) if !host.has_noticed_isolation => {
                    self.check_isolated(node).await?
                }
                None | Some(Outage::Isolated | Outage::Stopped) => {}
            }
        }
        Ok(())
    }

    /// Returns the member and the ring that INFO names, if that ring is known.
    fn reporter(&self, info: &str) -> Option<(NodeId, Arc<Layout>)> {
        let me = field(info, "node").parse().ok()?;
        let layout = self.layouts.get(&field(info, "epoch").parse::<u64>().ok()?)?;
        Some((me, layout.clone()))
    }

    /// Checks an isolated node's report, and records whether it has noticed the isolation.
    async fn check_isolated(&mut self, node: u32) -> Result<(), Violation> {
        let info = self.run.text(node, &INFO).await;
        let Some((me, layout)) = self.reporter(&info) else { return Ok(()) };

        let mut peers = layout.members().into_iter().filter(|id| *id != me);
        self.host(node).has_noticed_isolation = peers.all(|peer| is_silent(&info, peer));
        self.check_silent_peers(node, &info).await
    }

    /// Checks that a node has its silent peers still to compare: they may be taking writes that it misses.
    pub(super) async fn check_silent_peers(&self, node: u32, info: &str) -> Result<(), Violation> {
        let omitted = self.omitted_silent_peers(info);
        if omitted.is_empty() {
            return Ok(());
        }

        // The shards learn of a silence from the failure detector, which may take until its next tick.
        sleep(self.run.scenario.cluster.config.detect_every.duration() / 2).await;
        let later = self.run.text(node, &INFO).await;
        let still_omitted = &omitted & &self.omitted_silent_peers(&later);
        if still_omitted.is_empty() {
            return Ok(());
        }
        Err(false_report(format!(
            "n{node} has lost contact with {:?}, but its peers to compare are {:?}",
            names(&still_omitted),
            names(&peers_to_compare(&later))
        )))
    }

    /// Returns the silent peers that share a slot with a member, and that its INFO omits from the peers to compare.
    fn omitted_silent_peers(&self, info: &str) -> Members {
        let Some((me, layout)) = self.reporter(info) else { return Members::new() };
        let shares_slot = |peer: &NodeId| {
            layout.ranges.iter().any(|range| range.old.contains(&me) && range.old.contains(peer))
        };

        // Nobody compares with an evicted member.
        let mut silent = &layout.members() - &layout.members_in(MemberState::Evicted);
        silent.retain(|peer| is_silent(info, *peer) && shares_slot(peer));
        if !silent.is_empty() {
            self.count(RunbookEvent::SilentPeer);
            Guarantee::TruthfulReports.count_checks(1);
        }
        &silent - &peers_to_compare(info)
    }

    /// Checks that a process reports neither that it is ready nor that it is settled before it has its place and its records.
    async fn check_claims(&mut self, node: u32) -> Result<(), Violation> {
        let info = self.run.text(node, &INFO).await;
        let last_unready = self.host(node).last_unready.take();
        let Some((me, layout)) = self.reporter(&info) else { return Ok(()) };

        // Neither claim waits for a later change, so records are counted only on the final ring.
        let is_final = !layout.ring.is_joint() && layout.epoch() == self.newest().epoch();
        if is_final && self.hosts[&node].must_compare_again && is_settled(&info) {
            self.host(node).must_compare_again = false;
            self.count(RunbookEvent::CatchUpAfterIsolation);
            self.check_caught_up(&layout, me, &info)?;
        }

        if self.hosts[&node].is_starting {
            self.check_readiness(node, &layout, &info, last_unready)?;
            if is_final && self.hosts[&node].must_catch_up && self.claims_all_records(node, &info) {
                self.check_caught_up(&layout, me, &info)?;
            }
        }
        self.check_silent_peers(node, &info).await
    }

    /// Checks that a process becomes ready only in its place, and not while it ignores a connected, healthy peer.
    fn check_readiness(
        &mut self,
        node: u32,
        layout: &Layout,
        info: &str,
        last_unready: Option<Unready>,
    ) -> Result<(), Violation> {
        let misjudged = self.misjudged_peers(layout, info);
        if field(info, "ready") != "1" {
            let serves = field(info, "health") == "ok";
            if serves && !misjudged.is_empty() {
                self.count(RunbookEvent::StaleVerdict);
            }
            self.host(node).last_unready = Some(Unready { serves, misjudged });
            return Ok(());
        }
        self.host(node).is_starting = false;

        let me = field(info, "node");
        let is_joining = me.parse().is_ok_and(|id| layout.state(id) == Some(MemberState::Joining));
        if self.awaits_zone(node, layout) || is_joining {
            return Err(false_report(format!(
                "{me} is ready at ring {}, before it has its place",
                layout.epoch()
            )));
        }

        // The node became ready between the two reports. A peer that is misjudged in both was so at that time.
        let Some(last) = last_unready.filter(|last| last.serves) else { return Ok(()) };
        Guarantee::TruthfulReports.count_checks(1);
        let ignored = &last.misjudged & &misjudged;
        if ignored.is_empty() {
            return Ok(());
        }
        Err(false_report(format!(
            "{me} is ready, but has yet to compare with {:?}, which are connected and healthy",
            names(&ignored)
        )))
    }

    /// Returns the connected, healthy peers that a node has to compare, and takes for down.
    fn misjudged_peers(&self, layout: &Layout, info: &str) -> Members {
        // A link may survive its peer's isolation. The node cannot know when that ends, so its verdict is then a fair one.
        let is_healthy = |peer: &NodeId| !self.hosts[&layout.node_of(*peer)].was_isolated;
        let seems_down = |peer: &NodeId| {
            peer_field(info, *peer, "link") == "up" && peer_field(info, *peer, "seems") == "down"
        };

        let mut peers = &peers_to_compare(info) & &layout.members();
        peers.retain(|peer| seems_down(peer) && is_healthy(peer));
        &peers - &self.down(layout)
    }

    /// Returns whether a node's options name a zone, but its ring precedes the first final ring with zones.
    fn awaits_zone(&self, node: u32, layout: &Layout) -> bool {
        let first_zoned =
            self.layouts.values().find(|layout| layout.ring.has_zones() && !layout.ring.is_joint());
        self.run.cluster.options(node).zone.is_some()
            && first_zoned.is_none_or(|zoned| layout.epoch() < zoned.epoch())
    }

    /// Returns whether a node's INFO implies that it has all of its records.
    fn claims_all_records(&self, node: u32, info: &str) -> bool {
        if is_settled(info) {
            return true;
        }

        // Readiness does not wait for peers that are down.
        let has_failed_peer =
            self.hosts.iter().any(|(other, host)| *other != node && host.failed_at.is_some());
        field(info, "ready") == "1" && !has_failed_peer
    }

    /// Checks that a member has at least as many records as its share of the ballast, the data that fills the cluster.
    fn check_caught_up(&self, layout: &Layout, me: NodeId, info: &str) -> Result<(), Violation> {
        let Some(ballast) = &self.ballast else { return Ok(()) };
        self.count(RunbookEvent::CatchUp);

        let due = ballast.bytes_on(&layout.ring, me) / BALLAST_RECORD_BYTES;
        let held = field(info, "live_records").parse().unwrap_or(0);
        if held < due {
            let message = format!("{me} claims to have caught up, with {held} of {due} records");
            return Err(false_report(message));
        }
        Ok(())
    }
}
