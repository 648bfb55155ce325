//! The plans of a search. A *lane* is an endless series of them, with one kind of disturbance for one group of tests.
//!
//! A plan depends only on its lane, its number in that, and the search's seed. So it is the same with any number of jobs or shards.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use harness::{Date, Random};
use sim_linux::supervision::stall::{Aim, DelayKind, Stalling};

use super::{families::Families, members::Member};
use crate::{
    calendar::{self, ZONE},
    exec::{
        runner::interface::{Order, Selection, Tests},
        schedule::UNTRACED_INTERVAL,
    },
    options::Options,
    plan::{Clock, Plan, Stalls, WallTime, derive},
    report::Cause,
    run::record::Outcome,
    survey::{ClockProfile, MAX_SHARED_COST, TestProfile},
    test_id::TestId,
};

/// The number of groups into which the tests of one program are packed, at most. More would get too few runs each.
const MAX_GROUPS: u64 = 128;
/// The number of tests in a group. Their names must fit on a command line.
const MAX_GROUP_TESTS: usize = 500;
/// Tests without threads or timers are packed this much tighter, because one of them seldom disturbs the next.
const QUIET_PACKING: u64 = 4;
/// One late family in this many also has stalls at instructions. They are slower, and needed only for a worker that makes no call.
const DRAWN_LATE_INTERVAL: u64 = 4;
/// A prime above the number of a test's reads of the clock. Steps of this size visit all of them, from far apart.
const READ_STRIDE: u64 = 7_919;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// All tests, reversed or shuffled.
    Order,
    /// All tests in their given order, if the runner has no other.
    Repeat,
    SideBySide,
    /// A boundary of the calendar within each test.
    Clock,
    Late,
    Slow,
    Race,
    /// Each kind of stall in turn, for tests in which the first run has seen no thread or timer. It cannot see a goroutine.
    Quiet,
    /// One test that has failed the first run, alone. It needs a pass to count as flaky.
    Suspect,
    /// Each kind of stall in turn, for the code before, between and after the tests.
    SetUp,
}

impl Kind {
    /// Returns its share of the budget, relative to the other kinds that a suite has.
    fn weight(self) -> f64 {
        match self {
            // A race needs the most runs, because each tries only a few places.
            Self::Race => 28.0,
            // These are the only runs of all tests, so they also serve for random numbers.
            Self::Order | Self::Repeat => 20.0,
            Self::Late => 14.0,
            Self::Clock | Self::SideBySide => 12.0,
            Self::Quiet | Self::SetUp => 10.0,
            Self::Slow => 6.0,
            Self::Suspect => 3.0,
        }
    }

    /// Returns whether its runs can share a start. The others vary that: its selection, its clock or its hash seeds.
    fn shares_start(self, options: &Options) -> bool {
        match self {
            Self::Late | Self::Slow | Self::Race | Self::Quiet => true,
            Self::Order | Self::SideBySide | Self::Clock | Self::Suspect | Self::SetUp => false,
            // A search for random numbers needs one lane in which each run has new hash seeds.
            Self::Repeat => {
                Self::Clock.is_wanted(options) || !options.causes.contains(&Cause::Random)
            }
        }
    }

    fn is_wanted(self, options: &Options) -> bool {
        let has = |cause| options.causes.contains(&cause);
        let has_waits = has(Cause::Wait) && !options.max_delay.is_zero();
        match self {
            Self::Order | Self::SideBySide => has(Cause::Order),
            Self::Repeat | Self::Suspect => true,
            Self::Clock => has(Cause::Clock),
            Self::Late | Self::Slow => has_waits,
            Self::Race => has(Cause::Race),
            Self::Quiet | Self::SetUp => has(Cause::Race) || has_waits,
        }
    }
}

pub(super) struct Lane {
    /// The position of its program.
    pub(super) subject: usize,
    pub(super) kind: Kind,
    pub(super) tests: Tests,
    /// With these, its first plan has all tests of its program that can run together, and precedes those of other lanes. So even
    /// a short search disturbs each test.
    pub(super) first_tests: Option<Tests>,
    pub(super) families: Families,
    /// Its share of the budget, relative to all other lanes.
    pub(super) weight: f64,
}

/// The inputs from which the lanes of one program draw their plans.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) options: &'a Options,
    pub(super) date: Date,
    pub(super) member: &'a Member,
}

