//! The entries of a plan that can have no effect, whatever its run does.
//!
//! Generators and the shrinker produce such entries, and saved scenarios have them. So they are valid in a plan, and a pass lists them
//! among its [omissions](super::omissions). Only in a scenario that a person has written are they an error.

use sim_engine::{
    input::{
        fault::FaultKind,
        plan::{CodeSite, Meanwhile, PlannedFault, SiteEffect, SiteFault},
        scenario::{
            ScheduledAdminOperation,
            location::{self, Step},
        },
    },
    record::omission::{AFTER_HEALING, NOT_PERMITTED, Omission, Subject},
};

use crate::node::{layout::Layout, membership::AdminStep, role::Purpose, scenario::Plan};

/// The reason why an entry can have no effect, and what to write instead.
struct Futility {
    reason: &'static str,
    advice: String,
}

fn futile(reason: &'static str, advice: impl Into<String>) -> Option<Futility> {
    Some(Futility { reason, advice: advice.into() })
}

/// An entry that can have no effect.
struct Entry {
    /// The field of the scenario that lists it, and its index there.
    list: &'static str,
    index: usize,
    at_us: u64,
    subject: Subject,
    futility: Futility,
}

/// The list that is not a part of a plan's scenario.
const PLANNED_FAULTS: &str = "extension.faults";

/// Returns the futile faults and steps of a plan that has yet to be fitted to its roles.
pub(crate) fn omissions(plan: &Plan) -> Vec<Omission> {
    let omission = |Entry { at_us, subject, futility, .. }| Omission {
        at_us,
        subject,
        reason: futility.reason,
    };
    Examiner::new(plan).entries().into_iter().map(omission).collect()
}

/// Rejects the first futile entry of a scenario of programs, unless the harness may have written its `text`.
pub(crate) fn check_handwritten(plan: &Plan, text: &str) -> Result<(), String> {
    // A saved scenario of programs has their fingerprints. A checkpoint of a handwritten one has none, but has the harness's layout.
    let is_saved = !plan.cluster.checks.has_programs()
        || !plan.cluster.programs.is_empty()
        || plan.extension.saved_run.is_some()
        || plan.text() == text;
    if is_saved {
        return Ok(());
    }

    let examiner = Examiner::new(plan);
    let first = examiner.missing_node().or_else(|| examiner.entries().into_iter().next());
    let first = first.or_else(|| examiner.late_request());
    let Some(Entry { list, index, futility: Futility { reason, advice }, .. }) = first else {
        return Ok(());
    };

    let is_nested = list != PLANNED_FAULTS && location::number(text, "version") == Some(2);
    let fields = is_nested.then_some("scenario").into_iter().chain(list.split('.'));
    let mut path = Vec::from_iter(fields.map(|field| Step::Field(field.into())));
    path.push(Step::Item(index));
    let place = location::place(text, &path)
        .map(|(line, column)| format!("line {line}, column {column}: "))
        .unwrap_or_default();
    Err(format!("{place}{list}[{index}] can have no effect, because {reason}; {advice}"))
}

/// Returns whether a fault may cut the power of a node.
fn may_cut_power(kind: &FaultKind, node: u32) -> bool {
    match kind {
        FaultKind::CrashAll => true,
        FaultKind::Crash(_) | FaultKind::CrashPoint { .. } | FaultKind::FileCrashPoint { .. } => {
            kind.nodes().contains(&node)
        }
        FaultKind::AtSite(fault) => {
            fault.effect == SiteEffect::PowerFailureOfAll || fault.nodes.contains(&node)
        }
        _ => false,
    }
}

/// Returns whether a fault acts only while it lasts, and does not wait for an occasion, which may come at once.
fn needs_duration(kind: &FaultKind) -> bool {
    let acts_at_once = matches!(
        kind,
        FaultKind::Kill(_)
            | FaultKind::Crash(_)
            | FaultKind::CrashAll
            | FaultKind::Rot(_)
            | FaultKind::ProcessCrash(_)
            | FaultKind::TornLog(_)
    );
    let waits = matches!(
        kind,
        FaultKind::AtSite(_)
            | FaultKind::FileCrashPoint { .. }
            | FaultKind::FailedFsync(_)
            | FaultKind::CrashPoint { .. }
    );
    !acts_at_once && !waits && !kind.is_instantaneous()
}

fn advances_requests(fault: &SiteFault) -> bool {
    fault.meanwhile.iter().any(|other| matches!(other, Meanwhile::Requests(_)))
}

struct Examiner<'a> {
    plan: &'a Plan,
    layout: Layout<'a>,
    /// The scenario's own faults, in the form of the planned ones.
    basic_faults: Vec<PlannedFault>,
    heal_us: u64,
}

impl<'a> Examiner<'a> {
    fn new(plan: &'a Plan) -> Self {
        let basic_faults = plan.faults.iter().map(|fault| {
            PlannedFault::new(fault.at_ms * 1_000, fault.for_ms * 1_000, fault.kind.clone())
        });
        Self {
            plan,
            layout: plan.cluster.layout(),
            basic_faults: basic_faults.collect(),
            heal_us: plan.heal_at_ms * 1_000,
        }
    }

