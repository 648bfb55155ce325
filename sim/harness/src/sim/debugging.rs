//! `replay --gdb`: a further run records the nodes, and the debugger then plays that recording back.

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use sim_engine::{
    platform::{
        debugger::{DebugSession, Debugger},
        exports::Exports,
        topology::NodeId,
    },
    run::Verdict,
    story::{self, timeline::Moment},
    util::{interrupt, names::with_node_names},
};

use super::{arguments::ReplayArgs, simulation::Simulation};
use crate::{
    node::{adapter::Adapter, scenario::Plan},
    verdict::failure::{self, Failure, invalid},
};

/// A session whose run has yet to be recorded.
pub(super) struct PendingSession {
    plan: Plan,
    /// The nodes that are recorded, unless all are.
    nodes: Option<RangeInclusive<NodeId>>,
    session: DebugSession,
}

impl PendingSession {
    /// Describes the session for a replay with this verdict.
    pub(super) fn new(
        args: &ReplayArgs,
        plan: &Plan,
        verdict: &Verdict<Adapter>,
        nodes: Option<RangeInclusive<NodeId>>,
        start: Option<Moment>,
    ) -> Self {
        let names = plan.cluster.layout().topology.names();
        let suspect = start.and_then(|moment| moment.node).or_else(|| suspect(verdict, &names));

        let file = args.source.scenario.as_deref();
        let lines = story::timed_lines::<Adapter>(file, plan, verdict, failure::story_width(plan));
        let story = lines.into_iter().map(|(at_us, text)| (Duration::from_micros(at_us), text));

        let session = DebugSession {
            port: args.gdb.flatten(),
            process: args.process.clone(),
            stop_at: start.map(|moment| Duration::from_micros(moment.at_us)),
            suspect: (1..)
                .zip(names)
                .find(|(node, _)| Some(*node) == suspect)
                .map(|(_, name)| name),
            story: story.collect(),
            hash: verdict.hash,
            nodes: Vec::new(),
        };
        Self { plan: plan.clone(), nodes, session }
    }
}

impl Simulation {
    /// Checks that a session can start, before any run.
    pub(super) fn validate_debugger(
        &self,
        port: Option<u16>,
        is_json: bool,
    ) -> Result<(), Box<Failure>> {
        if is_json {
            return Err(invalid("--gdb cannot be used with --json"));
        }
        (self.program_debugger()?.check)(port).map_err(invalid)
    }

    /// Records a run, and debugs it. The watchdog covers only the recording.
    pub(super) fn debug(&self, pending: PendingSession) -> Result<(), Box<Failure>> {
        let PendingSession { mut plan, nodes, mut session } = pending;
        let names = plan.cluster.layout().topology.names();
        let exports = Arc::new(Exports { is_recorded: true, nodes, ..Exports::default() });
        plan.cluster.checks.exports = Some(exports.clone());

        let hash = self.guard(move |_, runner| Ok(runner.run(plan.clone(), None, false).hash))?;
        if hash != session.hash {
            return Err(invalid(
                "the run that is recorded for the debugger differs from the replay; if a file of the host has just changed, try again",
            ));
        }

        let recordings = std::mem::take(&mut *exports.collected()).recordings;
        for (node, starts) in recordings {
            session.nodes.push((names[node as usize - 1].clone(), starts));
        }
        if session.nodes.is_empty() {
            return Err(invalid(
                "there is nothing to debug, because no such node starts a program in this run",
            ));
        }

        let _interrupts = interrupt::yield_to_debugger();
        (self.program_debugger()?.run)(session).map_err(invalid)
    }

    fn program_debugger(&self) -> Result<Debugger, Box<Failure>> {
        self.debugger.ok_or_else(|| invalid("--gdb needs a cluster of programs"))
    }
}

/// Returns the node of the last operation that shows the violation, or else the first that its description names.
fn suspect(verdict: &Verdict<Adapter>, names: &[String]) -> Option<NodeId> {
    let violation = verdict.violation.as_ref()?;
    if let Some(last) = violation.operations.iter().max() {
        return verdict.history.get(*last).map(|operation| operation.node);
    }

    let is_separator = |character: char| !character.is_alphanumeric() && !"-_".contains(character);
    let node_of =
        |word: &str| (1..).zip(names).find(|(_, name)| *name == word).map(|(node, _)| node);
    with_node_names(&violation.what, names).split(is_separator).find_map(node_of)
}
