//! The runs in a cluster that has aged, which meet its checkpoints, compactions, snapshots and rotations.
//!
//! The *long probe* lives the entire [life](super::life) of the cluster without faults, and notes when it passes new sites. Each
//! such time is an *onset*. An aged run lives the same life up to an onset, as its warm-up, and begins its faults just before that.
//! So it is an ordinary scenario, and the prefix cache saves most of its cost.

use std::collections::BTreeSet;

use harness::policy::{
    plans::{Checks, Plan, SYNC_US, aimed_seed},
    runs::LongProbe,
};
use sim_engine::{
    input::{fault_table::FaultName, plan::CodeSite},
    platform::role_site::{RECORDED_US, RoleSite},
    record::tally::Topic,
    util::{random::Random, sort, text::count},
    world::site_state::Occasion,
};

use super::{
    author::{Author, Outline},
    draws::{deal, spread},
    episodes::Episode,
    family::{FAMILY_SEEDS, has_only_programs},
    life::{LIFE_SEED, Life},
    load::FAST_LATENCY_US,
    settings::ProgramSettings,
    shape::{MIN_ROUND_US, Opening, Shape},
    style::{Load, Stalled, Style},
};

/// The number of an aged run among those of its seed. It is above the maximum number of aimed runs.
const AGED_ROUND: u32 = 1_024;

/// One in this many families has no aged runs. It comes first, so that a simple bug shows before the long probe.
const YOUNG_FAMILY_INTERVAL: u64 = 4;
/// In the other families, one in this many seeds has one.
const AGED_SEED_INTERVAL: u64 = 2;
pub(crate) const FIRST_AGED_SEED: u64 = FAMILY_SEEDS;

/// The maximum length of an onset, in microseconds. A later site begins the next.
const MAX_ONSET_US: u64 = 2_000_000;
/// The number of sites beyond which an onset gets no more runs. A stray log line gets few, and a checkpoint many.
const MAX_WEIGHT: usize = 16;

/// The time by which the round with the faults precedes its onset. The work may come somewhat earlier than in the probe.
const LEAD_US: u64 = 250_000;

/// The number of targets that a run is dealt. They wait together, because the work may come only once.
const POSITIONS: u64 = 3;

/// The least and the greatest number of requests that meet the work in a run without targets.
const BUSY_REQUESTS: (u64, u64) = (8, 48);
/// The time by which they precede and outlast it.
const BUSY_MARGIN_US: u64 = 50_000;

/// The way in which a run disturbs the work.
#[derive(Clone, Copy)]
enum Approach {
    /// Faults wait at its sites.
    Sites,
    /// Requests arrive during it, while threads stall.
    Races,
    /// A node misses it, and must catch up without that which it has discarded.
    Absence,
}

/// Sites that the long probe has first passed at about the same time.
struct Onset {
    at_us: u64,
    length_us: u64,
    sites: BTreeSet<RoleSite>,
}

impl Onset {
    /// New data alone may give messages a new kind, so they do not count.
    fn weight(&self) -> usize {
        let is_work = |site: &&RoleSite| !matches!(site.site, CodeSite::Send(_));
        self.sites.iter().filter(is_work).count().min(MAX_WEIGHT)
    }
}

/// Returns the time before which the work of the long probe gets aged runs, in microseconds.
fn greatest_age_us(probed: &LongProbe, life: &Life) -> u64 {
    if probed.delayed_property.is_some() { life.idle_us.end } else { life.end_us }
}

/// Returns whether a seed has an aged run, in a test that has any.
pub(crate) fn is_aged_seed(seed: u64) -> bool {
    !(seed / FAMILY_SEEDS).is_multiple_of(YOUNG_FAMILY_INTERVAL)
        && seed.is_multiple_of(AGED_SEED_INTERVAL)
}

impl ProgramSettings {
    /// Returns whether any seed has an aged run. A test that bounds its times or its requests may rely on that.
    pub(crate) fn has_aged_runs(&self, checks: &Checks) -> bool {
        let steering = &self.steering;
        let is_probed = !steering.sites.is_empty();
        let is_unbounded = steering.varies_duration
            && steering.varies_requests
            && self.allows(FaultName::LongOutage);

        is_probed
            && is_unbounded
            && !self.is_fault_free
            && self.allows(FaultName::AtSite)
            && has_only_programs(checks)
    }

