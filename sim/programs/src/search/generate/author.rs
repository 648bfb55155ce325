//! The draws of the [episodes](super::episodes) of an aimed run.
//!
//! | Part of the fault | Drawn from |
//! | --- | --- |
//! | Where and what | The [targets](super::sites), in an order that consecutive seeds share |
//! | How long | Microseconds to minutes, evenly in the logarithm |
//! | Meanwhile | Requests, an action, a reset between other nodes and a crash before it ends, each with its own chance |

use std::{
    collections::BTreeSet,
    ops::{Range, RangeInclusive},
};

use harness::{guest::TaskKind, policy::plans::Layout};
use sim_engine::{
    explore::swarm::pick,
    input::{
        fault_table::FaultName,
        plan::{CodeSite, Meanwhile, SiteEffect, SiteFault},
    },
    platform::{role_site::RoleSite, topology::NodeId},
    util::{random::Random, sort},
    world::site_state::Occasion,
};

use super::{
    draws::log_uniform,
    episodes::{Episode, Trigger},
    nemesis::{RESTART_US, applies, draw_bystanders},
    settings::ProgramSettings,
    shape::{LENGTHS_US, MIN_ROUND_US, Opening, Shape, is_long},
    sites::{Target, Targets},
    style::{SIZES, Style},
    wakes::WakeRound,
};

/// The episodes of a run of size one, and of one whose requests the test has fixed.
const EPISODES: RangeInclusive<u64> = 2..=4;
const MAX_FIXED_EPISODES: u64 = 12;
/// The number of such requests for each episode.
const FIXED_REQUESTS: u64 = 2;
/// The maximum number of cheap episodes that count as one.
const MAX_STALLS_PER_POSITION: u64 = 4;
/// The requests of an episode beside its opening.
const FURTHER_REQUESTS: u64 = 4;
/// For this many targets of the probe, a run gets one that only its seed has passed.
const TARGETS_PER_LEARNED: usize = 4;
/// The length of a run at which it gets no further episode, in microseconds.
const MAX_LOAD_US: u64 = 1_800_000_000;

/// The share of the crashes after which the node stays down, and does not restart at once.
const LASTING_SHARE: f64 = 0.2;
/// The share of the recoveries that follow a crash at a site, and not a plain restart.
const SITE_CRASH_SHARE: f64 = 0.75;
/// The share of the short stalls at a call beside which another thread stalls too.
const COMPANION_SHARE: f64 = 0.3;
/// The further threads that stall during a long stall, whose waiting they share, and the requests that must reach their sites.
const LONG_COMPANIONS: usize = 3;
const LONG_OPENING: u32 = 10;

/// The shares of the delays and graceful stops during which requests are sent, an action starts, and other nodes lose their connections.
const REQUESTS_SHARE: f64 = 0.65;
const ACTION_SHARE: f64 = 0.2;
const RESET_SHARE: f64 = 0.4;
/// The shares of the stalls that end with a crash.
const INSTRUCTION_CRASH_SHARE: f64 = 0.75;
const CALL_CRASH_SHARE: f64 = 0.15;

/// The least length in which other work can get done, and the lengths in which periodic work precedes a crash.
const MIN_BUSY_US: u64 = 8_000;
const BEFORE_CRASH_US: RangeInclusive<u64> = 125_000..=2_000_000;
/// The delays of a reset that follows its message.
const RESET_DELAYS_US: RangeInclusive<u64> = 250..=64_000;
/// The times by which requests precede an action, and the share of the actions that start with them instead.
const ACTION_DELAYS_US: RangeInclusive<u64> = 8_000..=64_000;
const SIMULTANEOUS_SHARE: f64 = 0.25;
/// The size of a burst of actions that costs no more than this many requests.
const ACTION_BURST: u64 = 4;
const REQUESTS_PER_BURST: u64 = 16;
/// The last round of a run that ends early.
const EARLY_END_US: u64 = 50_000;

/// The shape of a run, and the aimed faults of its rounds.
pub(super) struct Outline {
    pub(super) shape: Shape,
    pub(super) wakes: Vec<(WakeRound, Range<u64>)>,
    pub(super) episodes: Vec<(Episode, Range<u64>)>,
}

