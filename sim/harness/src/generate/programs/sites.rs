//! Faults that are spread evenly over the sites of the programs, and not over time.
//!
//! A rename that occurs once in a run then gets as many faults as an append that occurs a thousand times. See CrashTuner (Lu
//! and others, 2019) and Legolas (Wu and others, 2024).

use std::{collections::BTreeSet, ops::Range};

use super::nemesis::{Nemesis, RESTART_US};
use crate::{
    explore::swarm::pick,
    input::{
        fault_table::FaultType,
        plan::{CodeSite, PlannedKind, SiteEffect, SiteFault},
    },
    node::role_site::RoleSite,
};

/// The number of outages that wait for a site in each round. Many sites are never reached.
const OUTAGES_PER_ROUND: usize = 2;

/// The number of messages that are lost on the links between roles in each round. That costs no restart.
const LOSSES_PER_ROUND: usize = 3;

const CRASHES: [FaultType; 4] =
    [FaultType::Crash, FaultType::Crash, FaultType::ProcessCrash, FaultType::ProcessCrash];
const ANY_OUTAGE: [FaultType; 6] = [
    FaultType::Crash,
    FaultType::Crash,
    FaultType::CrashAll,
    FaultType::ProcessCrash,
    FaultType::Pause,
    FaultType::Partition,
];

impl Nemesis<'_> {
    pub(super) fn add_site_faults(&mut self, sites: &BTreeSet<RoleSite>) {
        // A group is drawn first, so that a verbose log takes no faults from a few fsyncs.
        let mut groups: Vec<Vec<RoleSite>> = Vec::new();
        let all = Vec::from_iter(sites.iter().copied());
        for group in all.chunk_by(|one, other| {
            one.role == other.role
                && std::mem::discriminant(&one.site) == std::mem::discriminant(&other.site)
        }) {
            let shares = match group[0].site {
                CodeSite::File(_) => {
                    2 * usize::from(self.settings.allows(FaultType::FileCrashPoint))
                }
                CodeSite::Send(_) | CodeSite::Log(_) | CodeSite::Reply => 1,
            };
            groups.extend(std::iter::repeat_n(group.to_vec(), shares));
        }

        let mut sends = groups.clone();
        sends.retain(|group| {
            matches!(group[0].site, CodeSite::Send(_))
                && self.settings.allows(FaultType::StreamReset)
        });
        let losses = if sends.len() > 1 { LOSSES_PER_ROUND } else { sends.len() };

        let shape = self.shape;
        for round in &shape.rounds[..shape.rounds.len() - 2] {
            for _ in 0..OUTAGES_PER_ROUND.min(groups.len()) {
                let site = pick(&pick(&groups, &mut self.random), &mut self.random);
                self.add_site_outage(site, round);
            }
            for _ in 0..losses {
                let site = pick(&pick(&sends, &mut self.random), &mut self.random);
                self.arm(site, SiteEffect::LostMessage, 0, round);
            }
        }
    }

    fn add_site_outage(&mut self, site: RoleSite, round: &Range<u64>) {
        let node = self.random.random_range(self.layout.topology.initial(site.role));
        let faults =
            if matches!(site.site, CodeSite::File(_)) { &CRASHES[..] } else { &ANY_OUTAGE };
        let effect = match self.draw_fault(faults, node) {
            Some(FaultType::Crash) => SiteEffect::PowerFailure,
            Some(FaultType::CrashAll) => SiteEffect::PowerFailureOfAll,
            Some(FaultType::ProcessCrash) => SiteEffect::Kill,
            Some(FaultType::Partition) => SiteEffect::Isolation,
            Some(_) => SiteEffect::Pause,
            None => return,
        };

        let is_lasting = matches!(effect, SiteEffect::Isolation | SiteEffect::Pause)
            || effect != SiteEffect::PowerFailureOfAll && self.random.random_bool(0.2);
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
        RoleSite { role, site }: RoleSite,
        effect: SiteEffect,
        effect_us: u64,
        round: &Range<u64>,
    ) {
        let mut nodes = Vec::from_iter(self.layout.topology.initial(role));
        nodes.retain(|node| effect != SiteEffect::PowerFailure || self.power_nodes.contains(node));

        let at_us = self.random.random_range(round.clone());
        self.add(
            at_us,
            self.shape.load_us() - at_us,
            PlannedKind::AtSite(SiteFault { nodes, site, effect, effect_us }),
        );
    }
}