    /// Describes the periodic work that comes too late for the aged runs, from the counters of the long probe.
    pub(crate) fn describe_age_limit(&self, probed: &LongProbe, checks: &Checks) -> String {
        let life = self.life(&self.cluster(LIFE_SEED, checks));
        let end_us =
            greatest_age_us(probed, &life).min(probed.tally.count(Topic::Event, RECORDED_US));
        let writes = life.writes.iter().filter(|write| write.after_us < end_us).count();

        let limit = format!(
            "periodic work that first runs after more than {} s, or more than {}",
            end_us / 1_000_000,
            count(writes as u64, "write")
        );
        let Some(property) = probed.delayed_property else { return limit };
        let bulk = count(life.writes.len() as u64, "write");
        format!("{limit} (after {bulk}, `{property}` holds only with more time)")
    }

    /// Generates the run of the entire life, without faults. If it `drains`, its checks wait for a backlog.
    pub(crate) fn long_probe(&self, drains: bool, checks: &Checks) -> Plan {
        let mut plan = self.empty_plan(checks);
        let cluster = self.cluster(LIFE_SEED, checks);
        let life = self.life(&cluster);

        // It must age as the warm-up of an aged run does.
        plan.cluster.nodes = cluster.nodes;
        plan.cluster.roles = cluster.roles;
        plan.cluster.clocks.clear();
        plan.cluster.sync_us = SYNC_US[0];
        plan.network.usual.latency_us.1 = self.max_latency_us.min(FAST_LATENCY_US);

        plan.heal_at_ms = (life.end_us + if drains { life.drain_us } else { 0 }) / 1_000;
        self.prepend_life(&mut plan, life, u64::MAX);
        plan
    }

    /// Generates a seed's aged run from the counters of the long probe, unless that has shown no onset.
    pub(crate) fn aged_plan(&self, seed: u64, probed: &LongProbe, checks: &Checks) -> Option<Plan> {
        let position = seed / AGED_SEED_INTERVAL;
        let run_seed = aimed_seed(position, AGED_ROUND);
        let random = &mut Random::new(run_seed, "aged");
        let cluster = self.cluster(LIFE_SEED, checks);
        let layout = cluster.layout();
        let life = self.life(&cluster);

        let onsets = self.onsets(probed, &life);
        let cards =
            spread(onsets.iter().flat_map(|onset| std::iter::repeat_n(onset, onset.weight())));
        let onset = *cards.get(position.checked_rem(cards.len() as u64)? as usize)?;

        let mut settings = self.clone();
        settings.steering.sites.clone_from(&onset.sites);
        settings.warm_up_ms = (onset.at_us - LEAD_US - MIN_ROUND_US / 4) / 1_000;

        let mut style = Style::deal(self, position, AGED_ROUND, &layout);
        let other = if style.is_replicated { Approach::Absence } else { Approach::Sites };
        let approaches = [Approach::Sites, Approach::Races, Approach::Sites, other];
        let approach = deal(&approaches, "approaches", position);
        match approach {
            Approach::Sites => {}
            Approach::Races => style.stalled = Stalled::All,
            Approach::Absence => style.has_outages = true,
        }
        style.load = Load::Thin;
        style.has_resets = false;

        let round_us = self.draw_round_us(&style, random);
        let mut author = Author {
            settings: &settings,
            layout: &layout,
            style: &style,
            round_us,
            random: Random::new(run_seed, "episodes"),
        };
        let outline = match approach {
            Approach::Sites => outline_at_sites(&mut author, onset, position),
            Approach::Races | Approach::Absence => outline_under_load(&author, onset),
        };

        let mut plan =
            settings.complete_plan(position, AGED_ROUND, &cluster, style, outline, random);
        self.prepend_life(&mut plan, life, onset.at_us + onset.length_us);
        Some(plan)
    }

