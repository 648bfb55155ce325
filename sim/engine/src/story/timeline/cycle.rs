//! The cycle of dependencies that a checker has found, as data for `cycle.js`.

use serde::Serialize;

use super::item::clipped;
use crate::{
    events::{annotation::Annotation, log::StoryEvent},
    run::Verdict,
    story::{
        narrator::{HasNarrator, Narrator as _},
        operation::response,
    },
    util::names::with_node_names,
};

/// The maximum number of edges on a page.
pub(super) const MAX_EDGES: usize = 100;

#[derive(Serialize)]
pub(super) struct Cycle {
    /// The edges, in the checker's order.
    pub edges: Vec<Edge>,
    /// The number of edges beyond [`MAX_EDGES`].
    pub omitted: usize,
}

#[derive(Serialize)]
pub(super) struct Edge {
    pub from: Vertex,
    pub to: Vertex,
    pub kind: String,
}

/// An operation in the cycle. Its texts are empty if the history lacks it.
#[derive(Serialize)]
pub(super) struct Vertex {
    /// The index in the history.
    pub index: usize,
    /// The index of the event that invokes it, by which the page finds its item.
    pub order: Option<usize>,
    pub request: String,
    pub response: String,
}

/// Returns the cycle of a run, if it has one.
pub(super) fn cycle<S: HasNarrator>(
    verdict: &Verdict<S>,
    narrator: &S::Narrator,
    node_names: &[String],
) -> Option<Cycle> {
    let shown = |text: String| clipped(&with_node_names(&text, node_names));
    let vertex = |index: usize| {
        let op = verdict.history.get(index);
        let invokes =
            |event: &StoryEvent<S>| matches!(event, StoryEvent::Invoked(it) if *it == index);
        Vertex {
            index,
            order: verdict.told.iter().position(|(_, event)| invokes(event)),
            request: op.map(|op| shown(narrator.action(&op.action, true))).unwrap_or_default(),
            response: op.map(|op| shown(response::<S>(op, narrator))).unwrap_or_default(),
        }
    };

    let mut cycle = Cycle { edges: Vec::new(), omitted: 0 };
    for (_, event) in &verdict.told {
        let Some(Annotation::Dependency { from, to, kind }) = Annotation::of(event) else {
            continue;
        };
        if cycle.edges.len() < MAX_EDGES {
            cycle.edges.push(Edge { from: vertex(from), to: vertex(to), kind: clipped(&kind) });
        } else {
            cycle.omitted += 1;
        }
    }

    (!cycle.edges.is_empty()).then_some(cycle)
}
