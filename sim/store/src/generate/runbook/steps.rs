//! The steps of a generated runbook. They follow each other faster than a ring change completes.
//!
//! The *founders* are the initial members. Nodes count from 1, and `Step::Wait` takes milliseconds. A value
//! that is repeated in a `pick` is more likely, and so is a wider range in a `match` on a random number.

use kv::core::ring::Weight;
use sim_engine::{Random, low_level::swarm::pick};

use super::settings::between;
use crate::scenario::runbook::{Command, Step};

/// The most nodes that join in one runbook.
pub(super) const MAX_JOINS: u32 = 3;
/// The highest weight that a member may have.
const MAX_WEIGHT: u64 = 100;
/// The share of the steps that draw their node. The others act on the node of the previous step.
const NEW_TARGET_SHARE: f64 = 0.6;

// A clock's error ranges from well within any drift bound to a year, and is often an hour.
const MIN_CLOCK_ERROR_MS: u64 = 10;
const HOUR_MS: u64 = 3_600_000;
const YEAR_MS: u64 = 365 * 24 * HOUR_MS;

/// One in this many seeds has the theme [`Theme::Reconnection`]. It is coprime to the number of the other themes, so that
/// each of them yields as many seeds.
const RECONNECTION_PERIOD: u64 = 8;
/// The starts that a runbook of that theme interrupts.
const INTERRUPTED_STARTS: u32 = 3;

/// The kind of step that a runbook has most of.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Theme {
    /// Joins, leaves and other commands that overlap.
    Membership,
    /// Changes under tight memory limits.
    Memory,
    /// Commands while a member is down.
    Failures,
    /// Clocks that are set wrong, and later corrected.
    Clocks,
    /// Membership changes among so few members that each one counts.
    FewMembers,
    /// A member is cut off, mostly just after its start, and then finds its peers again.
    Reconnection,
}

impl Theme {
    /// Returns the theme of a seed. Consecutive seeds take the themes in turn, apart from the rarer last one.
    pub fn of(seed: u64) -> Self {
        if seed % RECONNECTION_PERIOD == RECONNECTION_PERIOD - 1 {
            return Self::Reconnection;
        }

        let themes =
            [Self::Membership, Self::Memory, Self::Failures, Self::FewMembers, Self::Clocks];
        themes[(seed % themes.len() as u64) as usize]
    }

    /// Returns the numbers of founders to choose from.
    pub fn sizes(self) -> &'static [u32] {
        match self {
            Self::Membership => &[2, 3, 4, 4, 5],
            Self::FewMembers => &[1, 2, 2, 2, 3],
            Self::Memory => &[3, 4, 4, 5],
            Self::Failures => &[3, 4, 4, 5, 6],
            Self::Clocks => &[1, 2, 3, 3, 4],
            Self::Reconnection => &[3, 3, 3, 4],
        }
    }
}

/// Draws a member's weight, which is usually small.
pub(super) fn weight(random: &mut Random) -> Weight {
    let any = between(1, MAX_WEIGHT, random) as u8;
    pick(&[1, 2, 3, any], random).try_into().expect("the weight is in range")
}

/// Draws the steps for a cluster of this many founders.
pub(super) fn draw(theme: Theme, founders: u32, random: &mut Random) -> Vec<Step> {
    let mut draw = Draw {
        random,
        founders,
        nodes: founders,
        last_target: 1,
        failed: Vec::new(),
        steps: Vec::new(),
    };

    // This theme fills the cluster itself, and has only one episode.
    if theme == Theme::Reconnection {
        draw.episode(theme);
        return draw.steps;
    }

    // In some seeds node 1 is down while the cluster is filled, and so lags during the first changes. It takes three
    // founders to keep a majority meanwhile.
    let lag_share = if theme == Theme::Memory { 0.8 } else { 0.3 };
    let lags = founders >= 3 && draw.random.random_bool(lag_share);
    if lags {
        draw.steps.extend([Step::Crash(1), Step::Fill, Step::Recover(1)]);
    } else if theme != Theme::Clocks {
        draw.steps.push(Step::Fill);
    }

    // The second episode meets the failures of the first, or a healed cluster.
    draw.episode(theme);
    draw.steps.push(pick(&[Step::Inspect, Step::Heal], draw.random));
    draw.episode(theme);

    // Every runbook ends by healing, so this is the last chance to check the cluster with its failures.
    if !draw.failed.is_empty() {
        draw.steps.push(Step::Inspect);
    }
    draw.steps
}