    /// Divides the sites that a young cluster does not pass under load into onsets.
    fn onsets(&self, probed: &LongProbe, life: &Life) -> Vec<Onset> {
        let end_us = greatest_age_us(probed, life);
        let is_late = |(site, first_us): &(RoleSite, u64)| {
            (life.idle_us.start..end_us).contains(first_us)
                && site.occasion == Occasion::Load
                && !self.steering.sites.contains(site)
        };
        let mut times = Vec::from_iter(RoleSite::times(&probed.tally).filter(is_late));
        sort::by_key(&mut times, |(_, first_us)| *first_us);

        let mut onsets: Vec<Onset> = Vec::new();
        for (site, at_us) in times {
            match onsets.last_mut().filter(|onset| at_us - onset.at_us <= MAX_ONSET_US) {
                Some(onset) => {
                    onset.length_us = at_us - onset.at_us;
                    onset.sites.insert(site);
                }
                None => onsets.push(Onset { at_us, length_us: 0, sites: [site].into() }),
            }
        }
        onsets
    }

    /// Gives a plan the boot of the life, and its writes up to a time.
    fn prepend_life(&self, plan: &mut Plan, life: Life, until_us: u64) {
        self.boot_from(plan, LIFE_SEED);
        plan.cluster.traced_lines = false;
        plan.cluster.min_sleep_us = self.coarse_sleep_us();
        plan.cluster.final_writes_above = Some(life.last_unique as u32);

        let mut writes = life.writes;
        writes.retain(|write| write.after_us <= until_us);
        plan.operations.splice(..0, writes);
        sort::by_key(&mut plan.operations, |operation| operation.after_us);
    }
}

/// Draws a single round, in which faults wait at several sites of the onset. Only one of them ends the work.
fn outline_at_sites(author: &mut Author<'_>, onset: &Onset, position: u64) -> Outline {
    let first = position.wrapping_mul(POSITIONS);
    let mut episodes = author.draw_episodes(first, POSITIONS, &BTreeSet::new());

    // The work does not come twice in a row, as a survey of its instructions would need.
    episodes.retain(|episode| !episode.has_survey());
    let mut has_restart = false;
    episodes.retain(|episode| !episode.has_restart() || !std::mem::replace(&mut has_restart, true));

    let round_us = author.round_us;
    let length_us = |episode: &Episode| episode.length_us(round_us);
    let faults_us = episodes.iter().map(length_us).max().unwrap_or(round_us);
    let shape = shape_of(&[LEAD_US + onset.length_us + faults_us], round_us);

    let round = shape.inner_rounds()[0].clone();
    let mut outline = Outline::from(shape);
    outline.episodes.extend(episodes.into_iter().map(|episode| (episode, round.clone())));
    author.add_requests(&mut outline);

    // One opening serves all.
    outline.shape.openings.truncate(1);
    outline
}

/// Draws two rounds, of which the first has steady requests throughout the onset.
fn outline_under_load(author: &Author<'_>, onset: &Onset) -> Outline {
    let Author { settings, style, round_us, .. } = *author;
    let mut shape = shape_of(&[LEAD_US + onset.length_us + round_us, round_us], round_us);

    let affordable = settings.budget() / settings.steering.costs.request.max(1);
    let busy = affordable.clamp(BUSY_REQUESTS.0, BUSY_REQUESTS.1);
    shape.requests = settings.request_count(style, busy + busy / 2);

    let start_us = shape.inner_rounds()[0].start + LEAD_US - BUSY_MARGIN_US;
    let length_us = onset.length_us + 2 * BUSY_MARGIN_US;
    let count = u64::from(shape.requests) * 2 / 3;
    let opening = |index| Opening { at_us: start_us + index * length_us / count, requests: 1 };
    shape.openings = (0..count).map(opening).collect();
    shape.into()
}

/// Returns a shape whose first round is the same in every aged run, so that those of an onset share their warm-up.
fn shape_of(inner_us: &[u64], round_us: u64) -> Shape {
    Shape { round_us, ..Shape::of_lengths(MIN_ROUND_US, inner_us, round_us, 0) }
}
