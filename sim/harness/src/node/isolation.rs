//! Runs on a thread of their own, where std's clocks and randomness follow the seed.
//!
//! std and rand draw their keys once for each thread, so two runs that shared one would differ from the same runs alone.

use std::{panic::resume_unwind, time::Duration};

use super::{
    adapter::Adapter,
    boxed_node::{BoxedMessage, Transcript},
    limits::Hashed,
};
use crate::{
    check::violation::Violation,
    events::log::{Happened, detail_this_thread, is_detailed},
    explore::sweep::thread_cpu,
    input::{
        clock::START_US,
        network::{Fate, Sent},
    },
    interface::system::DoneOf,
    record::tally::Tally,
    run::Verdict,
    util::{
        ambient,
        panics::{is_quiet, quiet_this_thread},
    },
};

/// An event of a story that can leave its thread, which a node's own messages cannot.
enum PortableEvent {
    Sent { id: u64, from: u32, to: u32, transcript: Transcript, fate: Fate },
    Other(Box<dyn FnOnce() -> Happened<Adapter> + Send>),
}

impl PortableEvent {
    fn of(event: Happened<Adapter>) -> Self {
        fn other(restore: impl FnOnce() -> Happened<Adapter> + Send + 'static) -> PortableEvent {
            PortableEvent::Other(Box::new(restore))
        }

        match event {
            Happened::Sent(id, from, to, Hashed(message), fate) => {
                Self::Sent { id, from, to, transcript: message.transcript(), fate }
            }
            Happened::Arrived(id) => other(move || Happened::Arrived(id)),
            Happened::ArrivedNowhere(id) => other(move || Happened::ArrivedNowhere(id)),
            Happened::LostByScript(id) => other(move || Happened::LostByScript(id)),
            Happened::Invoked(index) => other(move || Happened::Invoked(index)),
            Happened::Ended(index) => other(move || Happened::Ended(index)),
            Happened::FaultBegan(kind) => other(move || Happened::FaultBegan(kind)),
            Happened::FaultEnded(kind) => other(move || Happened::FaultEnded(kind)),
            Happened::Stopped(node, lost) => other(move || Happened::Stopped(node, lost)),
            Happened::Started(node) => other(move || Happened::Started(node)),
            Happened::Asked(node, ()) => other(move || Happened::Asked(node, ())),
            Happened::Script(index, step) => other(move || Happened::Script(index, step)),
            Happened::Phase(name) => other(move || Happened::Phase(name)),
            Happened::Said(label, text) => other(move || Happened::Said(label, text)),
        }
    }

    fn restore(self) -> Happened<Adapter> {
        match self {
            Self::Sent { id, from, to, transcript, fate } => {
                Happened::Sent(id, from, to, Hashed(BoxedMessage::of_transcript(transcript)), fate)
            }
            Self::Other(restore) => restore(),
        }
    }
}

/// A verdict that can leave its thread. A node's run has no trace, and holds no final states.
struct PortableVerdict {
    violation: Option<Violation>,
    hash: u64,
    text: Option<String>,
    told: Vec<(u64, PortableEvent)>,
    events: u64,
    tally: Tally,
    history: Vec<DoneOf<Adapter>>,
    simulated_us: u64,
    converged_us: Option<u64>,
    sent: Vec<Sent>,
    cpu: Duration,
}

impl PortableVerdict {
    fn of(verdict: Verdict<Adapter>) -> Self {
        let told = verdict.told.into_iter().map(|(at, event)| (at, PortableEvent::of(event)));
        Self {
            violation: verdict.violation,
            hash: verdict.hash,
            text: verdict.text,
            told: told.collect(),
            events: verdict.events,
            tally: verdict.tally,
            history: verdict.history,
            simulated_us: verdict.simulated_us,
            converged_us: verdict.converged_us,
            sent: verdict.sent,
            cpu: thread_cpu(),
        }
    }

    fn restore(self) -> Verdict<Adapter> {
        Verdict {
            violation: self.violation,
            hash: self.hash,
            text: self.text,
            told: self.told.into_iter().map(|(at, event)| (at, event.restore())).collect(),
            events: self.events,
            tally: self.tally,
            history: self.history,
            held: Vec::new(),
            simulated_us: self.simulated_us,
            converged_us: self.converged_us,
            cpu_beside: self.cpu,
            trace: Vec::new(),
            sent: self.sent,
        }
    }
}

/// Calls `run` on a new thread, whose hooks follow `seed`.
#[cfg_attr(feature = "lazy-engine", inline)]
pub(super) fn run_isolated(
    seed: u64,
    run: &(dyn Fn() -> Verdict<Adapter> + Sync),
) -> Verdict<Adapter> {
    let is_quiet = is_quiet();
    let is_detailed = is_detailed();
    let isolated = move || {
        if is_quiet {
            quiet_this_thread();
        }
        if is_detailed {
            detail_this_thread();
        }
        ambient::begin_run(seed, START_US);
        PortableVerdict::of(run())
    };

    let result = std::thread::scope(|scope| scope.spawn(isolated).join());
    result.unwrap_or_else(|panic| resume_unwind(panic)).restore()
}
