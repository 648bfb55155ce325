//! The rounds of an aimed run. Each is an *episode*: a fault waits at a site, and the round brings about the occasion of that.

use std::ops::Range;

use sim_engine::{
    explore::swarm::pick,
    input::{
        fault::FaultKind,
        plan::{CodeSite, Meanwhile, SiteEffect, SiteFault},
    },
    platform::{role_site::RoleSite, topology::NodeId},
    world::site_state::Occasion,
};

use super::{nemesis::Nemesis, shape::MIN_ROUND_US};

/// The time between two actions of a burst, or two openings.
const SPACING_US: u64 = 50_000;

/// The way in which a round brings about its site, beside its requests.
pub(super) enum Trigger {
    Load,
    /// The action starts several times, from some time after the requests on. Of several, the first is not meant to reach the site.
    Actions {
        count: u64,
        after_us: u64,
    },
    /// The node restarts at once.
    Restart,
    /// A crash at a site of the load, so that one restart tests two sites.
    Crash(SiteFault),
    /// The node is out for this time.
    Outage {
        for_us: u64,
    },
}

pub(super) struct Episode {
    pub(super) site: RoleSite,
    /// The node that restarts, is out or runs the action, if the occasion needs one.
    pub(super) node: NodeId,
    pub(super) fault: SiteFault,
    /// The sites of further stalls, with their lengths.
    pub(super) companions: Vec<(CodeSite, u64)>,
    /// The resets of single connections that begin to wait during the round. They cost too little to need rounds of their own.
    pub(super) resets: Vec<SiteFault>,
    pub(super) trigger: Trigger,
    pub(super) opening_requests: u32,
}

impl Episode {
    /// Returns the time from the start of its round to that of its fault's wait.
    fn lead_us(&self) -> u64 {
        match self.trigger {
            Trigger::Actions { count: 2.., after_us } if !self.has_survey() => {
                after_us + SPACING_US
            }
            Trigger::Actions { after_us, .. } => after_us,
            Trigger::Load | Trigger::Restart | Trigger::Crash(_) | Trigger::Outage { .. } => 0,
        }
    }

    /// Returns whether its first requests or its first action only show the instructions among which the site is chosen.
    pub(super) fn has_survey(&self) -> bool {
        matches!(self.fault.site, CodeSite::Instruction(_))
    }

    /// Returns the times of its openings, from the start of its round.
    pub(super) fn openings_us(&self) -> Vec<u64> {
        let is_load = matches!(self.trigger, Trigger::Load);
        if is_load && self.has_survey() { vec![1, SPACING_US] } else { vec![1] }
    }

    pub(super) fn has_restart(&self) -> bool {
        self.fault.effect.restarts()
            || self.fault.meanwhile.iter().any(Meanwhile::is_crash)
            || matches!(self.trigger, Trigger::Restart | Trigger::Crash(_) | Trigger::Outage { .. })
    }

    /// Returns the time that it needs, with the recovery from it.
    pub(super) fn length_us(&self, round_us: u64) -> u64 {
        let effect_us = self.fault.effect_us;
        let needs_recovery = self.has_restart() || effect_us >= MIN_ROUND_US;

        let outage_us = if let Trigger::Outage { for_us } = self.trigger { for_us } else { 0 };

        self.lead_us()
            + outage_us
            + effect_us
            + if needs_recovery { round_us } else { MIN_ROUND_US.min(round_us) }
    }
}

impl Nemesis<'_> {
    /// Adds episodes, each in its round.
    pub(super) fn add_episodes(&mut self, episodes: Vec<(Episode, Range<u64>)>) {
        let shape = self.shape;
        for (episode, round) in episodes {
            let round = &round;
            let at_us = (round.start + episode.lead_us()).min(round.end);
            self.add_trigger(&episode, round);

            // A site that the round does not reach may come up in a later one. A long effect would then cut that short.
            let stays = episode.fault.effect_us <= shape.round_us && !episode.has_survey();
            let until_us =
                if stays { shape.load_us() } else { round.end.min(at_us + shape.round_us) };

            let Episode { fault, companions, resets, .. } = episode;
            for (site, effect_us) in companions {
                let second = SiteFault { site, effect_us, meanwhile: Vec::new(), ..fault.clone() };
                self.add(at_us, shape.round_us.min(round.end - at_us), FaultKind::AtSite(second));
            }
            self.add(at_us, until_us - at_us, FaultKind::AtSite(fault));

            for reset in resets {
                self.add_from_round(reset, round);
            }
        }
    }

    fn add_trigger(&mut self, episode: &Episode, round: &Range<u64>) {
        match (&episode.trigger, episode.site.occasion) {
            (&Trigger::Actions { count, after_us }, Occasion::Action { role, task }) => {
                let name = &self.layout.roles[role].duties.tasks[task].name;
                for index in 0..count {
                    let start_us = round.start + after_us + index * SPACING_US;
                    self.start_action(name, episode.node, start_us.min(round.end));
                }
            }
            (Trigger::Restart, _) => self.restart_one(episode.node, round.start),
            (Trigger::Crash(crash), _) => {
                let for_us = self.shape.load_us() - round.start;
                self.add(round.start, for_us, FaultKind::AtSite(crash.clone()));
            }
            (&Trigger::Outage { for_us }, _) => {
                self.take_out_one(episode.node, round.start, for_us)
            }
            (Trigger::Load | Trigger::Actions { .. }, _) => {}
        }
    }

    /// Lets a fault wait from some time in a round to the end of the load.
    fn add_from_round(&mut self, fault: SiteFault, round: &Range<u64>) {
        let at_us = self.random.random_range(round.clone());
        self.add(at_us, self.shape.load_us() - at_us, FaultKind::AtSite(fault));
    }

    /// Loses, once in each round, a role's confirmation of a write to another role, which must then retry or fail.
    pub(super) fn add_lost_acks(&mut self) {
        let sites = &self.settings.steering.sites;
        let acks: Vec<_> = sites.iter().filter(|it| it.site == CodeSite::Ack).collect();
        if self.layout.has_one_role() || acks.is_empty() {
            return;
        }

        for round in self.shape.inner_rounds() {
            let fault = SiteFault {
                nodes: self.layout.topology.initial(pick(&acks, &mut self.random).role).collect(),
                site: CodeSite::Ack,
                effect: SiteEffect::Reset,
                effect_us: 0,
                meanwhile: Vec::new(),
            };
            self.add_from_round(fault, round);
        }
    }
}