/// Packs tests into groups that cost about `min_cost` each, so that the start of a run does not dominate it.
fn groups(tests: &[&TestProfile], min_cost: u64) -> Vec<(Tests, u64)> {
    let total: u64 = tests.iter().map(|test| test.cost).sum();
    let min_cost = min_cost.max(total / MAX_GROUPS);

    let mut groups: Vec<(Vec<String>, u64)> = Vec::new();
    for test in tests {
        // A costly test would take most runs from the others of its group.
        let fits = |(names, cost): &&mut (Vec<String>, u64)| {
            *cost < min_cost && test.cost <= min_cost && names.len() < MAX_GROUP_TESTS
        };
        match groups.last_mut().filter(fits) {
            Some((names, cost)) => {
                names.push(test.name.clone());
                *cost += test.cost;
            }
            None => groups.push((vec![test.name.clone()], test.cost)),
        }
    }
    groups.into_iter().map(|(names, cost)| (Tests::Only(names), cost)).collect()
}

fn is_fatal(test: &TestProfile) -> bool {
    test.outcome.as_ref().is_some_and(Outcome::is_fatal)
}

impl Source<'_> {
    /// Returns the tests of the first run without some, if the runner can leave those out. Returns `None` if none is left.
    fn all_except(&self, is_left_out: impl Fn(&TestProfile) -> bool) -> Option<Tests> {
        let Member { subject, survey, .. } = self.member;
        let left_out = survey.profiles.iter().filter(|test| is_left_out(test));
        let left_out: BTreeSet<_> = left_out.map(|test| &test.name).collect();
        if left_out.is_empty() || !subject.abilities.selects {
            return Some(Tests::All);
        }

        let kept = survey.names.iter().filter(|name| !left_out.contains(name));
        let kept: Vec<_> = kept.cloned().collect();
        (!kept.is_empty()).then_some(Tests::Only(kept))
    }

    /// Returns the kind, the tests and the cost of each lane.
    fn lanes(&self) -> Vec<(Kind, Tests, u64)> {
        let options = self.options;
        let Member { subject, survey, .. } = self.member;
        let is_wanted = |name: &str| self.member.is_wanted(&TestId::single(name));
        let abilities = subject.abilities;
        let has_run = |test: &&TestProfile| !matches!(test.outcome, None | Some(Outcome::Skipped));
        let ran = Vec::from_iter(survey.profiles.iter().filter(has_run));
        let healthy = Vec::from_iter(ran.iter().copied().filter(|test| !is_fatal(test)));

        // A run of all tests leaves out those that would end it, and those that would take most of its time.
        let is_left_out = |test: &TestProfile| is_fatal(test) || test.cost > MAX_SHARED_COST;
        let shared = ran.iter().filter(|test| !abilities.selects || !is_left_out(test));
        let all_cost = shared.map(|test| test.cost).sum();
        let all = self.all_except(is_left_out).or_else(|| self.all_except(is_fatal));

        let mut lanes = Vec::new();
        if let Some(all) = &all {
            let has_others = survey.names.len() > 1 && Kind::Order.is_wanted(options);
            let kind = if abilities.shuffles && has_others { Kind::Order } else { Kind::Repeat };
            lanes.push((kind, all.clone(), all_cost));
            lanes.extend(
                (abilities.runs_side_by_side && has_others)
                    .then(|| (Kind::SideBySide, all.clone(), all_cost)),
            );
        }
        if let Some(clock) = &survey.clock {
            lanes.push((
                Kind::Clock,
                clock.tests.clone(),
                clock.cost.saturating_sub(survey.start_cost),
            ));
        }

        let wanted = healthy.iter().copied().filter(|test| is_wanted(&test.name));
        let (focused, quiet): (Vec<_>, Vec<_>) = wanted.partition(|test| test.is_focused);
        let focused = if abilities.selects {
            groups(&focused, survey.start_cost)
        } else {
            vec![(Tests::All, all_cost)]
        };
        for (tests, cost) in focused {
            lanes.extend(
                [Kind::Late, Kind::Race, Kind::Slow].map(|kind| (kind, tests.clone(), cost)),
            );
        }

        if abilities.selects {
            let quiet = groups(&quiet, survey.start_cost * QUIET_PACKING);
            lanes.extend(quiet.into_iter().map(|(tests, cost)| (Kind::Quiet, tests, cost)));

            let has_failed = |test: &&&TestProfile| {
                test.outcome.as_ref().and_then(Outcome::problem).is_some() && is_wanted(&test.name)
            };
            let alone = |test: &&TestProfile| {
                (Kind::Suspect, Tests::Only(vec![test.name.clone()]), test.cost)
            };
            lanes.extend(ran.iter().filter(has_failed).map(alone));
        }

        if let Some(all) = all.filter(|_| abilities.reports_begin && survey.has_concurrent_set_up())
        {
            let is_selection = *survey.tests() != Tests::All;
            let tests = if is_selection { survey.tests().clone() } else { all };
            lanes.push((Kind::SetUp, tests, all_cost));
        }
        lanes
    }

    /// Draws the plan with a number in a lane, which is among the numbers of `family`. `position` is that of the lane.
    pub(super) fn plan(&self, lane: &Lane, position: usize, family: u64, number: u64) -> Plan {
        let seed = |number| derive(self.options.seed, &format!("{position} {number}"));
        let first = lane.families.numbers(family).start;
        let drawn = Plan::baseline(self.date).all_redrawn(seed(first), self.date);
        let tests = lane.first_tests.as_ref().filter(|_| number == 0).unwrap_or(&lane.tests);
        let drawn = drawn.sibling(seed(number)).with_tests(tests.clone());
        let plan = self.disturbed(drawn, lane, seed(first), family);

        // The lanes take turns, so that the share is the same among their first families.
        let is_traced = (family + position as u64) % UNTRACED_INTERVAL != UNTRACED_INTERVAL - 1;
        Plan { traces_lines: is_traced && plan.stalling() == Stalling::Drawn, ..plan }
    }

    /// Gives a plan the disturbance of its lane. `seed` and `number` are those of its family, because the kind of its stalls decides
    /// whether its start is traced.
    fn disturbed(&self, plan: Plan, lane: &Lane, seed: u64, number: u64) -> Plan {
        let options = self.options;
        let Member { subject, survey, .. } = self.member;
        let plan = Plan { disturbs_set_up: lane.kind == Kind::SetUp, ..plan };
        let delayed = |kind, has_drawn_stalls| {
            survey.delayed(&plan, kind, options.max_delay, has_drawn_stalls)
        };
        let shuffled = Order::Shuffled(Random::new(seed, "order").random_range(1..1 << 31));
        let selection = |order, side_by_side| Selection {
            tests: plan.selection.tests.clone(),
            order,
            side_by_side,
        };
        match lane.kind {
            // Of two tests, the reversed order has the other one first.
            Kind::Order if number == 0 => plan.with_selection(selection(Order::Reversed, false)),
            Kind::Order => plan.with_selection(selection(shuffled, false)),
            Kind::Repeat | Kind::Suspect => plan,
            Kind::SideBySide => {
                // Neighbors meet in the given order, as in the user's own runs, and others only in a shuffle.
                let is_shuffled = number % 3 == 2 && subject.abilities.shuffles;
                let plan = plan.with_selection(selection(
                    if is_shuffled { shuffled } else { Order::Given },
                    true,
                ));
                if number.is_multiple_of(4) { plan } else { plan.with_stalls(Stalls::Drawn) }
            }
            Kind::Clock => {
                let profile = survey.clock.as_ref().expect("the lane has a profile");
                let baseline = Plan::baseline(self.date).with_tests(lane.tests.clone());
                self.boundary_clock(profile, number)
                    .map_or(plan, |clock| Plan { clock, ..baseline })
            }
            // A sleep for a new worker is the most common wait, so not even a short search leaves that to chance.
            Kind::Late if number == 0 => delayed(DelayKind::Late, false).aimed_at(Aim::Start),
            Kind::Late => {
                delayed(DelayKind::Late, number % DRAWN_LATE_INTERVAL == DRAWN_LATE_INTERVAL - 1)
            }
            Kind::Slow => delayed(DelayKind::Slow, false),
            Kind::Race => plan.with_stalls(Stalls::Drawn),
            Kind::Quiet | Kind::SetUp if !Kind::Late.is_wanted(options) => {
                plan.with_stalls(Stalls::Drawn)
            }
            Kind::Quiet => match number % 4 {
                1 => delayed(DelayKind::Slow, false),
                3 => delayed(DelayKind::Late, true),
                _ => plan.with_stalls(Stalls::Drawn),
            },
            Kind::SetUp => match number % 4 {
                0 => delayed(DelayKind::Late, false),
                1 => delayed(DelayKind::Slow, false),
                2 => delayed(DelayKind::Late, true),
                _ => plan.with_stalls(Stalls::Drawn),
            },
        }
    }

    /// Divides the plans of a lane whose tests have some cost.
    fn families(&self, kind: Kind, cost: u64) -> Families {
        let survey = &self.member.survey;
        let single = Families::single(survey.start_cost, cost);
        match (kind, &survey.clock) {
            _ if !survey.shares_start => single,
            (Kind::Clock, Some(profile)) => single.with_spares_from(self.boundary_runs(profile)),
            _ if kind.shares_start(self.options) => Families::growing(survey.start_cost, cost),
            _ => single,
        }
    }

    /// Returns the number of boundaries: the end of a month, and perhaps the change to summer time.
    fn boundaries(&self) -> u64 {
        // A zone of the user's has its own changes, and its midnight is not ours.
        let has_summer_time = !self.member.subject.program.invocation.variables.contains_key("TZ");
        1 + u64::from(has_summer_time)
    }

    /// Returns the number of runs after which each gap around the reads of each test has had each boundary.
    fn boundary_runs(&self, profile: &ClockProfile) -> u64 {
        let max_reads = profile.reads.iter().map(|(_, reads)| reads.len()).max().unwrap_or(0);
        (max_reads as u64 + 1) * self.boundaries()
    }

    /// Returns a clock that puts a boundary between two reads of each test, until each pair has had each boundary.
    fn boundary_clock(&self, profile: &ClockProfile, number: u64) -> Option<Clock> {
        if number >= self.boundary_runs(profile) {
            return None;
        }

        let boundaries = self.boundaries();
        let (boundary, zone) = if number.is_multiple_of(boundaries) {
            (calendar::end_of_long_month(self.date), None)
        } else {
            (calendar::start_of_summer_time(self.date), Some(ZONE.into()))
        };

        let round = number / boundaries;
        let step = |(test, reads): &(TestId, Vec<Duration>)| {
            let gap = (round + derive(self.options.seed, test.text()) % READ_STRIDE) * READ_STRIDE
                % (reads.len() as u64 + 1);
            (test.clone(), WallTime(boundary - offset_in_gap(reads, gap as usize)))
        };
        let steps = BTreeMap::from_iter(profile.reads.iter().map(step));

        // The runner starts before the boundary too, so that no step is longer than the run.
        Some(Clock { start: WallTime(boundary - profile.lead), zone, steps })
    }
}

