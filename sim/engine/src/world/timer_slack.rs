//! Timer slack: timers that are due close together fire together.
//!
//! Many races need two periodic tasks to coincide within a round trip, which their own phases rarely bring about. Linux lets a
//! timer fire late, so that it can share an interrupt with another (`PR_SET_TIMERSLACK`). The fault does so across nodes:
//!
//! 1. A timer of an idle node that becomes due is held back, for a part of the time since that node's latest step. All the node's
//!    timers were set by then, so none is late by more than that part of its own length.
//! 2. When its slack ends, it fires. Each other node with such a timer may join it, and the seed orders them.
//! 3. Any other step of its node releases it too, as an interrupt does.

use super::{
    cluster::World,
    held_timers::{SlackNode, TimerSlack},
    invariant::HasInvariants,
    queue::QueuedEvent,
};

/// A timer is late by at most its length divided by this. A heartbeat then still arrives well before its timeout.
const LENGTH_PER_SLACK: u64 = 8;

/// The most slack that Linux gives to the timeout of `poll`, in microseconds.
const MAX_SLACK_US: u64 = 100_000;

/// The shortest wait that gets slack, in microseconds. A busy program yields to the simulation for up to 1 ms at a time.
const MIN_IDLE_US: u64 = 2_000;

/// The chance that a held timer joins another. If it always did, it would meet only the first step of another node's work.
const JOINING_SHARE: f64 = 0.5;

impl<S: HasInvariants> World<S> {
    /// Begins (`on`) or ends a fault that gives slack to the timers of a node.
    pub(super) fn set_timer_slack(&mut self, node: u32, on: bool) {
        self.release_timers(node);

        let idle = SlackNode { faults: 0, idle_since: self.at, held: Vec::new(), held_until: 0 };
        let state = self.timer_slack.nodes.entry(node).or_insert(idle);
        state.faults = if on { state.faults + 1 } else { state.faults.saturating_sub(1) };
        if state.faults == 0 {
            self.timer_slack.nodes.remove(&node);
        }
    }

    /// Returns the node and the slack of an event that is due, if it is a timer with some.
    #[inline]
    pub(super) fn slack_of(&self, event: &QueuedEvent<S>) -> Option<(u32, u64)> {
        let QueuedEvent::Timer { node, starts, timer } = event else { return None };
        let idle_us = self.at - self.timer_slack.nodes.get(node)?.idle_since;

        // The run itself wakes a node through a timer, for example to stop it.
        let is_own = Some(timer) != S::wake_timer().as_ref();
        let is_current = self.hosts.get(*node).is_some_and(|host| host.starts == *starts);
        let has_slack = is_own && is_current && idle_us >= MIN_IDLE_US;
        has_slack.then(|| (*node, (idle_us / LENGTH_PER_SLACK).min(MAX_SLACK_US)))
    }

    /// Holds a timer of a node back for its slack, unless an earlier one of that node releases it before.
    pub(super) fn hold_timer(&mut self, node: u32, timer: QueuedEvent<S>, slack_us: u64) {
        let state = self.timer_slack.nodes.get_mut(&node).expect("only such a node has slack");
        if state.held.is_empty() {
            state.held_until = self.at + slack_us;
            self.queue.push(state.held_until, QueuedEvent::SlackEnds { node });
        }
        state.held.push(timer);
    }

    /// Fires the held timers of a node, together with those of some others.
    pub(super) fn end_slack(&mut self, node: u32) {
        let TimerSlack { nodes, random } = &mut self.timer_slack;

        // A step may have released the timer for which this event was queued.
        let is_due = |state: &SlackNode<S>| !state.held.is_empty() && state.held_until == self.at;
        if !nodes.get(&node).is_some_and(is_due) {
            return;
        }

        let mut group = vec![node];
        for (&other, state) in &*nodes {
            if other != node && !state.held.is_empty() && random.random_bool(JOINING_SHARE) {
                group.insert(random.random_range(0..=group.len()), other);
            }
        }
        for member in group {
            self.release_timers(member);
        }
    }

    /// Ends the idle time of a node, so that its held timers fire at this instant.
    #[inline]
    pub(super) fn release_timers(&mut self, node: u32) {
        let Some(state) = self.timer_slack.nodes.get_mut(&node) else { return };
        state.idle_since = self.at;
        for timer in state.held.drain(..) {
            self.queue.push(self.at, timer);
        }
    }
}