    fn entries(&self) -> Vec<Entry> {
        let mut entries = Vec::new();
        let lists = [("faults", &self.basic_faults), (PLANNED_FAULTS, &self.plan.extension.faults)];
        for (list, faults) in lists {
            for (index, fault) in faults.iter().enumerate() {
                let Some(futility) = self.examine_fault(fault) else { continue };

                // The run describes the part of the fault that the roles permit, and the two must agree.
                let kind = self.permitted(&fault.kind).unwrap_or_else(|| fault.kind.clone());
                let subject = Subject::Fault(kind);
                entries.push(Entry { list, index, at_us: fault.at_us, subject, futility });
            }
        }

        for (index, step) in self.plan.changes.iter().enumerate() {
            let Some(futility) = self.examine_step(step) else { continue };
            let subject = Subject::Work(step.kind.to_string());
            let at_us = step.at_ms * 1_000;
            entries.push(Entry { list: "changes", index, at_us, subject, futility });
        }
        entries
    }

    fn permitted(&self, kind: &FaultKind) -> Option<FaultKind> {
        if self.plan.cluster.roles.is_empty() {
            Some(kind.clone())
        } else {
            self.layout.restrict(kind.clone())
        }
    }

    fn too_late(&self) -> Option<Futility> {
        let heal_at_ms = self.plan.heal_at_ms;
        futile(AFTER_HEALING, format!("move it before heal_at_ms, {heal_at_ms}, or raise that"))
    }

    fn beside_script(&self) -> Option<Futility> {
        if self.layout.hosts_for(Purpose::Script).is_empty() {
            return None;
        }
        futile("the test's script causes all faults and steps", "move it into the script")
    }

    fn examine_fault(&self, fault: &PlannedFault) -> Option<Futility> {
        self.beside_script()
            .or_else(|| self.examine_nodes(&fault.kind))
            .or_else(|| self.examine_times(fault))
            .or_else(|| self.examine_parameters(fault))
    }

    fn examine_nodes(&self, kind: &FaultKind) -> Option<Futility> {
        let is_program =
            |node: u32| self.layout.role_of(node).is_some_and(|role| role.program.is_some());
        let splits_cluster = |side: &[u32]| {
            !side.is_empty() && (1..=self.plan.cluster.nodes).any(|node| !side.contains(&node))
        };
        let has_link =
            |from: &[u32], to: &[u32]| from.iter().any(|one| to.iter().any(|other| one != other));

        match kind {
            FaultKind::Kill(nodes)
            | FaultKind::TimerSlack(nodes)
            | FaultKind::Crash(nodes)
            | FaultKind::AtSite(SiteFault { nodes, .. })
                if nodes.is_empty() =>
            {
                futile("it names no node", "list some, such as [1]")
            }
            FaultKind::Partition(side) | FaultKind::Flapping(side, _) if !splits_cluster(side) => {
                futile(
                    "one of its sides has no node",
                    "list only the nodes of one side, or write Basic(Pause(1)) to keep requests from a node",
                )
            }
            FaultKind::OneWay(from, to) | FaultKind::Clog(from, to) if !has_link(from, to) => {
                futile(
                    "it covers no link",
                    "list different senders and receivers, such as [1], [2]",
                )
            }
            FaultKind::TornLog(node) if is_program(*node) => futile(
                "a program has files instead of records",
                format!("write Basic(Crash([{node}])), which tears its unsynced writes"),
            ),
            FaultKind::TaskReordering(node) if is_program(*node) => futile(
                "a program has threads instead of tasks",
                format!("write ThreadStalls({node})"),
            ),
            FaultKind::GracefulStop(node)
            | FaultKind::Upgrade(node)
            | FaultKind::ThreadStalls(node)
            | FaultKind::ListedStall(node, _)
                if !is_program(*node) =>
            {
                futile("the node runs no program", "choose one that does")
            }
            _ if self.permitted(kind).is_none() => futile(
                NOT_PERMITTED,
                "a `reliable` role never crashes, and only one that takes requests is a hot spot, so choose another node",
            ),
            _ => None,
        }
    }

    fn examine_times(&self, fault: &PlannedFault) -> Option<Futility> {
        let needs_duration = needs_duration(&fault.kind);
        if fault.at_us > self.heal_us || needs_duration && fault.at_us == self.heal_us {
            self.too_late()
        } else if needs_duration && fault.for_us == 0 {
            futile("it has no duration", "give it one, in for_us or for_ms")
        } else {
            None
        }
    }

    fn examine_parameters(&self, fault: &PlannedFault) -> Option<Futility> {
        match &fault.kind {
            FaultKind::Slow(_, 0)
            | FaultKind::SlowDisk(_, 0)
            | FaultKind::ClockJump(_, 0)
            | FaultKind::Storm { loss: 0, duplicate: 0, reorder: 0 } => {
                futile("its amount is zero", "give it a larger one")
            }
            FaultKind::ProcessCrash(node) if !self.may_lose_power(*node, fault) => futile(
                "it only turns a power failure into a kill, and none comes meanwhile",
                format!("for a kill, write Kill([{node}])"),
            ),
            FaultKind::AtSite(fault) => self.examine_site(fault),
            _ => None,
        }
    }

