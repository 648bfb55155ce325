//! The order in which seeds visit the sites of the programs, with each effect.
//!
//! A rename that occurs once in a run gets as many faults as an append that occurs a thousand times. See CrashTuner (Lu and others,
//! 2019) and Legolas (Wu and others, 2024).
//!
//! Sites form *groups* by their role, their occasion and their kind, with one effect each. A group is dealt before a site, so that
//! a verbose log takes no faults from a few fsyncs. Within a group, every site has its turn before one has another.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::discriminant,
};

use harness::policy::plans::Layout;
use sim_engine::{
    explore::swarm::pick,
    input::{
        fault_table::FaultName,
        plan::{CodeSite, SiteEffect},
    },
    platform::role_site::RoleSite,
    record::costs::Costs,
    util::random::Random,
    world::site_state::Occasion,
};

use super::{
    draws::{deal, spread},
    nemesis::applies,
    settings::ProgramSettings,
};

/// Returns the effects that suit a kind of site, with their weights. Only a crash can come between two file operations.
fn effects(site: CodeSite) -> &'static [(SiteEffect, usize)] {
    use SiteEffect::{
        GracefulStop, Isolation, Kill, Pause, PowerFailure, PowerFailureOfAll, Reset, Stall,
    };

    match site {
        CodeSite::File(_) => &[(PowerFailure, 6), (Kill, 2)],
        CodeSite::Reply => &[(PowerFailure, 4), (PowerFailureOfAll, 4), (Isolation, 1)],
        CodeSite::Ack => &[(Reset, 3), (PowerFailure, 1), (PowerFailureOfAll, 2)],
        CodeSite::Send(_) => {
            &[(Reset, 5), (Pause, 2), (Isolation, 1), (Kill, 1), (GracefulStop, 1)]
        }
        CodeSite::Log(_) => &[(Kill, 1), (Pause, 1)],
        CodeSite::Call(_) => &[(Stall, 8), (Kill, 1), (GracefulStop, 1)],
        CodeSite::Instruction(_) => &[(Stall, 6)],
    }
}

/// Returns the factor of a weight. Crashes are more frequent where a restart is cheap, and the other effects where it is costly.
fn cost_factor(site: RoleSite, effect: SiteEffect, costs: &Costs) -> usize {
    /// The cost of a restart that is about that of the rest of an episode, in system calls.
    const CHEAP_RESTART: u64 = 1_000;

    let is_cheap = costs.restart <= CHEAP_RESTART;
    match (site.occasion, site.site) {
        // Such a reset hits a handshake, which any other reset brings about.
        (Occasion::Recovery | Occasion::Outage(_), _) if effect == SiteEffect::Reset => 3,
        (Occasion::Recovery | Occasion::Outage(_), _) => 1,
        // Faults at planned times aim at the wake of an action too.
        (Occasion::Action { role, .. }, _) if role != site.role => 1,
        // Such a stall may end with a crash or not.
        (_, CodeSite::Instruction(_)) => 4,
        _ if is_cheap && effect.restarts() => 12,
        _ if is_cheap || effect.restarts() => 4,
        _ => 6,
    }
}

/// A site with an effect.
#[derive(Clone, Copy)]
pub(super) struct Target {
    pub(super) site: RoleSite,
    pub(super) effect: SiteEffect,
}

#[derive(Clone)]
struct Group {
    sites: Vec<RoleSite>,
    effect: SiteEffect,
    weight: usize,
}

pub(super) struct Targets {
    groups: Vec<Group>,
    /// The index of each group, as often as its weight, and evenly spread.
    cards: Vec<usize>,
}

impl Targets {
    /// Groups some sites with the effects that the test allows there.
    pub(super) fn new(
        sites: &BTreeSet<RoleSite>,
        settings: &ProgramSettings,
        layout: &Layout<'_>,
    ) -> Self {
        let sites = with_instructions(with_simplest_occasions(sites), layout);
        let key = |it: &RoleSite| (it.role, it.occasion, discriminant(&it.site));

        let mut groups = Vec::new();
        for same in sites.chunk_by(|one, other| key(one) == key(other)) {
            let RoleSite { role, site, .. } = same[0];
            if matches!(site, CodeSite::File(_)) && !settings.allows(FaultName::FileCrashPoint) {
                continue;
            }

            let node = *layout.topology.initial(role).start();
            let allowed = effects(site)
                .iter()
                .filter(|(effect, _)| applies((*effect).into(), node, settings, layout));
            for &(effect, weight) in allowed {
                let factor = cost_factor(same[0], effect, &settings.steering.costs);
                let weight = weight * factor * settings.steering.weight(effect.into()) as usize;
                groups.push(Group { sites: same.to_vec(), effect, weight });
            }
        }

        Self::of_groups(groups)
    }

    fn of_groups(groups: Vec<Group>) -> Self {
        let lots = |(index, group): (usize, &Group)| std::iter::repeat_n(index, group.weight);
        let cards = spread(groups.iter().enumerate().flat_map(lots));
        Self { groups, cards }
    }

    /// Returns the targets without the resets, and the resets. If all are resets, they stay.
    pub(super) fn split_resets(self) -> (Self, Self) {
        let (resets, others): (Vec<_>, Vec<_>) =
            self.groups.into_iter().partition(|group| group.effect == SiteEffect::Reset);
        let (first, second) = if others.is_empty() { (resets, others) } else { (others, resets) };
        (Self::of_groups(first), Self::of_groups(second))
    }

