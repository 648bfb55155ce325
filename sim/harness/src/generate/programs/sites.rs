//! Faults that are spread evenly over the sites of the programs, and not over time.
//!
//! A rename that occurs once in a run then gets as many faults as an append that occurs a thousand times. See CrashTuner (Lu
//! and others, 2019) and Legolas (Wu and others, 2024).

use std::{collections::BTreeSet, ops::Range};

use strum::VariantArray as _;

use super::nemesis::{Nemesis, RESTART_US};
use crate::{
    explore::swarm::pick,
    input::{
        fault_table::FaultType,
        plan::{CodeSite, PlannedKind, SiteEffect, SiteFault},
    },
    platform::role_site::RoleSite,
};

/// The number of outages that wait for a site in each round. Many sites are never reached.
const OUTAGES_PER_ROUND: usize = 2;

/// The number of messages that are lost on the links between roles in each round. That costs no restart.
const LOSSES_PER_ROUND: usize = 2;

/// The share of the crashes of one node after which it stays down for a round, and does not restart at once.
const LASTING_SHARE: f64 = 0.2;

/// Returns the odds of an effect among the outages at a site. Only a crash can come between two file operations.
fn odds(effect: SiteEffect, site: CodeSite) -> usize {
    let [at_file, at_reply, elsewhere] = match effect {
        SiteEffect::PowerFailure => [2, 1, 2],
        SiteEffect::PowerFailureOfAll => [0, 2, 1],
        SiteEffect::Kill => [1, 0, 1],
        SiteEffect::Pause => [0, 0, 1],
        SiteEffect::Isolation => [0, 1, 1],
        // It is no outage, and has lots of its own.
        SiteEffect::LostMessage => [0, 0, 0],
    };
    match site {
        CodeSite::File(_) => at_file,
        CodeSite::Reply => at_reply,
        CodeSite::Send(_) | CodeSite::Ack | CodeSite::Log(_) => elsewhere,
    }
}

impl Nemesis<'_> {
    pub(super) fn add_site_faults(&mut self, sites: &BTreeSet<RoleSite>) {
        let all = Vec::from_iter(sites.iter().copied());
        let crashes_in_steps = self.settings.allows(FaultType::FileCrashPoint);
        let for_outages = weighted_groups(&all, |it| match (it.site, it.is_in_recovery) {
            (CodeSite::File(_), _) if !crashes_in_steps => 0,
            (CodeSite::File(_), false) => 8,
            (CodeSite::Reply, false) => 4,
            (CodeSite::File(_), true) | (_, false) => 2,
            (_, true) => 1,
        });
        let for_losses = weighted_groups(&all, |it| match it.site {
            _ if !self.settings.allows(FaultType::StreamReset) => 0,
            CodeSite::Send(_) | CodeSite::Ack if it.is_in_recovery => 1,
            CodeSite::Send(_) | CodeSite::Ack => 4,
            CodeSite::File(_) | CodeSite::Log(_) | CodeSite::Reply => 0,
        });
        let losses = if self.has_one_role() { 1 } else { LOSSES_PER_ROUND };

        let shape = self.shape;
        for round in &shape.rounds[..shape.rounds.len() - 2] {
            for _ in 0..OUTAGES_PER_ROUND.min(for_outages.len()) {
                let site = pick(pick(&for_outages, &mut self.random), &mut self.random);
                self.add_site_outage(site, round);
            }
            for _ in 0..losses.min(for_losses.len()) {
                let site = pick(pick(&for_losses, &mut self.random), &mut self.random);
                self.arm(site, SiteEffect::LostMessage, 0, round);
            }
        }
    }

    /// Loses, once in each round, a role's confirmation of a write to another role, which must then retry or fail.
    pub(super) fn add_lost_acks(&mut self) {
        if self.has_one_role() || !self.settings.allows(FaultType::StreamReset) {
            return;
        }

        let is_ack = |it: &RoleSite| it.site == CodeSite::Ack;
        let acks = Vec::from_iter(self.settings.steering.sites.iter().copied().filter(is_ack));
        for round in self.shape.inner_rounds().iter().filter(|_| !acks.is_empty()) {
            let site = pick(&acks, &mut self.random);
            self.arm(site, SiteEffect::LostMessage, 0, round);
        }
    }

    fn has_one_role(&self) -> bool {
        self.roles.len() == 1 && self.layout.clients().is_empty()
    }

    fn add_site_outage(&mut self, site: RoleSite, round: &Range<u64>) {
        let node = self.random.random_range(self.layout.topology.initial(site.role));
        let lots = |&effect| std::iter::repeat_n(effect, odds(effect, site.site));
        let effects: Vec<_> = SiteEffect::VARIANTS.iter().flat_map(lots).collect();
        let Some(effect) = self.draw_fault(&effects, node) else { return };

        let is_lasting = match effect {
            SiteEffect::Isolation | SiteEffect::Pause => true,
            SiteEffect::PowerFailure | SiteEffect::Kill => self.random.random_bool(LASTING_SHARE),
            SiteEffect::PowerFailureOfAll | SiteEffect::LostMessage => false,
        };
        let effect_us = if is_lasting {
            self.draw_length(self.shape.round_us)
        } else {
            self.random.random_range(RESTART_US)
        };
        self.arm(site, effect, effect_us, round);
    }

    /// Lets a fault wait from some time in a round to the end of the load.
    fn arm(
        &mut self,
        RoleSite { role, site, .. }: RoleSite,
        effect: SiteEffect,
        effect_us: u64,
        round: &Range<u64>,
    ) {
        let nodes = self.layout.topology.initial(role).collect();
        let at_us = self.random.random_range(round.clone());
        self.add(
            at_us,
            self.shape.load_us() - at_us,
            PlannedKind::AtSite(SiteFault { nodes, site, effect, effect_us }),
        );
    }
}

/// Groups sorted sites by role and kind, and repeats each group by its weight. A group is drawn before a site, so that a
/// verbose log takes no faults from a few fsyncs.
fn weighted_groups(sites: &[RoleSite], weight: impl Fn(RoleSite) -> usize) -> Vec<&[RoleSite]> {
    let key = |it: &RoleSite| (it.role, it.is_in_recovery, std::mem::discriminant(&it.site));
    let groups = sites.chunk_by(|one, other| key(one) == key(other));
    groups.flat_map(|group| std::iter::repeat_n(group, weight(group[0]))).collect()
}
