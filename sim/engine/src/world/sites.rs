//! The sites that programs pass, and the faults that wait for them.

use super::{
    cluster::World,
    copies::CopyKey,
    invariant::HasInvariants,
    message_sites,
    site_state::{MAX_SITES, Occasion, Pass, PassRecord},
};
use crate::{
    disk::activity::Activity,
    events::annotation::Annotation,
    input::{
        fault::FaultKind,
        fault_table::FaultName,
        plan::{CodeSite, Meanwhile, PlannedFault, SiteEffect, SiteFault, ThreadSites},
    },
    record::tally::Topic,
};

/// The time after a restart during which a node counts as recovering, in microseconds.
const RECOVERY_US: u64 = 2_000_000;

/// The time for which a thread waits at its site for an effect on its entire node. That begins after the step, which may take 1 ms.
const HOLD_US: u64 = 2_000;

/// The downtime of a node that crashes during an effect, in microseconds.
const DOWNTIME_US: u64 = 20_000;

impl<S: HasInvariants> World<S> {
    /// Watches sites until the load ends at this time, or with `None` no more.
    pub fn watch_sites(&mut self, until_us: Option<u64>) {
        self.sites.watched_until_us = until_us;
        self.publish_sites();
    }

    /// Lets each volume know at which sites it must crash, and each program at which a thread must stall.
    fn publish_sites(&mut self) {
        let watched_until_us = self.sites.watched_until_us;
        for node in self.hosts.nodes() {
            let armed = || self.sites.armed.iter().filter(|fault| fault.nodes.contains(&node));

            let crashes = armed().filter_map(|fault| match fault.effect {
                SiteEffect::PowerFailure | SiteEffect::PowerFailureOfAll => {
                    Some((fault.site, false))
                }
                SiteEffect::Kill => Some((fault.site, true)),
                SiteEffect::Pause
                | SiteEffect::Isolation
                | SiteEffect::LostMessage
                | SiteEffect::Reset
                | SiteEffect::GracefulStop
                | SiteEffect::Stall => None,
            });
            if let Some(volume) = self.volume(node) {
                volume.watch_sites(crashes.collect(), self.sites.are_literal);
            }

            let stall = |fault: &SiteFault| {
                (
                    fault.site,
                    if fault.effect == SiteEffect::Stall { fault.effect_us } else { HOLD_US },
                )
            };
            if let Some(host) = self.hosts.get(node) {
                let awaited = armed().map(stall).collect();
                host.io.0.borrow_mut().thread_sites = ThreadSites { watched_until_us, awaited };
            }
        }
    }

    pub(super) fn arm_site(&mut self, fault: &SiteFault, on: bool) {
        if on {
            self.sites.armed.push(fault.clone());
            // The plan of a test's own `System` does not say when its load ends.
            self.sites.watched_until_us.get_or_insert(u64::MAX);
        } else {
            self.sites.armed.extract_if(.., |other| other == fault).next();
        }
        self.publish_sites();
    }

    pub(super) fn pass_file_sites(&mut self, node: u32, activity: &Activity) {
        self.sites.unanswered_changes.insert(node);
        self.sites.unsent_fsyncs.extend(activity.has_fsync.then_some(node));

        // A crash whose time has passed stays in the list, from which the verdict reports it.
        let is_due = |(own, crash): &mut (u32, PlannedFault)| *own == node && crash.at_us > self.at;
        let crashes = self.sites.conditional_crashes.extract_if(.., is_due);
        self.sites.triggered.extend(crashes.map(|(_, crash)| crash));

        for site in &activity.sites {
            self.pass_site(node, *site, None);
        }
    }