    /// Returns the crashes at the sites that a role passes under load.
    pub(super) fn crashes_under_load(&self, role: usize) -> Self {
        let is_wanted = |group: &&Group| {
            let site = group.sites[0];
            group.effect.is_crash() && site.role == role && site.occasion == Occasion::Load
        };
        Self::of_groups(self.groups.iter().filter(is_wanted).cloned().collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.cards.is_empty()
    }

    /// Returns the targets at a position of the series that all seeds share: one, or this many if they are stalls at calls.
    pub(super) fn deal(&self, position: u64, stalls: u64) -> Vec<Target> {
        let size = self.cards.len() as u64;
        let (earlier, rest) = self.cards.split_at((position % size) as usize);
        let index = rest[0];
        let group = &self.groups[index];

        let turns_in_deck = earlier.iter().filter(|other| **other == index).count() as u64;
        let turn = (position / size).wrapping_mul(group.weight as u64).wrapping_add(turns_in_deck);

        let effect = group.effect;
        let is_call = matches!(group.sites[0].site, CodeSite::Call(_));
        let count = if is_call && effect == SiteEffect::Stall { stalls } else { 1 };
        let turns = (0..count).map(|further| turn.wrapping_mul(count).wrapping_add(further));
        let sites = turns.map(|turn| deal(&group.sites, &format!("sites {index}"), turn));
        sites.map(|site| Target { site, effect }).collect()
    }

    pub(super) fn draw(&self, random: &mut Random) -> Target {
        let group = &self.groups[pick(&self.cards, random)];
        Target { site: pick(&group.sites, random), effect: group.effect }
    }

    /// Draws another site of the group of a target.
    pub(super) fn draw_neighbor(&self, target: Target, random: &mut Random) -> RoleSite {
        let group = self.groups.iter().find(|group| group.sites.contains(&target.site));
        group.map_or(target.site, |group| pick(&group.sites, random))
    }
}

/// Keeps each site only with the occasion that is the cheapest to bring about. A node also serves while it runs an action.
fn with_simplest_occasions(sites: &BTreeSet<RoleSite>) -> BTreeSet<RoleSite> {
    let rank = |occasion| match occasion {
        Occasion::Load => 0,
        Occasion::Action { .. } => 1,
        Occasion::Recovery => 2,
        Occasion::Outage(_) => 3,
    };

    let mut simplest = BTreeMap::new();
    for site in sites {
        let known = simplest.entry((site.role, site.site)).or_insert(*site);
        if rank(site.occasion) < rank(known.occasion) {
            *known = *site;
        }
    }
    simplest.into_values().collect()
}

/// Adds a site of instructions wherever a server has sites of calls, and sorts all.
fn with_instructions(mut sites: BTreeSet<RoleSite>, layout: &Layout<'_>) -> Vec<RoleSite> {
    let has_threads = |site: &&RoleSite| {
        // A survey shows the instructions, so the occasion must come twice on one node.
        let is_repeatable = match site.occasion {
            Occasion::Load => true,
            Occasion::Action { role, .. } => role == site.role,
            Occasion::Recovery | Occasion::Outage(_) => false,
        };
        matches!(site.site, CodeSite::Call(_))
            && is_repeatable
            && layout.roles[site.role].is_under_test()
    };
    let instruction = |site: &RoleSite| RoleSite { site: CodeSite::Instruction(0), ..*site };
    let instructions: Vec<_> = sites.iter().filter(has_threads).map(instruction).collect();

    sites.extend(instructions);
    sites.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(sites: impl Iterator<Item = CodeSite>, effect: SiteEffect, weight: usize) -> Group {
        let sites = sites.map(|site| RoleSite { role: 0, occasion: Occasion::Load, site });
        Group { sites: sites.collect(), effect, weight }
    }

    #[test]
    fn verbose_log_takes_only_its_share_and_no_site_repeats_early() {
        let targets = Targets::of_groups(vec![
            group((0..6).map(CodeSite::File), SiteEffect::Kill, 3),
            group((0..500).map(CodeSite::Log), SiteEffect::Pause, 1),
        ]);

        for first in [0, 8_000] {
            let dealt: BTreeSet<_> =
                (first..first + 8).map(|at| targets.deal(at, 1)[0].site.site).collect();
            let files = dealt.iter().filter(|site| matches!(site, CodeSite::File(_))).count();
            assert_eq!((files, dealt.len()), (6, 8), "{dealt:?}");
        }
    }

    #[test]
    fn stalls_that_share_a_position_take_consecutive_sites() {
        let targets =
            Targets::of_groups(vec![group((0..12).map(CodeSite::Call), SiteEffect::Stall, 2)]);
        let dealt = (0..3).flat_map(|at| targets.deal(at, 4)).map(|it| it.site.site);
        assert_eq!(BTreeSet::from_iter(dealt).len(), 12);
    }

    #[test]
    fn site_of_the_load_is_not_taken_for_that_of_an_action() {
        let site = |occasion, number| RoleSite { role: 0, occasion, site: CodeSite::Call(number) };
        let passed = [
            site(Occasion::Load, 1),
            site(Occasion::Action { role: 0, task: 0 }, 1),
            site(Occasion::Action { role: 0, task: 0 }, 2),
            site(Occasion::Recovery, 2),
        ];
        assert_eq!(with_simplest_occasions(&passed.into()), [passed[0], passed[2]].into());
    }
}