/// A list of steps under construction.
struct Draw<'a> {
    random: &'a mut Random,
    founders: u32,
    /// The number of founders and of the joiners so far.
    nodes: u32,
    /// The node that was last acted on.
    last_target: u32,
    /// The failed nodes that no `Recover` step has named yet, oldest first.
    failed: Vec<u32>,
    steps: Vec<Step>,
}

impl Draw<'_> {
    /// Adds an episode: the steps that are typical of a theme, and then a few of any kind.
    fn episode(&mut self, theme: Theme) {
        match theme {
            Theme::Membership => self.add_steps_up_to(6),
            Theme::FewMembers => self.removals(),
            Theme::Memory => self.shrinkage(),
            Theme::Failures => self.outage(),
            Theme::Clocks => self.clock_error(),
            Theme::Reconnection => self.reconnections(),
        }
    }

    /// Draws a founder or a joiner.
    fn node(&mut self) -> u32 {
        self.random.random_range(1..=self.nodes)
    }

    /// Draws a node, and often that of the previous step, which is still joining, leaving or down.
    fn target(&mut self) -> u32 {
        if self.random.random_bool(NEW_TARGET_SHARE) {
            self.last_target = self.node();
        }
        self.last_target
    }

    /// Adds up to `max` joins, failures, recoveries and commands, with at most a short wait after each.
    fn add_steps_up_to(&mut self, max: u32) {
        let count = self.random.random_range(max / 2..=max);
        for _ in 0..count {
            self.any_step();

            let waits = self.random.random_bool(0.7);
            if waits {
                let wait_ms = pick(&[20, 100, 100, 400, 1_000], self.random);
                self.steps.push(Step::Wait(wait_ms));
            }
        }
    }

    /// Adds a step, which is a command more often than not.
    fn any_step(&mut self) {
        let may_join = self.nodes < self.founders + MAX_JOINS;
        match self.random.random_range(0..20) {
            0..3 if may_join => self.join(),
            3..6 => self.fail(),
            6..8 if !self.failed.is_empty() => {
                let longest_failed = self.failed.remove(0);
                self.steps.push(Step::Recover(longest_failed));
            }
            8 => {
                let node = self.target();
                self.steps.push(Step::Replace(node));
            }
            // A join or a recovery that is not possible also becomes a command.
            _ => {
                let command = self.command();
                let insists = self.random.random_bool(0.2);
                let via = self.node();
                self.steps.push(Step::Send { via, command, insists });
            }
        }
    }

    /// Adds a node in the zone of another, and makes it a likely target of the next step.
    fn join(&mut self) {
        let beside = self.node();
        let weight =
            if self.random.random_bool(0.3) { weight(self.random) } else { Weight::default() };
        self.steps.push(Step::Join { beside, weight, starts_zone: self.random.random_bool(0.3) });

        self.nodes += 1;
        self.last_target = self.nodes;
    }

    /// Crashes, stops or isolates a node.
    fn fail(&mut self) {
        let node = self.target();
        self.failed.push(node);
        let failures = [Step::Crash(node), Step::Stop(node), Step::Isolate(node)];
        self.steps.push(pick(&failures, self.random));
    }

    /// Draws a `RING` command. Most remove a member or cancel a change.
    fn command(&mut self) -> Command {
        let node = self.target();
        match self.random.random_range(0..22) {
            0..5 => Command::Leave(node),
            5 => Command::LeaveZone(node),
            6..9 => Command::Evict(node),
            9..11 => Command::ForceEvict(node),
            11..15 => Command::Cancel,
            15..17 => Command::Reweigh(node, weight(self.random)),
            17 => Command::Rebalance,
            18 => Command::RaiseLimits,
            19 => Command::Upgrade,
            20 => Command::AcceptLoss(node),
            _ => Command::JoinOtherCluster,
        }
    }

    /// Begins with a change that needs memory.
    fn shrinkage(&mut self) {
        let last_founder = self.founders;
        let node = pick(&[self.node(), last_founder], self.random);

        // Three members each hold all the data, so a leave would move none.
        if self.founders == 3 {
            self.steps.push(Step::Replace(node));
        } else {
            let via = self.node();
            self.steps.push(Step::Send { via, command: Command::Leave(node), insists: true });
            self.steps.push(Step::Wait(100));
        }
        self.add_steps_up_to(2);
    }

    /// Tries to remove every member, each while the last is still on its way out.
    fn removals(&mut self) {
        for node in (1..=self.nodes).rev() {
            let command = pick(&[Command::Leave(node), Command::ForceEvict(node)], self.random);
            let via = self.node();
            self.steps.push(Step::Send { via, command, insists: false });
            self.steps.push(Step::Wait(pick(&[0, 20, 20], self.random)));
        }
        self.add_steps_up_to(4);
    }

    /// Fails a node, sometimes after disks have stalled, and goes on while it is down.
    fn outage(&mut self) {
        if self.random.random_bool(0.4) {
            let nodes = vec![self.node(), self.node()];
            self.steps.push(Step::StallDisks(nodes));
        }
        self.fail();
        self.add_steps_up_to(3);
    }

    /// Isolates members that have not been ready yet, until they take their peers for down. Then one misses the ballast.
    fn reconnections(&mut self) {
        for _ in 0..INTERRUPTED_STARTS {
            // The first two nodes are close to each other, and far from the third.
            let node = pick(&[1, 2], self.random);
            // A node waits 1.5 s for its peers to connect, and is not ready before. By then it must suspect one of them.
            let running_ms = pick(&[300, 500], self.random);
            // The verdicts take about 3 s, and the links break after 5 s.
            let isolated_ms = self.random.random_range(3_000..6_500);

            self.steps.extend([Step::Crash(node), Step::Recover(node), Step::Wait(running_ms)]);
            self.steps.extend([Step::Isolate(node), Step::Wait(isolated_ms)]);
            self.steps.extend([Step::Recover(node), Step::Wait(2_000)]);
        }

        // Within this time a node suspects all its peers.
        let node = self.node();
        self.steps.extend([Step::Isolate(node), Step::Wait(2_500), Step::Fill]);
        self.steps.extend([Step::Recover(node), Step::Wait(500)]);
    }

    /// Steps one clock, several or all. The next `Heal` corrects them.
    fn clock_error(&mut self) {
        // An empty list stands for all nodes.
        let count = pick(&[0, 0, 0, 1, 3], self.random);
        let nodes = (0..count).map(|_| self.node()).collect();

        let any_error_ms = between(MIN_CLOCK_ERROR_MS, YEAR_MS, self.random);
        let error_ms = pick(&[any_error_ms, HOUR_MS], self.random).cast_signed();
        // Two errors in three set the clocks ahead.
        let offset_ms = pick(&[error_ms, error_ms, -error_ms], self.random);

        // An inspection uses many keys, and the load alone only a few.
        let meanwhile = pick(&[Step::Inspect, Step::Inspect, Step::Wait(1_000)], self.random);
        self.steps.extend([Step::SetClocks { nodes, offset_ms }, meanwhile]);

        // A restart leaves only what the journals know of that time.
        if self.random.random_bool(0.4) {
            self.steps.extend((1..=self.nodes).map(Step::Stop));
        } else if self.founders > 1 {
            self.add_steps_up_to(1);
        }
    }
}