    /// Returns whether anything in the plan may cut the power of a node before a fault ends.
    fn may_lose_power(&self, node: u32, during: &PlannedFault) -> bool {
        let Plan { scenario, extension, .. } = self.plan;
        let is_stopped = |step: &ScheduledAdminOperation<AdminStep>| {
            matches!(step.kind, AdminStep::Remove(_) | AdminStep::Fail(_) | AdminStep::Wipe(_))
        };
        let overlaps = |other: &PlannedFault| {
            // The effect of a fault at a site may outlast its wait.
            let is_open = matches!(other.kind, FaultKind::AtSite(_));
            other.at_us <= during.at_us + during.for_us
                && (is_open || during.at_us <= other.at_us + other.for_us)
        };

        let mut faults = self.basic_faults.iter().chain(&extension.faults);
        extension.aimed.is_active()
            || extension.cut_off_is_down
            || !scenario.script.is_empty()
            || scenario.changes.iter().any(is_stopped)
            || faults.any(|other| overlaps(other) && may_cut_power(&other.kind, node))
    }

    fn examine_site(&self, fault: &SiteFault) -> Option<Futility> {
        let is_message = matches!(fault.site, CodeSite::Send(_) | CodeSite::Ack);
        let is_crashable = fault.nodes.iter().any(|node| self.layout.may_crash(*node));

        match fault.effect {
            SiteEffect::LostMessage if !is_message => {
                futile("its site sends no message", "use the site Send or Ack")
            }
            SiteEffect::Kill | SiteEffect::PowerFailure | SiteEffect::GracefulStop
                if !is_crashable =>
            {
                futile(NOT_PERMITTED, "a `reliable` role never crashes, so choose another node")
            }
            effect if effect.is_delay() && fault.effect_us == 0 => {
                futile("its effect has no duration", "give it one, in effect_us")
            }
            _ if advances_requests(fault) && !self.plan.extension.paced => futile(
                "its `Requests` advance only those of a paced scenario",
                "add `paced: true` to the extension",
            ),
            _ => None,
        }
    }

    fn examine_step(&self, step: &ScheduledAdminOperation<AdminStep>) -> Option<Futility> {
        let role = |node| self.layout.role_of(node);
        let missing_option = match step.kind {
            AdminStep::Add(node) => {
                role(node).is_none_or(|role| role.spares == 0).then_some("spares")
            }
            AdminStep::Remove(node) => {
                role(node).is_none_or(|role| role.on_remove.is_none()).then_some("on_remove")
            }
            AdminStep::Fail(node) => role(node)
                .is_none_or(|role| role.permanent_failures == 0)
                .then_some("permanent_failures"),
            AdminStep::Wipe(node) => {
                role(node).is_none_or(|role| role.wipes == 0).then_some("wipes")
            }
            AdminStep::Custom(..) | AdminStep::Task(..) => None,
        };

        if let Some(option) = missing_option {
            return futile(NOT_PERMITTED, format!("give the node's role `{option}`"));
        }
        let is_late = step.at_ms >= self.plan.heal_at_ms;
        self.beside_script().or_else(|| self.too_late().filter(|_| is_late))
    }

    /// Returns the first request or fault that names a node beyond the cluster. A run would send such a request elsewhere.
    fn missing_node(&self) -> Option<Entry> {
        let count = self.plan.cluster.nodes;
        let requests = self.plan.operations.iter().map(|request| vec![request.node]);
        let nodes_of = |fault: &PlannedFault| fault.kind.nodes();
        let lists = [
            ("operations", Vec::from_iter(requests)),
            ("faults", self.basic_faults.iter().map(nodes_of).collect()),
            (PLANNED_FAULTS, self.plan.extension.faults.iter().map(nodes_of).collect()),
        ];

        let is_missing = |nodes: &Vec<u32>| nodes.iter().any(|node| *node > count);
        let (list, index) = lists
            .iter()
            .find_map(|(list, entries)| Some((*list, entries.iter().position(is_missing)?)))?;
        Some(Entry {
            list,
            index,
            at_us: 0,
            subject: Subject::Work("an entry".into()),
            futility: futile("its node does not exist", format!("choose one from 1 to {count}"))?,
        })
    }

    /// Returns the first request whose time is after healing, unless a fault may advance it.
    fn late_request(&self) -> Option<Entry> {
        let advances = |fault: &PlannedFault| matches!(&fault.kind, FaultKind::AtSite(fault) if advances_requests(fault));
        let Plan { scenario, extension, .. } = self.plan;
        if !scenario.script.is_empty() || extension.faults.iter().any(advances) {
            return None;
        }

        let index = scenario.operations.iter().position(|op| op.after_us > self.heal_us)?;
        Some(Entry {
            list: "operations",
            index,
            at_us: scenario.operations[index].after_us,
            subject: Subject::Work("a request".into()),
            futility: self.too_late()?,
        })
    }
}
