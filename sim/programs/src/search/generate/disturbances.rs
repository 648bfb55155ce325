//! The faults that take no node out of service. Consecutive seeds take turns among them, so that a short sweep has each.

use harness::policy::plans::aimed_seed;
use sim_engine::{
    explore::swarm::pick,
    input::{fault::FaultKind, fault_table::FaultName},
    platform::topology::NodeId,
    util::random::Random,
};

use super::{
    load::SLOW_CLIENT_US,
    nemesis::Nemesis,
    style::{Load, Stalled},
};

const MAX_CLOCK_JUMP_US: u64 = 100_000_000;

/// The share of the runs with timer slack. It costs no calls, but it shifts the phases that the probe has measured.
const TIMER_SLACK_SHARE: f64 = 0.5;

impl Nemesis<'_> {
    pub(super) fn add_disturbances(&mut self, seed: u64, round: u32) {
        if self.roles.is_empty() {
            return;
        }

        let node = self.draw_server();
        let at_us =
            self.random.random_range(0..=self.shape.load_us().saturating_sub(self.shape.round_us));
        let for_us = self.random.random_range(self.shape.round_us / 8..=self.shape.round_us);

        let mut kinds = self.disturbances_of(node);
        kinds.retain(|kind| self.settings.allows(kind.fault_name()));
        if !kinds.is_empty() {
            // A seed's aimed run is half a cycle ahead of its first.
            let turn = (seed % kinds.len() as u64) as usize + round as usize * kinds.len() / 2;
            self.add(at_us, for_us, kinds.swap_remove(turn % kinds.len()));
        }

        // A test asks for these, so they do not wait for their turn.
        if self.random.random_bool(0.5) {
            let size = self.random.random_range(1..=MAX_CLOCK_JUMP_US)
                >> self.random.random_range(0..8_u32);
            let jump = FaultKind::ClockJump(
                self.draw_server(),
                size as i64 * pick(&[-1, 1], &mut self.random),
            );
            self.add(at_us, 2 * self.shape.round_us, jump);
        }
        self.add_thread_stalls();
        self.add_timer_slack(aimed_seed(seed, round));

        // The transactions of a slow client overlap several of the others.
        let delay_us = match self.style.load {
            Load::Overlaps => SLOW_CLIENT_US,
            Load::Bursts => self.random.random_range(300..3_000),
            Load::Thin | Load::Dense => return,
        };
        if let Some(&client) = self.layout.clients().first() {
            self.add(0, self.shape.load_us(), FaultKind::Slow(client, delay_us));
        }
    }

    fn disturbances_of(&mut self, node: NodeId) -> Vec<FaultKind> {
        let random = &mut self.random;
        let mut kinds = vec![
            FaultKind::SlowDisk(node, random.random_range(10_000..200_000)),
            FaultKind::StalledFsync(node),
            FaultKind::Fragmentation(node),
        ];
        if self.crashable_servers.contains(&node) {
            kinds.push(FaultKind::CrashPoint {
                node,
                steps: random.random_range(0..4),
                outputs: random.random_range(0..3),
            });
        }

        let mut peers = [self.roles.concat(), self.layout.clients()].concat();
        peers.retain(|peer| *peer != node);
        if peers.is_empty() {
            return kinds;
        }

        let peer = pick(&peers, random);
        let (from, to) = pick(
            &[(vec![node], peers.clone()), (peers, vec![node]), (vec![node], vec![peer])],
            random,
        );
        let loss = 100 * u32::from(self.settings.message_loss);
        let duplicate = 100 * u32::from(self.settings.message_duplication);
        kinds.extend([
            FaultKind::OneWay(from.clone(), to.clone()),
            FaultKind::StreamReset(node, peer),
            FaultKind::Slow(node, random.random_range(10_000..200_000)),
            FaultKind::Clog(from, to),
            FaultKind::Flapping(vec![node], random.random_range(20..300)),
            FaultKind::HotSpot(self.layout.route(node)),
            FaultKind::Storm { loss, duplicate, reorder: 100 },
            FaultKind::LongTail,
        ]);
        kinds
    }

    fn add_timer_slack(&mut self, run_seed: u64) {
        if Random::new(run_seed, FaultName::TimerSlack.name()).random_bool(TIMER_SLACK_SHARE) {
            let mut nodes = [self.roles.concat(), self.layout.clients()].concat();
            nodes.retain(|node| self.layout.may_pause(*node));
            self.add(0, self.shape.load_us(), FaultKind::TimerSlack(nodes));
        }
    }

    fn add_thread_stalls(&mut self) {
        let nodes = match self.style.stalled {
            Stalled::None => Vec::new(),
            Stalled::One => vec![self.draw_server()],
            Stalled::All => self.roles.concat(),
        };
        for node in nodes {
            self.add(0, self.shape.load_us(), FaultKind::ThreadStalls(node));
        }
    }
}
