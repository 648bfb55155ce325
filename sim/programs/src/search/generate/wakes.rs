//! The rounds of an aimed run in which an action starts, and a node fails at some time in the wake of that.
//!
//! Which node has which part in a failover changes during a run, and a window may be a wait in which no node passes a site. So
//! these faults have planned times, which cover the wake evenly.

use std::ops::Range;

use harness::policy::plans::{
    Layout,
    Outage::{self, GracefulStop, Kill, Partition, Pause, PowerFailure},
};
use sim_engine::{
    explore::swarm::pick, platform::topology::NodeId, util::random::Random,
    world::site_state::Occasion,
};

use super::{
    draws::deal,
    nemesis::{Nemesis, RESTART_US},
    settings::ProgramSettings,
    style::Style,
};

/// Only a kill closes a node's connections at once, so that its peers notice it within the wake.
const OUTAGES: [Outage; 7] = [Kill, Kill, Kill, PowerFailure, GracefulStop, Partition, Pause];

/// The least length of a wake that gets such rounds, in microseconds. Faults at sites suffice for a shorter one.
const MIN_WAKE_US: u64 = 50_000;

/// The maximum number of them in a run.
const MAX_ROUNDS: u64 = 2;

pub(super) struct WakeRound {
    /// The role of the action, and its index among the tasks of that.
    role: usize,
    task: usize,
    wake_us: u64,
    victim: NodeId,
}

impl WakeRound {
    /// Draws those of a seed's run. Consecutive seeds have each action, and each role as the victim.
    pub(super) fn deal(
        settings: &ProgramSettings,
        layout: &Layout<'_>,
        style: &Style,
        seed: u64,
        random: &mut Random,
    ) -> Vec<Self> {
        let mut cards = Vec::new();
        for (cause, &wake_us) in &settings.steering.wakes {
            if let (&Occasion::Action { role, task }, MIN_WAKE_US..) = (cause, wake_us) {
                let roles = layout.tested_roles().into_iter();
                cards.extend(roles.map(|victims| (role, task, wake_us, victims)));
            }
        }
        if cards.is_empty() {
            return Vec::new();
        }

        let draw = |index| {
            let (role, task, wake_us, victims) = deal(&cards, &format!("wake {index}"), seed);
            Self { role, task, wake_us, victim: pick(&victims, random) }
        };
        (0..style.size.min(MAX_ROUNDS)).map(draw).collect()
    }

    /// Returns the time that it needs, with the outage and the recovery from that.
    pub(super) fn length_us(&self, round_us: u64) -> u64 {
        self.wake_us + 2 * round_us
    }
}

impl Nemesis<'_> {
    pub(super) fn add_wake_round(&mut self, wake: &WakeRound, round: &Range<u64>) {
        let layout = self.layout;
        let node = self.wake_random.random_range(layout.topology.initial(wake.role));
        self.start_action(&layout.roles[wake.role].duties.tasks[wake.task].name, node, round.start);

        let Some(outage) = self.draw_fault(&OUTAGES, wake.victim) else { return };
        let at_us = round.start + self.wake_random.random_range(0..=wake.wake_us);
        let is_restart = matches!(outage, Kill | PowerFailure) && self.wake_random.random_bool(0.5);
        let for_us = if is_restart {
            self.wake_random.random_range(RESTART_US)
        } else {
            self.draw_length(self.shape.round_us)
        };
        self.add_outage(outage, vec![wake.victim], at_us, for_us);
    }
}
