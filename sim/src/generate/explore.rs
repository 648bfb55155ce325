//! Shrinking and hunting over tuned scenarios.
//!
//! The harness varies a scenario through its system's setup, and the setup of [`Store`] has no tuning. `Proxy` is a
//! system whose setup has one. It never starts a node, because the caller's function runs each scenario on the store.

use harness::{
    breed::Bred,
    history::Outcome,
    hunt::{Hunt, Hunted},
    operator::{Idle, Operated},
    property::{Judged, Property},
    shrink::{Budget, Shrunk, Simpler},
    system::{Input, Io, System},
    tally::Tally,
    violation::Violation,
    watch::Watched,
    world::World,
};

use super::fault_budget::is_fair;
use crate::{
    scenario::{
        Action, ChangeKind, Drill, Operation, Plan, Scheduling, ServerSpec, TunedCluster,
        TunedScenario,
    },
    system::{Answer, Done, Store, Verdict},
};

/// Does what [`harness::shrink::shrink`] does, and also simplifies the tuning and the drill.
pub fn shrink(
    scenario: &TunedScenario,
    budget: Budget,
    run: impl Fn(&TunedScenario, bool) -> Verdict + Sync,
    progress: impl Fn(&Shrunk<TunedScenario>) + Sync,
) -> Option<Shrunk<TunedScenario>> {
    harness::shrink::shrink(scenario, budget, |it, keep_text| proxied(run(it, keep_text)), progress)
}

/// Like [`shrink`], for a plan.
pub(crate) fn shrink_plan(
    plan: &Plan,
    budget: Budget,
    run: impl Fn(&Plan, bool) -> Verdict + Sync,
    progress: impl Fn(&Shrunk<Plan>) + Sync,
) -> Option<Shrunk<Plan>> {
    harness::shrink::shrink_plan(
        plan,
        budget,
        |it, keep_text| proxied(run(it, keep_text)),
        progress,
    )
}

/// Does what [`harness::hunt::hunt`] does. A mutated scenario inherits the tuning along with the cluster.
pub fn hunt(
    config: Hunt,
    fresh: impl Fn(u64) -> TunedScenario,
    run: impl Fn(&TunedScenario, bool) -> Verdict + Sync,
    progress: impl Fn(u64, usize),
) -> Hunted<TunedScenario> {
    harness::hunt::hunt(config, fresh, |it, keep_text| proxied(run(it, keep_text)), progress)
}

/// Returns simpler clusters, simplest first. `max_node` is the highest node that the scenario refers to.
pub fn simpler_clusters(cluster: &TunedCluster, max_node: u32) -> Vec<TunedCluster> {
    let mut all = Vec::new();
    let mut with = |change: &dyn Fn(&mut TunedCluster)| {
        let mut simpler = cluster.clone();
        change(&mut simpler);
        all.push(simpler);
    };
    with(&|c| c.drill = None);
    with(&|c| c.tuning.oracle = false);
    with(&|c| c.tuning.server = ServerSpec::default());
    with(&|c| c.tuning.scheduling = Scheduling::default());
    with(&|c| c.tuning.knobs.clear());
    for name in cluster.tuning.knobs.keys() {
        with(&|c| _ = c.tuning.knobs.remove(name));
    }
    let max_node = max_node.max(cluster.drill.map_or(0, Drill::node));
    for base in Store::simpler_clusters(cluster, max_node) {
        with(&|c| c.base = base.clone());
    }
    all
}

/// Converts a verdict, without the parts that only stories and trace checks read.
fn proxied(verdict: Verdict) -> harness::run::Verdict<Proxy> {
    harness::run::Verdict {
        violation: verdict.violation,
        hash: verdict.hash,
        text: verdict.text,
        told: Default::default(),
        events: verdict.events,
        tally: verdict.tally,
        history: verdict.history,
        held: Vec::new(),
        simulated_us: verdict.simulated_us,
        converged_us: verdict.converged_us,
        cpu_beside: verdict.cpu_beside,
        trace: Vec::new(),
        sent: verdict.sent,
    }
}

struct Proxy;

/// The nodes, replies and properties of the proxy, of which there are none.
#[derive(Clone, Copy, Debug, Hash, strum::VariantArray)]
enum Never {}

impl Simpler for Proxy {
    fn is_fair(scenario: &TunedScenario) -> bool {
        is_fair(scenario)
    }

    fn simpler_clusters(cluster: &TunedCluster, max_node: u32) -> Vec<TunedCluster> {
        simpler_clusters(cluster, max_node)
    }

    fn simpler_operations(all: &[Operation]) -> Vec<Vec<Operation>> {
        Store::simpler_operations(all)
    }
}

impl Bred for Proxy {
    fn make_unique(action: &mut Action, number: usize) {
        Store::make_unique(action, number);
    }
}

impl System for Proxy {
    type Setup = TunedCluster;
    type Birth = ();
    type Node = Never;
    type Message = ();
    type Timer = ();
    type Entry = ();
    type Action = Action;
    type Ask = ();
    type Reply = Never;
    type Answer = Answer;
    type Client = ();
    type Wish = ChangeKind;
    type Change = ();

    fn start(_: &TunedCluster, _: u32, (): (), _: Vec<()>, _: Io<Self>) -> Never {
        unreachable!("shrinking and hunting run scenarios only through the caller's function")
    }

    fn step(node: &mut Never, _: Input<Self>, _: &Io<Self>) {
        match *node {}
    }

    fn patience_us(cluster: &TunedCluster) -> u64 {
        Store::patience_us(cluster)
    }

    fn client(_: &TunedCluster) {}

    fn ask(_: Option<&mut ()>, _: u64, _: &Action, node: &Never, _: &mut Tally) {
        match *node {}
    }

    fn outcome(_: Option<&()>, _: &Done, reply: Never, _: Option<&Never>) -> Outcome<Answer> {
        match reply {}
    }
}

impl Watched for Proxy {
    type Watch = ();
}

impl Operated for Proxy {
    type Operator = Idle;
}

impl Judged for Proxy {
    type Evidence = ();
    type Property = Never;
    type Held = ();

    fn evidence(_: &TunedScenario, _: &World<Self>, _: &Idle, _: &[Done]) {}
}

impl Property<()> for Never {
    fn judge(self, (): &(), _: &mut Tally) -> Result<(), Violation> {
        match self {}
    }
}
