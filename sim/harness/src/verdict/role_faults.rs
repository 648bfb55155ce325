//! The faults that each role of a stack has had, as counters of a tally, so that they add up over runs and shards.

use std::collections::BTreeMap;

use sim_engine::{
    input::{
        fault_table::FaultName,
        fault_titles::{KILL, title_of},
        scenario::StoryStyle,
    },
    record::{
        fault_log::{EXIT, FaultLog},
        tally::Tally,
    },
};

use crate::node::scenario::Plan;

/// The prefix of the counters. The name of a role, a tab and the title of a fault follow.
pub(crate) const ROLE_FAULT: &str = "faults of a role: ";

/// The faults that take a node out of service. Each has a column of its own, and all others share the last.
const COLUMNS: [FaultName; 5] = [
    FaultName::ProcessCrash,
    FaultName::Crash,
    FaultName::GracefulStop,
    FaultName::Partition,
    FaultName::Pause,
];

/// Counts the faults of a run, once for each node that they have hit, if it has images.
pub(crate) fn count(log: Option<FaultLog>, plan: &Plan, tally: &mut Tally) {
    let Some(log) = log.filter(|_| !plan.cluster.images.is_empty()) else { return };
    let layout = plan.cluster.layout();
    let mut add = |role: &str, title: &str, count| {
        tally.add_checks(format!("{ROLE_FAULT}{role}\t{title}"), count);
    };

    // A service that no fault has hit must get its row too.
    for role in layout.roles.iter().filter(|role| role.is_under_test()) {
        add(&role.name, KILL, 0);
    }

    for fault in log.faults().iter().filter(|fault| fault.name != EXIT) {
        let roles = fault.nodes.iter().filter_map(|node| layout.role_of(*node));
        for role in roles.filter(|role| role.is_under_test()) {
            add(&role.name, title_of(fault.name, StoryStyle::Causes), 1);
        }
    }
}

/// Returns, for each role, how often it has had each fault.
pub(crate) fn by_role(tally: &Tally) -> BTreeMap<&str, BTreeMap<&str, u64>> {
    let mut roles = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (name, count) in tally.checks() {
        if let Some((role, title)) =
            name.strip_prefix(ROLE_FAULT).and_then(|rest| rest.split_once('\t'))
        {
            roles.entry(role).or_default().extend((count > 0).then_some((title, count)));
        }
    }
    roles
}

/// A line of the table of services and faults.
pub(crate) struct Row<'a> {
    pub(crate) role: &'a str,
    /// One for each of [`heads`].
    pub(crate) counts: Vec<u64>,
}

pub(crate) fn heads() -> Vec<&'static str> {
    COLUMNS.map(|fault| fault.title(StoryStyle::Causes)).into_iter().chain(["other"]).collect()
}

pub(crate) fn rows(tally: &Tally) -> Vec<Row<'_>> {
    let row = |(role, mut faults): (_, BTreeMap<&str, u64>)| {
        let take = |fault: FaultName| faults.remove(fault.title(StoryStyle::Causes)).unwrap_or(0);
        let mut counts = Vec::from(COLUMNS.map(take));
        counts.push(faults.values().sum());
        Row { role, counts }
    };
    by_role(tally).into_iter().map(row).collect()
}
