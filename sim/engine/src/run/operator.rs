//! The simulated operator: sends administrative requests, starts more processes, and detects convergence.

use crate::{
    input::{fault::FaultKind, plan::PlannedFault},
    interface::system::{RecordedOperationOf, ScenarioOf, System},
    world::{World, invariant::HasInvariants},
};

/// A system that has an operator.
pub trait HasOperator: HasInvariants {
    /// The operator's type. Use [`Idle`] if the system has no administrative operations.
    type Operator: Operator<Self>;
    /// The name of the property that is violated if the cluster does not converge in time.
    const CONVERGENCE: &str = "convergence";
}

/// The simulated administrator of a cluster.
pub trait Operator<S: HasInvariants>: Sized {
    /// Whether the operator may start further nodes. If not, a message to a node that does not exist is reported as
    /// misuse.
    const ADDS_NODES: bool = true;
    /// Whether to probe the cluster if [`Operator::audit`] is empty: after the properties are checked, one of the
    /// scenario's operations is repeated, and some node must reply to it.
    const PROBES: bool = true;

    /// Creates the operator for a scenario.
    fn new(scenario: &ScenarioOf<S>) -> Self;

    /// Returns the start arguments of the initial nodes.
    fn birth(&self) -> S::Birth;

    /// Returns the time of the first call to [`Operator::look`], in microseconds since the run began, or `None` if
    /// there is nothing to do.
    fn first_look(&self) -> Option<u64> {
        None
    }

    /// Polls the cluster and performs the operations that are due. `is_partitioned` is true during a partition. Returns
    /// the nodes that fail permanently now. Call [`World::wake_operator`] to schedule the next poll.
    fn look(&mut self, world: &mut World<S>, is_partitioned: bool) -> Vec<u32> {
        let _ = (world, is_partitioned);
        Vec::new()
    }

    /// Called when a node has failed permanently and lost its disk.
    fn died(&mut self, world: &mut World<S>, node: u32) {
        let _ = (world, node);
    }

    /// Returns whether the cluster can tolerate losing this node's data. If not, the harness does not corrupt its disk.
    fn may_lose(&self, node: u32) -> bool {
        let _ = node;
        true
    }

    /// Called when a node finds its journal corrupt at startup, just before it fails permanently. `readable` holds the
    /// salvaged entries, with which a replacement node may start.
    fn damaged(&mut self, world: &mut World<S>, node: u32, readable: Vec<S::Entry>) {
        let _ = (world, node, readable);
    }

    /// Called just before a client sends a request to a node.
    fn asked(&mut self, world: &mut World<S>, node: u32, action: &S::Action) {
        let _ = (world, node, action);
    }

    /// Called when a fault begins.
    fn fault_began(&mut self, world: &mut World<S>, kind: &FaultKind) {
        let _ = (world, kind);
    }

    /// Called when a fault begins that the scenario does not list. If its kind is basic, [`Operator::fault_began`]
    /// follows.
    fn planned_fault_began(&mut self, fault: &PlannedFault) {
        let _ = fault;
    }

    /// Returns the part of an aimed fault that the cluster permits, if any.
    #[doc(hidden)]
    fn restrict_fault(&self, kind: FaultKind) -> Option<FaultKind> {
        Some(kind)
    }

    /// Returns whether [`Operator::unsettled`] compares the replicas. Only then does a story say that they converged.
    fn compares_replicas(&self) -> bool {
        false
    }

    /// Called when the run enters a new phase.
    fn phase_began(&mut self) {}

    /// Returns the reason why the cluster has not converged, or `None` if it has. Polled after the faults have healed.
    fn unsettled(&mut self, world: &World<S>) -> Option<String> {
        let _ = world;
        None
    }

    /// Like [`Operator::unsettled`], but for the rest of the cluster while the nodes in `cut_off` are still
    /// partitioned.
    fn unsettled_without(&mut self, world: &World<S>, cut_off: &[u32]) -> Option<String> {
        let _ = (world, cut_off);
        None
    }

    /// Like [`Operator::audit`], but while the nodes in `cut_off` are still partitioned. Return no requests if the rest
    /// of the cluster can no longer serve without them.
    fn audit_without(
        &self,
        history: &[RecordedOperationOf<S>],
        cut_off: &[u32],
    ) -> Vec<(u32, S::Action)> {
        let _ = (history, cut_off);
        Vec::new()
    }

    /// Returns the final requests (the *audit*) to send after convergence, each with its target node. All must succeed.
    fn audit(&self, world: &World<S>, history: &[RecordedOperationOf<S>]) -> Vec<(u32, S::Action)> {
        let _ = (world, history);
        Vec::new()
    }

    /// Returns further requests to send once the audit has settled. It is called again after those, until it has none.
    fn follow_up(&mut self, history: &[RecordedOperationOf<S>]) -> Vec<(u32, S::Action)> {
        let _ = history;
        Vec::new()
    }

    /// Returns whether the auditor may still send requests to this node.
    fn may_be_audited(&self, node: u32) -> bool {
        let _ = node;
        true
    }

    /// Returns whether a failed audit request is retried at the next node, as a client would to find a leader. By
    /// default it is retried at the same node.
    fn any_node_may_serve(&self) -> bool {
        false
    }

    /// Like [`Operator::any_node_may_serve`], which is the default, for one request.
    fn may_redirect(&self, action: &S::Action) -> bool {
        let _ = action;
        self.any_node_may_serve()
    }

    /// Returns whether an audit request must be answered twice in a row. Otherwise its retries may hide that a request
    /// completes only when others follow it.
    fn repeats(&self, action: &S::Action) -> bool {
        let _ = action;
        false
    }

    /// Returns the time limit for one audit request with its retries, in microseconds. By default it is four client
    /// timeouts.
    fn audit_limit_us(&self) -> Option<u64> {
        None
    }

    /// Called when the run ends. `flapped` lists the flapping partitions that toggled at least once.
    fn over(&mut self, world: &mut World<S>, flapped: &[&FaultKind]) {
        let _ = (world, flapped);
    }
}

/// An operator that does nothing, and always considers the cluster converged.
pub struct Idle;

impl<S: HasInvariants> Operator<S> for Idle
where
    <S as System>::Birth: Default,
{
    const ADDS_NODES: bool = false;

    fn new(_: &ScenarioOf<S>) -> Self {
        Idle
    }

    fn birth(&self) -> S::Birth {
        S::Birth::default()
    }
}
