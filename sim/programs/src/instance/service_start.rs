//! The readiness of a service that has no health check: it listens, or it is idle.
//!
//! A service that sleeps between its attempts to reach a database resembles an idle one. So it counts as idle only while no
//! service that is still starting does any work, and the more its ports suggest a server, the longer that must last.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    time::Duration,
};

use harness::NodeId;
use sim_linux::{launch::service::DeclaredPorts, supervision::Step};

use super::shell::Shell;

/// The system calls within one [`WINDOW`] that count as work. An interpreter needs more to start, and the timers of an idle
/// runtime need far fewer.
const WORK_CALLS: u64 = 1_000;
const WINDOW: Duration = Duration::from_secs(1);

/// The idle time that makes a service without any port ready. Each run spends it, so it is short.
const IDLE_WITHOUT_PORTS: Duration = Duration::from_secs(1);
/// The same for one that exposes a port. It outlasts the usual five seconds between two attempts to connect.
const IDLE_IF_EXPOSED: Duration = Duration::from_secs(6);
/// The same for one that publishes a port. It outlasts a command such as `sleep 15 && serve`.
const IDLE_IF_PUBLISHED: Duration = Duration::from_secs(20);
/// The further time after which a service that is never idle counts as ready.
const MAX_WORK_TIME: Duration = Duration::from_secs(10);

/// The number of failed processes, each with [`WORK_CALLS`], that show a supervisor whose workers crash in a loop. An entrypoint
/// that polls its own server with a client needs a few, and each can cost seconds of CPU time.
const MAX_FAILED_PROCESSES: usize = 16;

/// How often a service polls whether the others have worked, and whether the warm-up has ended. No round of faults begins that
/// soon after its end.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The progress of the starts, which the nodes of a run share.
#[derive(Default)]
pub(super) struct StackStart {
    /// It grows whenever a node that is starting works.
    activity: Cell<u64>,
    /// The servers and jobs that are starting, and have not crashed.
    pending: RefCell<BTreeSet<NodeId>>,
}

impl StackStart {
    pub(super) fn set_pending(&self, node: NodeId, is_pending: bool) {
        let mut pending = self.pending.borrow_mut();
        if is_pending {
            pending.insert(node);
        } else {
            pending.remove(&node);
        }
    }

    /// Returns whether a node may still lack another, and so has a reason to crash.
    pub(super) fn has_pending_besides(&self, node: NodeId) -> bool {
        self.pending.borrow().iter().any(|other| *other != node)
    }

    pub(super) fn note_activity(&self) {
        self.activity.update(|count| count + 1);
    }
}

/// The work of one instance until it is ready. Its times are uptimes.
#[derive(Default)]
pub(super) struct ServiceStart {
    window_end: Duration,
    calls_in_window: u64,
    seen_activity: u64,
    idle_since: Duration,
    failed_processes: usize,
}

impl ServiceStart {
    pub(super) fn count_calls(&mut self, calls: u64, uptime: Duration, stack: &StackStart) {
        if uptime >= self.window_end {
            self.window_end = uptime + WINDOW;
            self.calls_in_window = 0;
        }

        self.calls_in_window += calls;
        if self.calls_in_window >= WORK_CALLS {
            self.calls_in_window = 0;
            stack.note_activity();
        }
    }

    /// Counts the processes that have failed in a step, and returns whether they are too many.
    pub(super) fn is_crash_loop(&mut self, step: &Step, node: NodeId, stack: &StackStart) -> bool {
        if !stack.has_pending_besides(node) {
            let has_worked = |calls: &&u64| **calls >= WORK_CALLS;
            self.failed_processes += step.failed_processes.iter().filter(has_worked).count();
        }
        self.failed_processes >= MAX_FAILED_PROCESSES
    }

    /// Returns whether the service listens, is idle, or has had all its time.
    pub(super) fn has_ended(
        &mut self,
        ports: &DeclaredPorts,
        stack: &StackStart,
        shell: &mut Shell<'_, '_>,
    ) -> bool {
        let listening = shell.supervisor.listening_ports();
        let (is_listening, idle_time) = match ports {
            // A server may open its other ports long before, as RabbitMQ does.
            DeclaredPorts::Published(ports) => {
                (ports.iter().any(|port| listening.contains(port)), IDLE_IF_PUBLISHED)
            }
            DeclaredPorts::Exposed => (!listening.is_empty(), IDLE_IF_EXPOSED),
            DeclaredPorts::None => (!listening.is_empty(), IDLE_WITHOUT_PORTS),
        };

        let uptime = shell.machine.uptime();
        if self.seen_activity != stack.activity.get() {
            self.seen_activity = stack.activity.get();
            self.idle_since = uptime;
        }
        if is_listening || uptime >= self.idle_since.min(MAX_WORK_TIME) + idle_time {
            return true;
        }

        shell.wake_at(uptime + POLL_INTERVAL);
        false
    }
}