    /// Passes the sites of the log lines, the calls, the messages and the replies of the step that a node has just taken.
    pub(super) fn pass_sites_of_step(&mut self, node: u32) {
        let Some(host) = self.hosts.get(node) else { return };
        let mut shared = host.io.0.borrow_mut();

        let mut sites: Vec<_> = shared.marks.drain(..).map(|site| (site, None)).collect();

        // The pieces of a fragmented stream start anywhere.
        for (to, message) in
            shared.effects.messages.iter().filter(|_| shared.conditions.fragmentation == 0)
        {
            let segment = S::summarize_segment(message);
            if segment.is_none_or(|segment| !segment.is_control) {
                let site = match &segment {
                    None => CodeSite::Send(0),
                    Some(segment) if self.sites.are_literal => message_sites::literal_site(segment),
                    Some(segment) => self.sites.messages.pass(node, *to, segment),
                };
                sites.push((site, Some(*to)));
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

    fn occasion(&self, node: u32) -> Occasion {
        let is_in_recovery = self
            .hosts
            .get(node)
            .is_some_and(|host| host.starts > 1 && host.clock.uptime_us(self.at) < RECOVERY_US);

        if is_in_recovery {
            return Occasion::Recovery;
        }
        let action = self.sites.running_actions.get(&node).copied();
        action.or(self.sites.wake).unwrap_or(Occasion::Load)
    }

    fn record_pass(&mut self, node: u32, site: CodeSite, has_fault: bool) {
        let pass = Pass { node, site, occasion: self.occasion(node) };
        let sites = &mut self.sites;

        let is_visible = matches!(site, CodeSite::Log(_) | CodeSite::File(_) | CodeSite::Send(_));
        let is_new = |occasion| !sites.passed.contains_key(&Pass { occasion, ..pass });
        if sites.wake.is_some() && is_visible && is_new(pass.occasion) && is_new(Occasion::Load) {
            sites.last_unusual_us = self.at;
        }

        let first = PassRecord { first_us: self.at, faults: 0 };
        sites.passed.entry(pass).or_insert(first).faults += u64::from(has_fault);
    }

    /// Records a site, and triggers the first fault that waits for it.
    fn pass_site(&mut self, node: u32, site: CodeSite, receiver: Option<u32>) {
        let is_awaited = |fault: &mut SiteFault| fault.site == site && fault.nodes.contains(&node);
        let fault = self.sites.armed.extract_if(.., is_awaited).next();

        // No run passes an instruction unless a fault waits for it.
        let is_learned =
            self.sites.watched_until_us.is_some() && !matches!(site, CodeSite::Instruction(_));
        if is_learned && (fault.is_some() || self.sites.passed.len() < MAX_SITES) {
            self.record_pass(node, site, fault.is_some());
        }

        let Some(fault) = fault else { return };
        self.log.annotate(self.at, || Annotation::SiteReached(fault.clone()));
        self.trigger_effect(&fault, node, receiver);
        for meanwhile in &fault.meanwhile {
            self.trigger_meanwhile(meanwhile, fault.effect_us, node);
        }
        if matches!(site, CodeSite::File(_)) {
            self.tally.add(Topic::Fault, FaultName::FileCrashPoint.name());
        }
        self.publish_sites();
    }

    fn trigger_effect(&mut self, fault: &SiteFault, node: u32, receiver: Option<u32>) {
        let kinds: Vec<FaultKind> = match (fault.effect, receiver) {
            (SiteEffect::PowerFailure, _) => vec![FaultKind::Crash(vec![node])],
            (SiteEffect::PowerFailureOfAll, _) => vec![FaultKind::CrashAll],
            (SiteEffect::Kill, _) => vec![FaultKind::Kill(vec![node])],
            (SiteEffect::GracefulStop, _) => vec![FaultKind::GracefulStop(node)],
            (SiteEffect::Pause, _) => vec![FaultKind::Pause(node)],
            (SiteEffect::Isolation, _) => vec![FaultKind::Partition(vec![node])],
            (SiteEffect::LostMessage, Some(peer)) => {
                vec![FaultKind::StreamReset(peer, node), FaultKind::StreamReset(node, peer)]
            }
            (SiteEffect::Reset, Some(to)) => {
                // The step's messages are not sent yet, so this one can still be copied.
                self.copies.expect(CopyKey { from: node, to, sent_us: self.at });
                let reset = FaultKind::ConnectionReset { from: node, to, sent_us: self.at };
                return self.trigger(fault.effect_us, 0, reset);
            }
            (SiteEffect::LostMessage | SiteEffect::Reset, None) => Vec::new(),
            // The supervisor has already stalled the thread.
            (SiteEffect::Stall, _) => {
                self.log_stall(node, fault.effect_us);
                return self.tally.add(Topic::Fault, FaultName::ThreadStall.name());
            }
        };

        for kind in kinds {
            self.trigger(0, fault.effect_us, kind);
        }
    }

    fn trigger_meanwhile(&mut self, meanwhile: &Meanwhile, effect_us: u64, node: u32) {
        let crash = match *meanwhile {
            Meanwhile::Requests(count) => {
                self.sites.wanted_requests = self.sites.wanted_requests.saturating_add(count);
                return;
            }
            Meanwhile::Action(ref name, at) => {
                return self.sites.wanted_actions.push((name.clone(), at));
            }
            Meanwhile::Reset(one, other) => {
                self.trigger(effect_us / 4, 0, FaultKind::StreamReset(one, other));
                return self.trigger(effect_us / 4, 0, FaultKind::StreamReset(other, one));
            }
            Meanwhile::Kill => FaultKind::Kill(vec![node]),
            Meanwhile::PowerFailure => FaultKind::Crash(vec![node]),
        };

        // A late crash gives the node's other threads the most time to persist the half-done work.
        let at_us = self.at + 1 + effect_us - effect_us / 8;
        self.sites.conditional_crashes.push((node, PlannedFault::new(at_us, DOWNTIME_US, crash)));
    }

    fn trigger(&mut self, delay_us: u64, for_us: u64, kind: FaultKind) {
        self.sites.triggered.push(PlannedFault::new(self.at + 1 + delay_us, for_us, kind));
    }
}
