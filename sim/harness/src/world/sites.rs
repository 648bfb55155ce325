//! The sites that programs pass, and the faults that wait for them.

use super::{
    cluster::World,
    invariant::HasInvariants,
    site_state::{Pass, Sites},
};
use crate::{
    disk::activity::Activity,
    input::{
        fault::FaultKind,
        fault_table::FaultType,
        plan::{CodeSite, PlannedFault, PlannedKind, SiteEffect, SiteFault},
    },
    record::tally::Topic,
};

/// The maximum number of sites that a run records. A log with random words has a new one in each line.
const MAX_SITES: usize = 2_000;

/// The time after a restart during which a node counts as recovering, in microseconds.
const RECOVERY_US: u64 = 2_000_000;

impl<S: HasInvariants> World<S> {
    /// Begins to watch sites, and lets each volume know at which it must crash.
    pub(crate) fn watch_sites(&mut self) {
        self.sites.is_active = true;

        for node in self.hosts.nodes() {
            let armed = self.sites.armed.iter().filter(|fault| fault.nodes.contains(&node));
            let crashes = armed.filter_map(|fault| match fault.effect {
                SiteEffect::PowerFailure | SiteEffect::PowerFailureOfAll => {
                    Some((fault.site, false))
                }
                SiteEffect::Kill => Some((fault.site, true)),
                SiteEffect::Pause | SiteEffect::Isolation | SiteEffect::LostMessage => None,
            });
            if let Some(volume) = self.volume(node) {
                volume.watch_sites(crashes.collect());
            }
        }
    }

    pub(super) fn arm_site(&mut self, fault: &SiteFault, on: bool) {
        if on {
            self.sites.armed.push(fault.clone());
        } else {
            self.sites.armed.extract_if(.., |other| other == fault).next();
        }
        self.watch_sites();
    }

    pub(super) fn pass_file_sites(&mut self, node: u32, activity: &Activity) {
        self.sites.unanswered_changes.insert(node);
        self.sites.unsent_fsyncs.extend(activity.has_fsync.then_some(node));

        for site in &activity.sites {
            self.pass_site(node, *site, None);
        }
    }

    /// Passes the sites of the log lines, the messages and the replies of the step that a node has just taken.
    pub(super) fn pass_sites_of_step(&mut self, node: u32) {
        let Some(host) = self.hosts.get(node) else { return };
        let mut shared = host.io.0.borrow_mut();

        let mut sites =
            Vec::from_iter(shared.marks.drain(..).map(|mark| (CodeSite::Log(mark as u32), None)));

        // The pieces of a fragmented stream start anywhere.
        for (to, message) in
            shared.effects.messages.iter().filter(|_| shared.conditions.fragmentation == 0)
        {
            let segment = S::summarize_segment(message);
            if segment.is_none_or(|segment| !segment.is_control) {
                sites.push((
                    CodeSite::Send(segment.map_or(0, |it| (it.kind ^ it.wording) as u32)),
                    Some(*to),
                ));
                sites.extend(
                    self.sites.unsent_fsyncs.remove(&node).then_some((CodeSite::Ack, Some(*to))),
                );
            }
        }
        if !shared.effects.replies.is_empty() && self.sites.unanswered_changes.remove(&node) {
            sites.push((CodeSite::Reply, None));
        }
        drop(shared);

        for (site, receiver) in sites {
            self.pass_site(node, site, receiver);
        }
    }

    /// Records a site, and triggers the first fault that waits for it.
    fn pass_site(&mut self, node: u32, site: CodeSite, receiver: Option<u32>) {
        let Sites { is_active, armed, passed, triggered, .. } = &mut self.sites;

        let is_in_recovery = self
            .hosts
            .get(node)
            .is_some_and(|host| host.starts > 1 && host.clock.uptime_us(self.at) < RECOVERY_US);
        let pass = Pass { node, site, is_in_recovery };
        if *is_active && passed.len() < MAX_SITES {
            passed.entry(pass).or_default();
        }
        let Some(fault) =
            armed.extract_if(.., |it| it.site == site && it.nodes.contains(&node)).next()
        else {
            return;
        };
        *passed.entry(pass).or_default() += 1;

        let kinds: Vec<PlannedKind> = match (fault.effect, receiver) {
            (SiteEffect::PowerFailure, _) => vec![FaultKind::Crash(vec![node]).into()],
            (SiteEffect::PowerFailureOfAll, _) => vec![FaultKind::CrashAll.into()],
            (SiteEffect::Kill, _) => vec![PlannedKind::Kill(vec![node])],
            (SiteEffect::Pause, _) => vec![FaultKind::Pause(node).into()],
            (SiteEffect::Isolation, _) => vec![FaultKind::Partition(vec![node]).into()],
            (SiteEffect::LostMessage, Some(peer)) => {
                vec![PlannedKind::StreamReset(peer, node), PlannedKind::StreamReset(node, peer)]
            }
            (SiteEffect::LostMessage, None) => Vec::new(),
        };
        triggered.extend(
            kinds.into_iter().map(|kind| PlannedFault::new(self.at + 1, fault.effect_us, kind)),
        );

        if matches!(site, CodeSite::File(_)) {
            self.tally.add(Topic::Fault, FaultType::FileCrashPoint.name());
        }
        self.watch_sites();
    }
}