/// Returns a time just before a read, or after the last. It keeps away from the previous read, which a runtime may round up.
fn offset_in_gap(reads: &[Duration], gap: usize) -> Duration {
    let previous = gap.checked_sub(1).map_or(Duration::ZERO, |index| reads[index]);
    match reads.get(gap) {
        Some(next) => *next - (*next - previous) / 10,
        None => previous + Duration::from_millis(1),
    }
}

/// Returns the lanes of all programs.
pub(super) fn all(sources: &[Source<'_>]) -> Vec<Lane> {
    weighted(sources, sources.iter().map(Source::lanes))
}

/// Returns the lanes whose runs have one test of one program.
pub(super) fn with_test(sources: &[Source<'_>], program: usize, test: &TestId) -> Vec<Lane> {
    let has_test = |(_, tests, _): &(Kind, Tests, u64)| match tests {
        Tests::Only(names) => test.name().is_none_or(|test| names.iter().any(|name| name == test)),
        _ => true,
    };
    let lanes_of = |(index, source): (usize, &Source<'_>)| {
        source.lanes().into_iter().filter(|lane| index == program && has_test(lane)).collect()
    };
    weighted(sources, sources.iter().enumerate().map(lanes_of))
}

/// Returns the lanes with stalls for some tests of each program, in runs that have all the tests before them.
pub(super) fn behind_earlier_tests(sources: &[Source<'_>], dependent: &[Vec<String>]) -> Vec<Lane> {
    let lanes_of = |(source, dependent): (&Source<'_>, &Vec<String>)| {
        let profiles = &source.member.survey.profiles;
        let Some(last) = profiles.iter().rposition(|test| dependent.contains(&test.name)) else {
            return Vec::new();
        };

        let earlier = profiles[..=last].iter().filter(|test| !is_fatal(test));
        let tests = Tests::Only(earlier.clone().map(|test| test.name.clone()).collect());
        let cost = earlier.map(|test| test.cost).sum();
        [Kind::Late, Kind::Race, Kind::Slow].map(|kind| (kind, tests.clone(), cost)).into()
    };
    weighted(sources, sources.iter().zip(dependent).map(lanes_of))
}

/// Takes the kind, the tests and the cost of each lane of each program. The lanes of one kind share its weight equally.
fn weighted(
    sources: &[Source<'_>],
    programs: impl Iterator<Item = Vec<(Kind, Tests, u64)>>,
) -> Vec<Lane> {
    let mut lanes = Vec::new();
    let mut counts: BTreeMap<Kind, f64> = BTreeMap::new();
    for ((subject, source), own) in sources.iter().enumerate().zip(programs) {
        for (kind, tests, cost) in own {
            if !kind.is_wanted(source.options) {
                continue;
            }

            *counts.entry(kind).or_default() += 1.0;
            let has_all_tests = matches!(kind, Kind::Order | Kind::Repeat);
            lanes.push(Lane {
                subject,
                kind,
                tests,
                first_tests: source.all_except(is_fatal).filter(|_| has_all_tests),
                families: source.families(kind, cost),
                weight: kind.weight(),
            });
        }
    }

    for lane in &mut lanes {
        lane.weight /= counts[&lane.kind];
    }
    lanes
}
