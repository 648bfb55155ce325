//! A load that lasts to the end of a run, and that keeps the evidence of a lost write.

use super::shape::{Shape, Theme};
use crate::{
    explore::swarm::pick,
    generate::settings::Settings,
    node::{
        role::RoleOptions,
        scenario::{Call, Plan},
    },
    util::random::Random,
};

/// The numbers of requests after which keys rotate. With the lowest, most keys are written once.
const KEY_PERIODS: [u32; 4] = [2, 4, 8, u32::MAX];

impl Settings {
    /// Gives the operations their times, their clients and their keys.
    pub(super) fn pace_load(&self, plan: &mut Plan, shape: &Shape, random: &mut Random) {
        let cluster = plan.cluster.clone();
        let layout = cluster.layout();
        let hosts = layout.entry_hosts();
        let has_client_hosts = layout.role_of(hosts.start).is_some_and(RoleOptions::is_client);

        // In a burst, all clients send consecutive requests at once, and those mostly share a key.
        let burst = match shape.theme {
            Theme::Contention => self.clients * pick(&[1, 2, 3], random),
            _ => pick(&[1, 1, self.clients], random),
        };
        let times = draw_times(shape, shape.requests.div_ceil(burst), random);
        let period =
            if self.steering.has_fixed_keys { u32::MAX } else { pick(&KEY_PERIODS, random) };

        plan.extension.paced = true;
        for (index, operation) in (0..).zip(&mut plan.operations) {
            operation.after_us = times[(index / burst) as usize];
            operation.client = index % self.clients;
            if has_client_hosts {
                operation.node = hosts.start + operation.client % (hosts.end - hosts.start);
            }
            if index >= period {
                operation.action =
                    Call((cluster.checks.spec().rotate_keys)(&operation.action.0, index / period));
            }
        }
    }
}

/// Draws ascending times. Each round gets the same share, mostly in its later part, when the cluster has recovered.
fn draw_times(shape: &Shape, count: u32, random: &mut Random) -> Vec<u64> {
    let mut times = Vec::new();
    for round in shape.rounds.iter().cycle().take(count as usize) {
        times.push(random.random_range(round.clone()).max(random.random_range(round.clone())));
    }
    times.sort_unstable();
    times
}