impl From<Shape> for Outline {
    fn from(shape: Shape) -> Self {
        Self { shape, wakes: Vec::new(), episodes: Vec::new() }
    }
}

/// The source of the episodes of one run.
pub(super) struct Author<'a> {
    pub(super) settings: &'a ProgramSettings,
    pub(super) layout: &'a Layout<'a>,
    pub(super) style: &'a Style,
    pub(super) round_us: u64,
    pub(super) random: Random,
}

impl Author<'_> {
    /// Draws the outline of a run. `learned` has the sites that the seed's earlier runs have passed.
    pub(super) fn draw(&mut self, seed: u64, round: u32, learned: &BTreeSet<RoleSite>) -> Outline {
        let Self { settings, layout, style, round_us, .. } = *self;
        let fixed = (!settings.varies_duration(style))
            .then(|| Shape::of_fixed_duration(settings, round_us, 0));
        let (first, count) = self.positions(seed, round, fixed.as_ref());

        let mut episodes = self.draw_episodes(first, count, learned);
        let mut total_us = 0;
        episodes.retain(|episode| {
            total_us += episode.length_us(round_us);
            total_us <= MAX_LOAD_US
        });
        if style.ends_early {
            episodes.truncate(1);
        }
        // A restart would cure a client that a reset has left stuck.
        if style.has_resets {
            sort::by_key(&mut episodes, |episode| !episode.has_restart());
        }

        // These come first, because a cluster that is still recovering may refuse an action.
        let has_wakes = fixed.is_none() && !style.ends_early && settings.allows(FaultName::AtSite);
        let wakes = if has_wakes {
            WakeRound::deal(settings, layout, style, seed, &mut self.random)
        } else {
            Vec::new()
        };

        let shape = fixed.unwrap_or_else(|| {
            let mut lengths = Vec::from_iter(wakes.iter().map(|wake| wake.length_us(round_us)));
            lengths.extend(episodes.iter().map(|episode| episode.length_us(round_us)));
            if lengths.is_empty() {
                lengths.push(round_us);
            }
            let last_us = if style.ends_early { EARLY_END_US } else { round_us / 2 };
            Shape::of_lengths(round_us, &lengths, last_us, 0)
        });

        let (first_rounds, other_rounds) = shape.inner_rounds().split_at(wakes.len());
        let mut outline = Outline {
            wakes: wakes.into_iter().zip(first_rounds.to_vec()).collect(),
            episodes: episodes.into_iter().zip(other_rounds.to_vec()).collect(),
            shape,
        };
        self.add_requests(&mut outline);
        outline
    }

    /// Returns the run's first position in the series of targets, and the number that it takes. Those of the next seed follow.
    fn positions(&self, seed: u64, round: u32, fixed: Option<&Shape>) -> (u64, u64) {
        let settings = self.settings;
        let costs = &settings.steering.costs;
        // Each further aimed run of the seeds has a part of the series to itself.
        let base = u64::from(round - 1) << 48;

        let same_count = match fixed {
            Some(shape) => Some(shape.inner_rounds().len() as u64),
            None if settings.steering.varies_requests => None,
            None => Some(
                (u64::from(settings.operations) / FIXED_REQUESTS)
                    .clamp(*EPISODES.start(), MAX_FIXED_EPISODES),
            ),
        };
        if let Some(count) = same_count {
            return (base.wrapping_add(seed.wrapping_mul(count)), count);
        }

        // About half of the episodes have a crash.
        let recovery_us = MIN_ROUND_US.max(1_000 * settings.steering.recovery_ms);
        let cost =
            costs.restart / 2 + costs.of_time(recovery_us) + 2 * FURTHER_REQUESTS * costs.request;
        let unit = (settings.budget() / cost.max(1)).clamp(*EPISODES.start(), *EPISODES.end());

        let cycle = SIZES.len() as u64;
        let in_cycle: u64 = SIZES[..(seed % cycle) as usize].iter().sum();
        let earlier = (seed / cycle).wrapping_mul(SIZES.iter().sum()).wrapping_add(in_cycle);
        (base.wrapping_add(earlier.wrapping_mul(unit)), self.style.size * unit)
    }

    pub(super) fn draw_episodes(
        &mut self,
        first: u64,
        count: u64,
        learned: &BTreeSet<RoleSite>,
    ) -> Vec<Episode> {
        let Self { settings, layout, .. } = *self;
        if !settings.allows(FaultName::AtSite) {
            return Vec::new();
        }

        let probed = &settings.steering.sites;
        let known: BTreeSet<_> = sort::set(probed.iter().map(|it| (it.role, it.site)));
        let is_new = |it: &&RoleSite| !known.contains(&(it.role, it.site));
        let new = learned.iter().filter(is_new).copied().collect();
        let (new, new_resets) = Targets::new(&new, settings, layout).split_resets();
        let (probed, resets) = Targets::new(probed, settings, layout).split_resets();

        let stalls = self.stalls_per_position();
        let mut episodes = Vec::new();
        for index in 0..count {
            let position = first.wrapping_add(index);
            if !probed.is_empty() {
                for (turn, target) in probed.deal(position, stalls).into_iter().enumerate() {
                    let mut episode = self.draw_episode(target, &probed);
                    if turn == 0 {
                        episode.resets = self.draw_resets(position, &resets);
                    }
                    episodes.push(episode);
                }
            }
            let is_turn_of_new =
                probed.is_empty() || (index as usize).is_multiple_of(TARGETS_PER_LEARNED);
            if is_turn_of_new && !new.is_empty() {
                let target = new.draw(&mut self.random);
                let mut episode = self.draw_episode(target, &new);
                episode.resets = self.draw_resets(position, &new_resets);
                episodes.push(episode);
            }
        }
        episodes
    }

    /// Returns the number of stalls at calls that together cost about half as much as a restart.
    fn stalls_per_position(&self) -> u64 {
        let Self { settings, style, .. } = *self;
        if !settings.varies_duration(style) || !settings.steering.varies_requests {
            return 1;
        }

        let costs = &settings.steering.costs;
        let cost = costs.of_time(MIN_ROUND_US) + 2 * FURTHER_REQUESTS * costs.request;
        (costs.restart / 2 / cost.max(1)).clamp(1, MAX_STALLS_PER_POSITION)
    }

    /// Draws the resets of the episode at a position. A connection between two roles has more state to lose than one between peers.
    fn draw_resets(&mut self, position: u64, targets: &Targets) -> Vec<SiteFault> {
        if !self.style.has_resets || targets.is_empty() {
            return Vec::new();
        }

        let count = if self.layout.has_one_role() { 1 } else { 3 };
        let positions = (0..count).map(|index| position.wrapping_mul(count).wrapping_add(index));
        let dealt = positions.flat_map(|position| targets.deal(position, 1));
        dealt.map(|target| self.draw_plain_fault(target)).collect()
    }

    /// Draws a fault during which nothing else is planned.
    fn draw_plain_fault(&mut self, Target { site, effect }: Target) -> SiteFault {
        SiteFault {
            nodes: self.layout.topology.initial(site.role).collect(),
            site: site.site,
            effect,
            effect_us: self.draw_effect_us(effect, &[]),
            meanwhile: Vec::new(),
        }
    }

    fn draw_episode(&mut self, target: Target, targets: &Targets) -> Episode {
        let Target { site, effect } = target;
        let members = self.layout.topology.initial(site.role);
        let acting_role = match site.occasion {
            Occasion::Load | Occasion::Recovery => site.role,
            Occasion::Action { role, .. } | Occasion::Outage(role) => role,
        };
        let acting_node = self.random.random_range(self.layout.topology.initial(acting_role));
        let node = if acting_role == site.role {
            acting_node
        } else {
            self.random.random_range(members.clone())
        };

        let meanwhile = self.draw_meanwhile(target, node);
        let effect_us = self.draw_effect_us(effect, &meanwhile);
        let (nodes, code_site) = match site.site {
            // Breakpoints are costly, so only one node gets them.
            CodeSite::Instruction(_) => {
                (vec![node], CodeSite::Instruction(self.random.random_range(0..=u32::MAX)))
            }
            other => (members.collect(), other),
        };

        let is_call_stall = effect == SiteEffect::Stall && matches!(code_site, CodeSite::Call(_));
        let has_long_stalls = is_call_stall && is_long(effect_us, self.round_us);
        let mut companions = Vec::new();
        if has_long_stalls {
            let sites = std::iter::repeat_with(|| targets.draw_neighbor(target, &mut self.random));
            companions.extend(sites.take(LONG_COMPANIONS).map(|it| (it.site, effect_us)));
        } else if is_call_stall && self.random.random_bool(COMPANION_SHARE) {
            let other = targets.draw_neighbor(target, &mut self.random);
            let length_us = log_uniform(*LENGTHS_US.start()..=MIN_ROUND_US, &mut self.random);
            companions.push((
                other.site,
                length_us.min(self.settings.max_length_us(self.style, self.round_us)),
            ));
        }

        let trigger = self.draw_trigger(site, targets);
        let usual = self.settings.clients;
        let many = self.style.clients.max(2 * usual);
        // Requests that a crash interrupts have no outcome, and so explain away a lost write.
        let openings = match trigger {
            Trigger::Actions { .. } => [0, 2, usual, usual],
            Trigger::Restart => [0; 4],
            Trigger::Outage { .. } => [0, 1, 2, usual],
            Trigger::Crash(_) => [1, 1, 1, usual],
            Trigger::Load if effect.is_crash() => [1, 1, 1, usual],
            Trigger::Load if has_long_stalls => [LONG_OPENING; 4],
            Trigger::Load => [2, usual, usual, many],
        };

        Episode {
            site,
            node: acting_node,
            companions,
            resets: Vec::new(),
            trigger,
            opening_requests: pick(&openings, &mut self.random),
            fault: SiteFault { nodes, site: code_site, effect, effect_us, meanwhile },
        }
    }

    fn draw_trigger(&mut self, site: RoleSite, targets: &Targets) -> Trigger {
        match site.occasion {
            Occasion::Load => Trigger::Load,
            Occasion::Outage(_) => {
                let wake_us = self.settings.steering.wakes.get(&site.occasion).copied();
                let max_us = self.settings.max_length_us(self.style, self.round_us);
                Trigger::Outage { for_us: wake_us.unwrap_or(0).max(self.round_us).min(max_us) }
            }
            Occasion::Action { .. } => {
                let is_simultaneous = self.random.random_bool(SIMULTANEOUS_SHARE);
                let delay_us = log_uniform(ACTION_DELAYS_US, &mut self.random);
                let after_us = if is_simultaneous { 0 } else { delay_us };
                Trigger::Actions { count: self.draw_action_count(site.site), after_us }
            }
            Occasion::Recovery => {
                let crashes = targets.crashes_under_load(site.role);
                if crashes.is_empty() || !self.random.random_bool(SITE_CRASH_SHARE) {
                    return Trigger::Restart;
                }
                let target = crashes.draw(&mut self.random);
                let effect_us = self.random.random_range(RESTART_US);
                Trigger::Crash(SiteFault { effect_us, ..self.draw_plain_fault(target) })
            }
        }
    }

    fn draw_action_count(&mut self, site: CodeSite) -> u64 {
        let costs = &self.settings.steering.costs;
        let is_cheap = ACTION_BURST * costs.action <= REQUESTS_PER_BURST * costs.request;
        let counts = if is_cheap { [1, ACTION_BURST, ACTION_BURST] } else { [1, 1, 2] };
        let least = if matches!(site, CodeSite::Instruction(_)) { 2 } else { 1 };
        pick(&counts, &mut self.random).max(least)
    }

    fn draw_meanwhile(&mut self, Target { site, effect }: Target, node: NodeId) -> Vec<Meanwhile> {
        let mut all = Vec::new();
        if effect.is_crash() {
            return all;
        }

        if self.random.random_bool(REQUESTS_SHARE) {
            let counts = [1, 2, 4, self.style.clients.max(2 * self.settings.clients)];
            all.push(Meanwhile::Requests(pick(&counts, &mut self.random)));
        }
        if self.random.random_bool(ACTION_SHARE) {
            all.extend(self.draw_action());
        }
        if effect.is_delay() && self.random.random_bool(RESET_SHARE) {
            let pair = draw_bystanders(node, self.settings, self.layout, &mut self.random);
            all.extend(pair.map(|(one, other)| Meanwhile::Reset(one, other)));
        }

        // Only the other threads of a stalled one can persist its half-done work, and an instruction can be anywhere in that.
        let crash_share = match (effect, site.site) {
            (SiteEffect::Stall, CodeSite::Instruction(_)) => INSTRUCTION_CRASH_SHARE,
            (SiteEffect::Stall, _) => CALL_CRASH_SHARE,
            _ => 0.0,
        };
        if self.random.random_bool(crash_share) {
            let mut crashes = vec![Meanwhile::Kill, Meanwhile::PowerFailure];
            crashes.retain(|crash| {
                crash.fault_name().is_some_and(|it| applies(it, node, self.settings, self.layout))
            });
            all.extend((!crashes.is_empty()).then(|| pick(&crashes, &mut self.random)));
        }
        all
    }

    /// Draws any action of the test, with a node of its role.
    fn draw_action(&mut self) -> Option<Meanwhile> {
        let mut actions = Vec::new();
        for (index, role) in self.layout.roles.iter().enumerate() {
            let own =
                role.duties.tasks.iter().filter(|it| matches!(it.kind, TaskKind::Action { .. }));
            actions.extend(own.map(|task| (&task.name, index)));
        }

        let (name, role) = (!actions.is_empty()).then(|| pick(&actions, &mut self.random))?;
        let node = self.random.random_range(self.layout.topology.initial(role));
        Some(Meanwhile::Action(name.clone(), node))
    }

    fn draw_effect_us(&mut self, effect: SiteEffect, meanwhile: &[Meanwhile]) -> u64 {
        let Self { settings, style, round_us, .. } = *self;
        let random = &mut self.random;
        let min_us = if meanwhile.is_empty() { *LENGTHS_US.start() } else { MIN_BUSY_US };
        let fixed_us =
            settings.steering.outage_ms.clone().map(|ms| 1_000 * random.random_range(ms));

        match effect {
            SiteEffect::Stall if meanwhile.iter().any(Meanwhile::is_crash) => {
                log_uniform(BEFORE_CRASH_US, random).min(settings.max_length_us(style, round_us))
            }
            SiteEffect::Stall => settings.draw_length_us(style, min_us, round_us, random),
            SiteEffect::Pause | SiteEffect::Isolation => fixed_us
                .unwrap_or_else(|| settings.draw_length_us(style, MIN_BUSY_US, round_us, random)),
            SiteEffect::PowerFailure | SiteEffect::Kill if random.random_bool(LASTING_SHARE) => {
                fixed_us.unwrap_or_else(|| {
                    settings.draw_length_us(style, round_us / 2, round_us, random)
                })
            }
            SiteEffect::PowerFailure | SiteEffect::Kill | SiteEffect::PowerFailureOfAll => {
                random.random_range(RESTART_US)
            }
            SiteEffect::Reset if random.random_bool(0.5) => log_uniform(RESET_DELAYS_US, random),
            SiteEffect::Reset | SiteEffect::LostMessage | SiteEffect::GracefulStop => 0,
        }
    }

    pub(super) fn add_requests(&self, Outline { shape, episodes, .. }: &mut Outline) {
        let mut openings = Vec::new();
        for (episode, round) in episodes {
            openings.extend(episode.openings_us().into_iter().map(|after_us| Opening {
                at_us: (round.start + after_us).min(round.end),
                requests: episode.opening_requests,
            }));
        }

        let shares: usize = shape.rounds.iter().map(|round| shape.shares(round)).sum();
        let opened: u64 = openings.iter().map(|it| u64::from(it.requests)).sum();
        shape.requests =
            self.settings.request_count(self.style, opened + FURTHER_REQUESTS * shares as u64);

        // The test may allow fewer requests than the openings want.
        if u64::from(shape.requests) < opened {
            let share = shape.requests / openings.len() as u32;
            for opening in &mut openings {
                opening.requests = opening.requests.min(share);
            }
        }
        shape.openings = openings;
    }
}
