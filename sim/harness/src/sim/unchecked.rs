//! The list of what a sweep has left unchecked.

use std::{any::TypeId, collections::BTreeSet};

use sim_engine::{
    input::fault_table::{FaultName, NodeKinds, RoleRule},
    record::tally::{Tally, Topic},
    util::{
        sort,
        text::{self, count},
    },
    workload::UNDECIDED,
};

use super::{
    gaps::{
        self, Gap,
        GapKind::{Coverage, Description, General},
    },
    simulation::Simulation,
};
use crate::{
    node::{
        context::NoMessage,
        fault_points::firings,
        membership::AdminStep,
        role::{Purpose, RoleOptions},
    },
    runner::director::ADMIN_STEP,
    verdict::{auditor::FILES, escapes, observer::CONFLICTING_REPLY, stats},
};

/// The maximum number of nodes that a line of the summary names.
const MAX_NAMED_NODES: usize = 8;
/// The maximum number of lines on what the nodes have done outside the simulation.
const MAX_REPORTED_GAPS: usize = 12;
/// The same for a test with images, whose list is printed only on request.
const MAX_REPORTED_GAPS_OF_IMAGES: usize = 200;

impl Simulation {
    /// Returns the gaps of the seeds' runs.
    pub(super) fn gaps(&self, tally: &Tally) -> Vec<Gap> {
        let mut gaps =
            Description.gaps(self.checks.roles.iter().flat_map(|role| &role.duties.gaps));
        gaps.extend(self.gaps_of_the_nodes(tally));
        gaps.extend(General.gaps(self.gaps_of_the_machine(tally)));
        gaps.extend(Coverage.gaps(self.gaps_of_programs()));
        gaps.extend(self.gaps_of_the_checks(tally));
        gaps.extend(General.gaps(self.gaps_of_the_world(tally)));
        gaps.extend(General.gaps(self.gaps_of_roles(tally)));
        gaps.extend(Coverage.gaps(self.unfired_fault_points(tally)));

        if self.reached.is_empty() && self.checks.run_settings().sees_state {
            gaps.push(General.gap("any `io.sometimes` in code that never ran (`reaches`)"));
        }
        if !self.checks.has_role_for(Purpose::Script) && !self.is_standalone() {
            let unused = self.faults_never_injected(tally);
            gaps.push(General.gap(format!("faults never injected: {}", unused.join(", "))));
        }
        gaps
    }

