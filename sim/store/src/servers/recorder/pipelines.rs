//! Pipelines: operations that a client sends on one connection without waiting for replies.

use sim_engine::{Violation, low_level::log::StoryEvents};

use crate::system::{Done, Happened, Store};

/// The maximum number of pipelines in a story, besides those with an operation that shows the violation.
const MAX_PIPELINES: usize = 6;

/// A pipeline of at least two operations.
#[derive(Debug)]
pub struct Pipeline {
    /// The number of story events before it was sent.
    pub position: usize,
    /// The time at which it was sent, in microseconds since the run began.
    pub at_us: u64,
    /// The history indices of its operations, in the order sent.
    pub operations: Vec<usize>,
}

/// Adds to a story the pipelines that may explain a violation: those with a marked operation, and the latest ones
/// before it with several operations on its key.
pub fn narrate(
    mut events: StoryEvents<Store>,
    pipelines: &[Pipeline],
    history: &[Done],
    violation: &Violation,
) -> StoryEvents<Store> {
    let last = violation.operations.iter().max().copied().unwrap_or(usize::MAX);
    let is_of_key = |index: &&usize| {
        let key = history[**index].action.key();
        **index <= last && violation.key.as_ref().is_none_or(|violated| violated == key)
    };

    let mut unmarked = 0;
    // The latest first, so that the positions of the earlier ones stay valid.
    for Pipeline { position, at_us, operations } in pipelines.iter().rev() {
        let is_marked = operations.iter().any(|index| violation.operations.contains(index));
        if !is_marked {
            let repeats_key = operations.iter().filter(is_of_key).count() >= 2;
            if unmarked == MAX_PIPELINES || !repeats_key {
                continue;
            }
            unmarked += 1;
        }

        let names: Vec<String> = operations.iter().map(|index| format!("op {index}")).collect();
        let names = names.join(", ");
        let node = history[operations[0]].node;
        let text = format!("one connection to n{node} pipelines {names}, in this order");
        events.insert(*position, (*at_us, Happened::Said("client", text)));
    }
    events
}

#[cfg(test)]
mod tests {
    use kv::core::quorum::Level;
    use sim_engine::Outcome;

    use super::*;
    use crate::scenario::Action;

    #[test]
    fn story_gets_only_the_pipelines_that_concern_the_violation() {
        let get = |key: &str| Done {
            client: 0,
            node: 2,
            action: Action::Get(key.into(), Level::Quorum),
            invoked: 0,
            invoked_us: 0,
            returned: None,
            returned_us: None,
            outcome: Outcome::Unknown("no answer"),
        };
        let history = ["k", "k", "k", "other", "other", "k", "k", "k"].map(get);
        let pipeline =
            |first| Pipeline { position: 0, at_us: 5, operations: vec![first, first + 1] };
        let violation = Violation::new("P15", "stale read").shown_by("k", &[5]);

        let events = narrate(Vec::new(), &[0, 2, 4, 6].map(pipeline), &history, &violation);
        let texts = events.iter().map(|(_, event)| match event {
            Happened::Said("client", text) => text.as_str(),
            other => panic!("{other:?}"),
        });

        let expected = ["op 0, op 1", "op 4, op 5"]
            .map(|names| format!("one connection to n2 pipelines {names}, in this order"));
        assert_eq!(texts.collect::<Vec<_>>(), expected);
    }
}
