//! The choice of the next runs, by weighted fair queueing (Demers, Keshav and Shenker, 1989).
//!
//! The lane that would have used the least of its share after one more family goes next. A search with a time limit measures the runs.
//! One with a number of seeds charges their [prices](Families::price) instead, so that it is the same every time.
//!
//! One job runs an entire family, so a search has no more snapshots than jobs.

use std::{ops::Range, time::Duration};

use super::{families::Families, lanes::Lane};
use crate::options::Options;

/// The real time of one system call under the supervisor. It only orders the first runs of the lanes.
const SECONDS_PER_CALL: f64 = 30e-6;

struct Account {
    weight: f64,
    families: Families,
    /// Whether its first family goes before those of other lanes.
    goes_first: bool,
    /// The charge for a family, in system calls.
    charge_for: fn(Families, u64) -> u64,
    /// The number of the families that have been dealt, and the sum of their charges.
    started: u64,
    started_cost: u64,
    /// The work and the real time of those that have ended.
    measured_cost: u64,
    measured: Duration,
}

impl Account {
    /// Returns the time that it would have used after its next family, relative to its share.
    fn finish(&self) -> f64 {
        if self.goes_first && self.started == 0 {
            return 0.0;
        }

        let seconds_per_call = match self.measured_cost {
            0 => SECONDS_PER_CALL,
            cost => self.measured.as_secs_f64() / cost as f64,
        };
        let next = (self.charge_for)(self.families, self.started);
        (self.started_cost + next) as f64 * seconds_per_call / self.weight
    }
}

pub(super) struct Queue<'a> {
    options: &'a Options,
    accounts: Vec<Account>,
    /// The numbers of the families and of the runs that have been dealt, also to other shards.
    dealt_families: u64,
    dealt_runs: u64,
}

/// The address of the plans of one family.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Ticket {
    pub(super) lane: usize,
    pub(super) family: u64,
    pub(super) numbers: Range<u64>,
    /// The position of its first run in the search, from one.
    pub(super) position: u64,
}

impl<'a> Queue<'a> {
    pub(super) fn new(lanes: &[Lane], options: &'a Options) -> Self {
        let charge_for = if options.seeds.is_some() { Families::price } else { Families::cost };
        let account = |lane: &Lane| Account {
            weight: lane.weight,
            families: lane.families,
            goes_first: lane.first_tests.is_some(),
            charge_for,
            started: 0,
            started_cost: 0,
            measured_cost: 0,
            measured: Duration::ZERO,
        };
        let accounts = lanes.iter().map(account).collect();
        Self { options, accounts, dealt_families: 0, dealt_runs: 0 }
    }

    pub(super) fn next(&mut self) -> Option<Ticket> {
        let shard = self.options.shard;
        let Some(seeds) = self.options.seeds else {
            // Shards measure different times, so they share each lane, and not one series of runs.
            return self.deal(|started| started * shard.count + shard.index, u64::MAX);
        };

        while self.dealt_runs < seeds {
            let ticket = self.deal(|started| started, seeds - self.dealt_runs)?;
            if (self.dealt_families - 1) % shard.count == shard.index {
                return Some(ticket);
            }
        }
        None
    }

    /// `family_after` takes the number of families that the lane has had.
    fn deal(&mut self, family_after: impl Fn(u64) -> u64, max_runs: u64) -> Option<Ticket> {
        let accounts = self.accounts.iter_mut().enumerate();
        let (lane, account) =
            accounts.min_by(|(_, one), (_, other)| one.finish().total_cmp(&other.finish()))?;

        let family = family_after(account.started);
        account.started += 1;
        account.started_cost += (account.charge_for)(account.families, family);

        let first = account.families.numbers(family).start;
        let runs = account.families.size(family).min(max_runs);
        let position = self.dealt_runs + 1;
        self.dealt_families += 1;
        self.dealt_runs += runs;
        Some(Ticket { lane, family, numbers: first..first + runs, position })
    }

    /// Notes the real time that the runs of a ticket have taken.
    pub(super) fn charge(&mut self, ticket: &Ticket, time: Duration) {
        if self.options.seeds.is_some() {
            return;
        }

        let account = &mut self.accounts[ticket.lane];
        account.measured_cost += account.families.cost(ticket.family);
        account.measured += time;
    }
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;
    use crate::{
        exec::{runner::interface::Tests, target::Target},
        search::lanes::Kind,
    };

    /// A start like that of pytest, before a test that costs next to nothing.
    const START_COST: u64 = 8_000;

    /// Returns the runs that a cold lane gets beside one of the same weight whose runs share their start.
    fn runs_of_cold_lane(cold: Families, seeds: u64) -> usize {
        let lane = |kind, families| Lane {
            subject: 0,
            kind,
            tests: Tests::All,
            first_tests: None,
            families,
            weight: 1.0,
        };
        let lanes = [lane(Kind::Clock, cold), lane(Kind::Race, Families::growing(START_COST, 0))];
        let options = Options { seeds: Some(seeds), ..Options::new(Target::default()) };

        let mut queue = Queue::new(&lanes, &options);
        iter::from_fn(|| queue.next()).filter(|ticket| ticket.lane == 0).count()
    }

    #[test]
    fn branches_leave_a_cold_lane_its_share_of_the_seeds() {
        for seeds in [10, 100, 1_000] {
            let runs = runs_of_cold_lane(Families::single(START_COST, 0), seeds);
            assert!(runs as u64 >= seeds / 2, "{runs} of {seeds} runs");
        }
    }

    #[test]
    fn spare_runs_get_their_share_of_the_time() {
        let cold = Families::single(START_COST, 0).with_spares_from(20);
        let spare_runs = runs_of_cold_lane(cold, 1_000) - 20;

        // One cold run lasts as long as eight branches.
        assert!((100..120).contains(&spare_runs), "{spare_runs}");
    }
}