    /// Returns the cases that the test expects and no run has shown, each with the number of runs that tried it.
    pub(super) fn unseen<'a>(&self, tally: &'a Tally) -> impl Iterator<Item = (&'a str, u64)> {
        let mut cases = stats::cases(tally);
        for kind in &self.checks.rejected {
            cases.remove(&*stats::success(kind, false));
            cases.remove(&*stats::success(kind, true));
        }
        cases.into_iter().filter_map(|(case, (tried, shown))| (shown == 0).then_some((case, tried)))
    }

    /// Describes the nodes, timers, cluster sizes and behaviors of the platform that a sweep has not tested.
    fn gaps_of_the_world(&self, tally: &Tally) -> Vec<String> {
        let mut gaps = Vec::new();
        let sizes = &self.settings.nodes;

        if self.checks.is_plain()
            && self.checks.is_audited()
            && !self.checks.every_node_serves
            && *sizes.end() > 1
        {
            let silent =
                Vec::from_iter((1..=*sizes.end()).filter(|node| !stats::has_served(tally, *node)));
            let which = match silent.len() {
                0 => String::new(),
                1..=MAX_NAMED_NODES => format!(": {} never did", text::nodes(&silent)),
                many => format!(": {many} never did"),
            };
            gaps.push(format!(
                "whether every node serves after healing{which} (`every_node_serves`)"
            ));
        }

        let timer_ms = stats::timers_ms(tally).max().unwrap_or(0);
        if timer_ms > stats::longest_outage_ms(tally) {
            let timer = text::length(timer_ms * 1_000);
            gaps.push(format!(
                "an outage that outlasts the nodes' timers, of up to {timer} (`duration`)"
            ));
        }

        if self.checks.is_plain() && sizes.start() == sizes.end() && !self.is_standalone() {
            let size = count(*sizes.end(), "node");
            let advice =
                if *sizes.end() < 5 { "; a vote that is counted twice needs 5" } else { "" };
            gaps.push(format!("any cluster size but {size}{advice} (`nodes`)"));
        }

        if self.settings.keepalive && stats::has_streams(tally) {
            gaps.push(
                "streams without keepalive, as real sockets are by default (`keepalive`)".into(),
            );
        }
        if self.checks.has_services() {
            gaps.push(
                "the order of new tasks before their first await, and races between threads".into(),
            );
        }
        gaps
    }

    /// Returns whether the system is one node, which has no network.
    fn is_standalone(&self) -> bool {
        self.checks.is_plain()
            && self.checks.roles[0].node_type.message_type == TypeId::of::<NoMessage>()
    }

    /// Describes what the nodes have done outside the simulation.
    fn gaps_of_the_nodes(&self, tally: &Tally) -> Vec<Gap> {
        let mut gaps = Vec::new();
        if !self.checks.has_hooks && self.checks.roles.iter().any(|role| role.program.is_none()) {
            gaps.extend(General.gaps(escapes::gaps_without_hooks(tally)));
        }

        let has_images = !self.checks.images().is_empty();
        let limit = if has_images { MAX_REPORTED_GAPS_OF_IMAGES } else { MAX_REPORTED_GAPS };
        let reported = gaps::reported(tally, &self.checks.roles);
        let omitted = reported.len().saturating_sub(limit);
        gaps.extend(reported.into_iter().take(limit));
        if omitted > 0 {
            gaps.push(General.gap(format!("{omitted} more of that kind, which `doctor` lists")));
        }
        gaps
    }

    /// Describes the races and the faults of files that a sweep has not tested.
    fn gaps_of_the_machine(&self, tally: &Tally) -> Vec<String> {
        let mut gaps = Vec::from_iter(self.checks.run_settings().blind_spot.map(String::from));
        if tally.count(Topic::Event, FILES) > 0 {
            if !self.settings.strict_disks {
                gaps.push("torn sectors, and names that only a directory's fsync makes durable (`strict_disks`)".into());
            }
            let off: Vec<_> = FaultName::optional()
                .filter(|fault| {
                    fault.row().nodes == NodeKinds::Files && !self.settings.allows(*fault)
                })
                .map(FaultName::name)
                .collect();
            if !off.is_empty() {
                gaps.push(format!(
                    "{} (`{}`)",
                    off.join(", "),
                    self.checks.option("with_fault", "faults.with")
                ));
            }
            if tally.count(Topic::Fault, FaultName::FileCrashPoint.name()) == 0 {
                let is_on = self.settings.allows(FaultName::FileCrashPoint);
                let cause = if is_on { "need at least two `aimed_runs`" } else { "are turned off" };
                gaps.push(format!(
                    "crashes between the file operations of one step, which {cause}"
                ));
            }
        }
        gaps
    }

    /// Describes the sizes, the faults and the administrative steps of roles that a sweep has not tested.
    fn gaps_of_roles(&self, tally: &Tally) -> Vec<String> {
        if self.checks.is_plain() {
            return Vec::new();
        }
        if self.checks.has_role_for(Purpose::Script) {
            let requests = (self.checks.has_clients() && self.settings.operations == 0)
                .then_some("generated requests (`requests`)");
            let gaps = [
                "any fault or administrative step that the script does not cause",
                "the outcome of tasks that the script does not join",
            ]
            .into_iter()
            .chain(requests);
            return gaps.map(String::from).collect();
        }

        let mut gaps = Vec::new();
        let mut add_gap = |what: &str, option: &str, applies: fn(&RoleOptions) -> bool| {
            let servers = self.checks.roles.iter().filter(|role| role.is_under_test());
            let names: Vec<_> =
                servers.filter(|role| applies(role)).map(|role| role.name.as_str()).collect();
            if !names.is_empty() {
                gaps.push(format!("{what} of {} (`{option}`)", names.join(", ")));
            }
        };

        add_gap("crashes", "reliable", |role| role.is_reliable);
        let size_option = self.checks.option("Role::new", "count");
        add_gap("a second size", size_option, |role| {
            !role.is_reliable && role.sizes.start() == role.sizes.end()
        });
        add_gap("lost disks", "wipes", |role| !role.is_reliable && role.wipes == 0);

        let mut steps: Vec<&str> = self.checks.admin_steps.iter().map(|(name, _)| *name).collect();
        for role in self.checks.roles.iter() {
            steps.extend((role.spares > 0).then_some(AdminStep::ADD));
            steps.extend(role.on_remove.as_ref().map(|_| AdminStep::REMOVE));
        }
        steps.retain(|step| {
            tally.checks().all(|(name, _)| name.strip_prefix(ADMIN_STEP) != Some(step))
        });
        if !steps.is_empty() {
            gaps.push(format!("administrative steps never taken: {}", steps.join(", ")));
        }
        gaps
    }

    fn unfired_fault_points(&self, tally: &Tally) -> Option<String> {
        let mut unfired: BTreeSet<&str> = sort::set(self.fault_points.iter().copied());
        for (name, firings) in firings(tally) {
            if firings > 0 {
                unfired.remove(name);
            } else {
                unfired.insert(name);
            }
        }
        let names = Vec::from_iter(unfired);
        (!names.is_empty()).then(|| format!("fault points that never fired: {}", names.join(", ")))
    }

    /// Describes the properties that were off or undecided, and the kinds of request that were not seen to succeed.
    fn gaps_of_the_checks(&self, tally: &Tally) -> Vec<Gap> {
        let mut gaps = General.gaps(self.checks.gaps(!self.is_standalone()).into_iter().flatten());

        if self.checks.has_clients()
            && !self.checks.checks_history()
            && self.checks.keeps_writes.is_none()
        {
            gaps.push(Description.gap("whether acknowledged writes survive (`keeps_writes`)"));
        }
        if let runs @ 1.. = tally.count(Topic::Event, UNDECIDED) {
            gaps.push(Coverage.gap(format!(
                "linearizability of {}: undecided (`linearizability_budget`)",
                count(runs, "aimed run")
            )));
        }
        let spec = self.checks.spec();
        if spec.check_history.is_some() {
            let has_none = !spec.own_operations.is_empty() && (spec.final_reads)().is_empty();
            gaps.push(if has_none {
                Description.gap("whether any operation succeeds after healing (`final_reads`)")
            } else {
                General.gap("whether any but the workload's final requests succeed after healing")
            });
        } else if self.checks.has_clients() && self.aimed_runs == Some(0) {
            gaps.push(Description.gap("whether writes succeed after healing (`aimed_runs`)"));
        }

        for kind in &self.checks.rejected {
            gaps.push(Description.gap(format!("whether {kind} succeeds (`expects_rejection`)")));
        }
        for (case, runs) in self.unseen(tally) {
            gaps.push(Coverage.gap(format!("whether {case}: not seen in {}", count(runs, "run"))));
        }
        if let replies @ 1.. = tally.count(Topic::Event, CONFLICTING_REPLY) {
            gaps.push(Coverage.gap(format!(
                "a second, different reply to {} (`consistent_replies`)",
                count(replies, "request")
            )));
        }
        gaps
    }

    /// Returns the names of the faults that apply to the system, and that no run has had.
    fn faults_never_injected(&self, tally: &Tally) -> Vec<&'static str> {
        let is_converted =
            |fault: FaultName| !self.checks.is_plain() && fault.row().roles == RoleRule::Converted;
        let is_expected = |fault: FaultName| match fault.row().nodes {
            NodeKinds::All | NodeKinds::Rust | NodeKinds::Streams | NodeKinds::Services => {
                self.checks.may_get(fault)
            }
            // These have lines of their own.
            NodeKinds::Files | NodeKinds::Timers => false,
            NodeKinds::Programs | NodeKinds::OwnJournal => false,
        };
        let mut unused: Vec<_> = FaultName::all()
            .filter(|fault| is_expected(*fault) && !is_converted(*fault))
            .filter(|fault| tally.count(Topic::Fault, fault.name()) == 0)
            .map(|fault| fault.title(self.story_style()))
            .collect();

        let settings = &self.settings;
        let others = [
            ("clock drift", settings.drift_ppm == 0),
            ("message loss", !settings.message_loss),
            ("duplication", !settings.message_duplication || settings.ordered_links),
            ("reordering", settings.ordered_links),
            ("aimed faults", tally.count(Topic::Event, sim_engine::run::AIMED_FAULT) == 0),
            (FaultName::Corruption.name(), tally.count(Topic::Event, FILES) == 0),
        ];
        unused.extend(others.into_iter().filter_map(|(name, is_off)| is_off.then_some(name)));
        unused
    }
}
