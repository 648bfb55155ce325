//! Pauses. A paused process loses nothing: it receives its backlog, in order, when it resumes.
//!
//! As under SIGSTOP, its kernel goes on. That accepts connections, acknowledges and buffers what arrives, and retransmits, so a
//! peer sees a slow process and not a dead machine.

use crate::world::{cluster::World, invariant::HasInvariants, queue::QueuedEvent, step::Cause};

impl<S: HasInvariants> World<S> {
    /// Adds or removes one fault that keeps a node paused.
    pub(crate) fn pause(&mut self, id: u32, on: bool) {
        let at = self.at;
        if on && self.host(id).is_some_and(|host| host.paused == 0) {
            // Deliver the ticks that are due so far. The node gets none during the pause.
            self.run_step(id, Cause::Ticks);
        }

        let Some(host) = self.host(id) else { return };
        host.paused = if on { host.paused + 1 } else { host.paused.saturating_sub(1) };
        if host.paused > 0 {
            return;
        }
        host.last_tick_at = at;
        let backlog = std::mem::take(&mut host.backlog);

        // The kernel has taken the node's timers and packets, so no event of the backlog stands for those.
        for due in self.wake_event(id).into_iter().chain(backlog) {
            self.dispatch(due);
        }
    }

    /// Delivers an event to the kernel of a paused node, or else adds it to the backlog.
    pub(super) fn dispatch_to_paused(&mut self, id: u32, due: QueuedEvent<S>) {
        let is_for_kernel = self.has_live_kernel(id)
            && match &due {
                QueuedEvent::Arrive { message, .. } => S::is_packet(message),
                QueuedEvent::Timer { timer, .. } => Some(timer) != S::wake_timer().as_ref(),
                QueuedEvent::Disconnected { .. } => true,
                QueuedEvent::Ask { .. }
                | QueuedEvent::Synced { .. }
                | QueuedEvent::JournalIdle { .. }
                | QueuedEvent::Change { .. }
                | QueuedEvent::SlackEnds { .. }
                | QueuedEvent::Wake(_) => false,
            };

        let Some(host) = self.host(id) else { return };
        if !is_for_kernel {
            return host.backlog.push(due);
        }

        // The condition holds only for this step, because a process that restarts during a pause still takes its first.
        let starts = host.starts;
        let io = host.io.clone();
        io.0.borrow_mut().conditions.is_paused = true;
        self.deliver(due, starts, true);
        io.0.borrow_mut().conditions.is_paused = false;
    }

    /// Ends the backoff of all streams, and lets those retransmit that have waited for longer.
    pub(super) fn heal_kernels(&mut self) {
        for id in self.hosts.nodes() {
            if let Some(host) = self.host(id) {
                host.io.0.borrow_mut().conditions.is_healed = true;
            }
            if let Some(event) = self.wake_event(id) {
                self.schedule_now(event);
            }
        }
    }

    fn has_live_kernel(&self, id: u32) -> bool {
        self.hosts.node(id).is_some_and(S::has_live_kernel)
    }

    /// Returns an event on which a node with a live kernel takes a step.
    fn wake_event(&self, id: u32) -> Option<QueuedEvent<S>> {
        let host = self.hosts.get(id).filter(|_| self.has_live_kernel(id))?;
        Some(QueuedEvent::Timer { node: id, starts: host.starts, timer: S::wake_timer()? })
    }
}
