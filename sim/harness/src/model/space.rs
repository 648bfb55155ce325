//! The state space as stateright sees it: the events of each state, and the properties.

use std::panic::{AssertUnwindSafe, catch_unwind};

use sim_engine::{
    check::violation::Violation, input::scenario::script::ScriptStep, util::panics::describe_panic,
    world::INVARIANT,
};
use stateright::Property;

use super::{
    fair,
    state::{Budget, Event, NodeSet, Space, State},
    transition::Transition,
};

/// The property that no state has a violation.
pub(super) const SAFETY: &str = "safety";
/// The property that some state has a successful answer to every request.
pub(super) const ALL_ANSWERED: &str = "all answered";

/// A path to a violation.
pub(super) struct Counterexample {
    pub(super) script: Vec<ScriptStep>,
    /// The fair schedule with which it ends, if any.
    pub(super) fair: Option<FairSuffix>,
    pub(super) violation: Violation,
}

/// The fair schedule at the end of a counterexample.
#[derive(Clone, Copy)]
pub(super) struct FairSuffix {
    /// The number of steps of the script that precede it.
    pub(super) steps_before: u64,
    pub(super) down: NodeSet,
}

impl Space {
    /// Returns the state after an event, or the initial state, with its violation if it has one.
    fn next(
        &self,
        from: Option<(&State, Event)>,
        script: Option<&mut Vec<ScriptStep>>,
    ) -> (State, Option<Violation>) {
        let state = from.map_or_else(
            || State {
                machines: Vec::new(),
                network: Vec::new(),
                answers: Vec::new(),
                budget: self.budget,
                is_violated: false,
            },
            |(state, _)| state.clone(),
        );

        self.checks.progress.attach();
        let mut transition = Transition { space: self, state, script, fair_steps: None, now_us: 0 };
        let result = catch_unwind(AssertUnwindSafe(|| match from.map(|(_, event)| event) {
            Some(Event::Settle(down)) => fair::settle(&mut transition, down),
            event => transition.run(event),
        }));

        // A panic of a node is a violation like any other, and gets a counterexample.
        let violation = result.map_or_else(
            |panic| Some(Violation::new(INVARIANT, describe_panic(&*panic))),
            Result::err,
        );
        transition.state.is_violated = violation.is_some();
        (transition.state, violation)
    }

    /// Converts a path that ends in a violation into a script.
    pub(super) fn script(&self, path: &[Event]) -> Counterexample {
        let mut script = Vec::new();
        let mut fair = None;
        let (mut state, mut violation) = self.next(None, Some(&mut script));
        for event in path {
            if let Event::Settle(down) = event {
                fair = Some(FairSuffix { steps_before: script.len() as u64, down: *down });
            }
            (state, violation) = self.next(Some((&state, *event)), Some(&mut script));
        }

        let vanished = || {
            Violation::new(
                sim_engine::explore::sweep::DETERMINISM,
                "a violation vanished when its path was repeated",
            )
        };
        Counterexample { script, fair, violation: violation.unwrap_or_else(vanished) }
    }
}

impl stateright::Model for Space {
    type State = State;
    type Action = Event;

    fn init_states(&self) -> Vec<State> {
        let (state, _) = self.next(None, None);
        vec![state]
    }

    fn actions(&self, state: &State, events: &mut Vec<Event>) {
        if state.is_violated {
            return;
        }
        let Budget { losses, duplicates, crashes, timeouts } = state.budget;

        // Requests start in their order. Once all have, a fair schedule may follow, for each set of nodes that may be
        // down.
        events.extend((state.answers.len() < self.requests.len()).then_some(Event::Request));
        if self.settles() && state.answers.len() == self.requests.len() {
            let sets =
                (0..1_u16 << self.nodes).filter(|set| set.count_ones() <= self.checks.tolerated);
            events.extend(sets.map(|set| Event::Settle(NodeSet(set))));
        }

        // An ordered link offers only its oldest message, which is the first of that link in the sorted network.
        let link = |index: usize| state.network[index].link();
        for index in 0..state.network.len() {
            if self.ordered_links && index > 0 && link(index - 1) == link(index) {
                continue;
            }
            events.push(Event::Deliver(index));
            events.extend((duplicates > 0).then_some(Event::Duplicate(index)));
            events.extend((losses > 0).then_some(Event::Lose(index)));
        }

        events.extend(state.unsynced().map(Event::Sync));
        for (node, machine) in (1..).zip(&state.machines) {
            events.extend(
                machine.timers.keys().filter(|_| timeouts > 0).map(|tag| Event::Fire(node, *tag)),
            );
            events.extend((crashes > 0).then_some(Event::Crash(node)));
        }
    }

    fn next_state(&self, state: &State, event: Event) -> Option<State> {
        let (next, _) = self.next(Some((state, event)), None);
        (next.is_violated || !matches!(event, Event::Settle(_))).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(SAFETY, |_, state: &State| !state.is_violated),
            Property::sometimes(ALL_ANSWERED, |space: &Self, state: &State| {
                let succeeded =
                    state.answers.iter().flatten().filter(|answer| answer.reply.is_some());
                succeeded.count() == space.requests.len()
            }),
        ]
    }
}
