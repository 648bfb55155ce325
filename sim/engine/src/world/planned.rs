//! The effects of the faults that only a plan can hold.

use crate::{
    disk::{crash_points::FileCrashPoint, volume::VolumeFault},
    events::log::Event,
    input::{fault::FaultKind, network::Fate, plan::Conditions},
    world::{
        cluster::World, copies::CopyKey, invariant::HasInvariants, queue::QueuedEvent, stall::Stall,
    },
};

impl<S: HasInvariants> World<S> {
    /// Begins (`on`) or ends a fault.
    pub(crate) fn apply_planned(&mut self, kind: &FaultKind, on: bool) {
        match *kind {
            FaultKind::AtSite(ref fault) => self.arm_site(fault, on),
            FaultKind::ThreadStalls(node) => {
                self.count_condition(node, on, |it| &mut it.thread_stalls);
            }
            FaultKind::TimerSlack(ref nodes) => {
                for node in nodes {
                    self.set_timer_slack(*node, on);
                }
            }
            FaultKind::ListedStall(node, ref line) => self.list_stall(node, line, on),
            FaultKind::Clog(ref senders, ref receivers) => {
                let stall =
                    Stall::Messages { senders: senders.clone(), receivers: receivers.clone() };
                self.stall(stall, on);
            }
            FaultKind::StalledFsync(node) => {
                self.set_volume_fault(node, VolumeFault::Stalled, on);
                self.stall(Stall::Fsyncs(node), on);
            }
            FaultKind::FileCrashPoint { node, operations, is_kill } => {
                if let Some(volume) = self.volume(node) {
                    volume.arm(FileCrashPoint { operations, is_kill }, on);
                }
            }
            FaultKind::FailedFsync(node) => {
                self.set_volume_fault(node, VolumeFault::FailedFsync, on)
            }
            FaultKind::Corruption(node) => self.corrupt_volume(node),
            FaultKind::GracefulStop(node) => self.request_stop(node, false),
            FaultKind::Upgrade(node) => self.request_stop(node, true),
            FaultKind::TornLog(node) => self.count_condition(node, on, |it| &mut it.torn_log),
            FaultKind::ProcessCrash(node) => {
                self.count_condition(node, on, |it| &mut it.process_crash);
            }
            FaultKind::Fragmentation(node) => {
                self.count_condition(node, on, |it| &mut it.fragmentation);
            }
            FaultKind::TaskReordering(node) => {
                self.count_condition(node, on, |it| &mut it.task_reordering);
            }
            FaultKind::HotSpot(node) if on => self.hot_spots.push(node),
            FaultKind::HotSpot(node) => {
                // Only one entry goes, because faults may overlap.
                self.hot_spots.extract_if(.., |it| *it == node).next();
            }
            FaultKind::StreamReset(node, peer) => self.reset_streams(node, peer),
            FaultKind::LateDuplicate { from, to, sent_us } => {
                self.deliver_copy(CopyKey { from, to, sent_us });
            }
            FaultKind::ConnectionReset { from, to, sent_us } => {
                self.reset_connection(CopyKey { from, to, sent_us });
            }
            _ => unreachable!("the run applies the fault {kind:?}"),
        }
    }

    /// Counts a fault that the node itself acts on. A count, unlike a flag, allows faults to overlap.
    fn count_condition(&mut self, node: u32, on: bool, field: fn(&mut Conditions) -> &mut u32) {
        let Some(host) = self.host(node) else { return };
        let mut shared = host.io.0.borrow_mut();
        let count = field(&mut shared.conditions);
        *count = if on { *count + 1 } else { count.saturating_sub(1) };
    }

    fn list_stall(&mut self, node: u32, line: &str, on: bool) {
        let Some(host) = self.host(node) else { return };
        let listed = &mut host.io.0.borrow_mut().listed_stalls;
        if on {
            listed.push(line.into());
        } else {
            listed.extract_if(.., |other| other == line).next();
        }
    }

    fn request_stop(&mut self, node: u32, is_upgrade: bool) {
        let Some(host) = self.host(node) else { return };
        {
            let conditions = &mut host.io.0.borrow_mut().conditions;
            conditions.stop_requests += 1;
            conditions.is_upgraded |= is_upgrade;
        }

        // An idle node would not notice the request.
        if let Some(timer) = S::wake_timer() {
            self.fire_now(node, timer);
        }
    }

    fn reset_streams(&mut self, node: u32, peer: u32) {
        if self.connections.is_some() {
            self.reset(node, peer);
        } else {
            self.dispatch(QueuedEvent::Disconnected { node, peer, resets: 0 });
        }
    }

    fn reset_connection(&mut self, key: CopyKey) {
        let resets = self.copies.get(key).and_then(S::reset_segments);
        let Some([onward, backward]) = resets else { return };
        self.deliver_now(key.from, key.to, onward);
        self.deliver_now(key.to, key.from, backward);
    }

    fn deliver_copy(&mut self, key: CopyKey) {
        if let Some(message) = self.copies.get(key).cloned() {
            self.deliver_now(key.from, key.to, message);
        }
    }

    /// Delivers a message that comes from within the network, so that no link decides its fate.
    fn deliver_now(&mut self, from: u32, to: u32, message: S::Message) {
        self.sent += 1;
        let id = self.sent;

        self.record(&Event::Sent(id, from, to, &message, Fate::Arrives(0)));
        self.queue.push(self.at, QueuedEvent::Arrive { to, from, id, message });
    }

    /// Returns whether an active fault holds this event back.
    #[inline]
    pub(super) fn is_stalled(&self, event: &QueuedEvent<S>) -> bool {
        self.stalls.iter().any(|stall| stall.holds(event))
    }

    /// Begins (`on`) or ends a fault that holds events back. At its end, they are delivered in order.
    fn stall(&mut self, stall: Stall, on: bool) {
        if on {
            return self.stalls.push(stall);
        }

        // Another fault may still hold some of the events back.
        self.stalls.extract_if(.., |other| *other == stall).next();
        for event in std::mem::take(&mut self.stalled) {
            if self.is_stalled(&event) { self.stalled.push(event) } else { self.dispatch(event) }
        }
    }
}
