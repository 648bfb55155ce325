//! The choice of the next run, by weighted fair queueing (Demers, Keshav and Shenker, 1989).
//!
//! The lane that would have used the least of its share after one more run goes next. A search with a time limit measures the runs.
//! One with only a number of seeds takes their work from the first run instead, so that it is the same every time.

use std::time::Duration;

use super::{lanes::Lane, options::Options};

/// The real time of one system call under the supervisor. It only orders the first runs of the lanes.
const SECONDS_PER_CALL: f64 = 30e-6;

struct Account {
    weight: f64,
    /// The mean time of a run, or an estimate before the first has ended.
    seconds: f64,
    started: u64,
    measured: u64,
}

pub(super) struct Queue<'a> {
    options: &'a Options,
    accounts: Vec<Account>,
    /// The number of runs that have been dealt, also to other shards.
    dealt: u64,
}

/// The address of one plan.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Ticket {
    pub(super) lane: usize,
    pub(super) number: u64,
    /// The position of the run in the search, from one.
    pub(super) position: u64,
}

impl<'a> Queue<'a> {
    pub(super) fn new(lanes: &[Lane], options: &'a Options) -> Self {
        let account = |lane: &Lane| Account {
            weight: lane.weight,
            seconds: lane.cost as f64 * SECONDS_PER_CALL,
            started: 0,
            measured: 0,
        };
        Self { options, accounts: lanes.iter().map(account).collect(), dealt: 0 }
    }

    pub(super) fn next(&mut self) -> Option<Ticket> {
        let shard = self.options.shard;
        let Some(seeds) = self.options.seeds else {
            // Shards measure different times, so they share each lane, and not one series of runs.
            let ticket = self.deal()?;
            return Some(Ticket { number: ticket.number * shard.count + shard.index, ..ticket });
        };

        while self.dealt < seeds {
            let ticket = self.deal()?;
            if (ticket.position - 1) % shard.count == shard.index {
                return Some(ticket);
            }
        }
        None
    }

    fn deal(&mut self) -> Option<Ticket> {
        let finish =
            |account: &Account| (account.started + 1) as f64 * account.seconds / account.weight;
        let accounts = self.accounts.iter_mut().enumerate();
        let (lane, account) =
            accounts.min_by(|(_, one), (_, other)| finish(one).total_cmp(&finish(other)))?;

        account.started += 1;
        self.dealt += 1;
        Some(Ticket { lane, number: account.started - 1, position: self.dealt })
    }

    /// Notes the real time that a run has taken.
    pub(super) fn charge(&mut self, ticket: Ticket, time: Duration) {
        if self.options.seeds.is_some() {
            return;
        }

        let account = &mut self.accounts[ticket.lane];
        account.measured += 1;
        account.seconds += (time.as_secs_f64() - account.seconds) / account.measured as f64;
    }
}
