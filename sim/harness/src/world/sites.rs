//! The sites that programs pass, and the faults that wait for them.

use std::collections::BTreeMap;

use super::{cluster::World, invariant::HasInvariants};
use crate::{
    input::{
        fault::FaultKind,
        fault_table::FaultType,
        plan::{CodeSite, PlannedFault, PlannedKind, SiteEffect, SiteFault},
    },
    record::tally::Topic,
};

/// The maximum number of sites that a run records. A log with random words has a new one in each line.
const MAX_SITES: usize = 2_000;

#[derive(Default)]
pub(crate) struct Sites {
    /// Whether sites are watched, as they are during the load of programs.
    pub(crate) is_active: bool,
    armed: Vec<SiteFault>,
    /// The sites that each node has passed, with the number of faults at each.
    pub(crate) passed: BTreeMap<(u32, CodeSite), u64>,
    /// The effects that the run has yet to schedule.
    pub(crate) triggered: Vec<PlannedFault>,
}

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

    /// Passes the sites of the log lines, the messages and the replies of the step that a node has just taken.
    pub(super) fn pass_sites_of_step(&mut self, node: u32) {
        let Some(host) = self.hosts.get(node) else { return };
        let mut shared = host.io.0.borrow_mut();

        let mut sites =
            Vec::from_iter(shared.marks.drain(..).map(|mark| (CodeSite::Log(mark as u32), None)));
        for (to, message) in &shared.effects.messages {
            let segment = S::summarize_segment(message);
            if segment.is_none_or(|segment| !segment.is_control) {
                sites.push((
                    CodeSite::Send(segment.map_or(0, |segment| segment.kind as u32)),
                    Some(*to),
                ));
            }
        }
        sites.extend((!shared.effects.replies.is_empty()).then_some((CodeSite::Reply, None)));
        drop(shared);

        for (site, receiver) in sites {
            self.pass_site(node, site, receiver);
        }
    }

    /// Records a site, and triggers the first fault that waits for it.
    pub(super) fn pass_site(&mut self, node: u32, site: CodeSite, receiver: Option<u32>) {
        let Sites { is_active, armed, passed, triggered } = &mut self.sites;
        if *is_active && passed.len() < MAX_SITES {
            passed.entry((node, site)).or_default();
        }
        let Some(fault) =
            armed.extract_if(.., |it| it.site == site && it.nodes.contains(&node)).next()
        else {
            return;
        };
        *passed.entry((node, site)).or_default() += 1;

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
