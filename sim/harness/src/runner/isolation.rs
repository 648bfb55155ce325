//! Runs on a thread of their own, where std's clocks and randomness follow the seed.
//!
//! std and rand draw their keys once for each thread, so two runs that shared one would differ from the same runs alone.

use std::{panic::resume_unwind, time::Duration};

use sim_engine::{
    check::violation::Violation,
    events::log::{StoryEvent, detail_this_thread, is_detailed},
    explore::sweep::thread_cpu,
    input::{
        clock::START_US,
        network::{Fate, Sent},
    },
    interface::system::RecordedOperationOf,
    platform::limits::Hashed,
    record::tally::Tally,
    run::Verdict,
    util::{
        ambient, fresh_thread,
        panics::{is_quiet, quiet_this_thread},
    },
};

use crate::node::{
    adapter::Adapter,
    boxed_node::{BoxedMessage, Transcript},
};

/// An event of a story that can leave its thread, which a node's own messages cannot.
enum PortableEvent {
    Sent { id: u64, from: u32, to: u32, transcript: Transcript, fate: Fate },
    Other(Box<dyn FnOnce() -> StoryEvent<Adapter> + Send>),
}

impl PortableEvent {
    fn of(event: StoryEvent<Adapter>) -> Self {
        fn other(restore: impl FnOnce() -> StoryEvent<Adapter> + Send + 'static) -> PortableEvent {
            PortableEvent::Other(Box::new(restore))
        }

        match event {
            StoryEvent::Sent(id, from, to, Hashed(message), fate) => {
                Self::Sent { id, from, to, transcript: message.transcript(), fate }
            }
            StoryEvent::Arrived(id) => other(move || StoryEvent::Arrived(id)),
            StoryEvent::ArrivedNowhere(id) => other(move || StoryEvent::ArrivedNowhere(id)),
            StoryEvent::LostByScript(id) => other(move || StoryEvent::LostByScript(id)),
            StoryEvent::Invoked(index) => other(move || StoryEvent::Invoked(index)),
            StoryEvent::Ended(index) => other(move || StoryEvent::Ended(index)),
            StoryEvent::FaultBegan(kind) => other(move || StoryEvent::FaultBegan(kind)),
            StoryEvent::FaultEnded(kind) => other(move || StoryEvent::FaultEnded(kind)),
            StoryEvent::Stopped(node, lost) => other(move || StoryEvent::Stopped(node, lost)),
            StoryEvent::Started(node) => other(move || StoryEvent::Started(node)),
            StoryEvent::Asked(node, ()) => other(move || StoryEvent::Asked(node, ())),
            StoryEvent::Script(index, step) => other(move || StoryEvent::Script(index, step)),
            StoryEvent::Phase(name) => other(move || StoryEvent::Phase(name)),
            StoryEvent::Said(label, text) => other(move || StoryEvent::Said(label, text)),
        }
    }

    fn restore(self) -> StoryEvent<Adapter> {
        match self {
            Self::Sent { id, from, to, transcript, fate } => StoryEvent::Sent(
                id,
                from,
                to,
                Hashed(BoxedMessage::of_transcript(transcript)),
                fate,
            ),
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
    history: Vec<RecordedOperationOf<Adapter>>,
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
        ambient::begin_run(seed, Duration::from_micros(START_US));
        PortableVerdict::of(run())
    };

    let result = fresh_thread::run(isolated);
    result.unwrap_or_else(|panic| resume_unwind(panic)).restore()
}
