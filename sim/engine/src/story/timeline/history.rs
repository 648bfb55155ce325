//! The timeline of a history that was recorded elsewhere. It has operations, but no nodes, messages or faults.

use std::collections::BTreeMap;

use serde_json::json;

use super::{
    cycle::{Cycle, Edge, MAX_EDGES, Vertex},
    item::{self, Item, Kind, Point, Relevance, Source, State, clipped},
};
use crate::{
    record::history::{AUDITOR, Outcome, RecordedOperation},
    util::{sort, text::length},
    workload::Anomaly,
};

/// A request as text.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Described {
    /// The request.
    pub text: String,
    /// Its key, by which the page can filter.
    pub key: Option<String>,
    client: Option<String>,
}

impl Described {
    /// Describes a request.
    pub fn new(text: String, key: Option<String>) -> Self {
        Self { text, key, client: None }
    }

    /// Names its client, which otherwise goes by its number.
    #[must_use]
    pub fn with_client(self, name: String) -> Self {
        Self { client: Some(name), ..self }
    }
}

type Operation = RecordedOperation<Described, String>;

/// Some operations of a history, by their indices.
pub type Excerpt = BTreeMap<usize, Operation>;

/// Formats an anomaly as an HTML page, from an excerpt of a history of `length` operations. The first line of `story`
/// describes the history.
pub fn excerpt_html(history: &Excerpt, length: usize, anomaly: &Anomaly, story: &str) -> String {
    let mut items = operations(history);
    for &index in &anomaly.operations {
        items.entry(index).and_modify(|item| item.relevance = Relevance::Marked);
    }

    // The page has a key only if all operations of the anomaly share it.
    let mut keys =
        anomaly.operations.iter().filter_map(|index| Some(&history.get(index)?.action.key));
    let key = keys.next().filter(|&first| keys.all(|key| key == first));
    let cycle = cycle(history, anomaly, &items);

    let mut items = Vec::from_iter(items.into_values());
    items.push(violation(anomaly, &items));
    sort::by_key(&mut items, |item| item.start.order);
    let omitted = length - history.len() + item::truncate(&mut items, super::MAX_ITEMS);

    super::page(&json!({
        "violation": {
            "property": anomaly.name,
            "what": anomaly.explanation,
            "key": key,
            "legend": null,
            "also": [],
            "held": [],
        },
        "story": story,
        "items": items,
        "omitted": omitted,
        "cycle": cycle,
    }))
}

/// Returns an item for each operation, by its index.
fn operations(history: &Excerpt) -> BTreeMap<usize, Item> {
    // Equal times are concurrent, so invocations come before completions.
    let mut events = Vec::new();
    for (&index, op) in history {
        events.push((op.invoked, false, index));
        events.extend(op.returned.map(|returned| (returned, true, index)));
    }
    sort::ascending(&mut events);

    let mut items = sort::map(history.iter().map(|(&index, op)| (index, operation(index, op))));
    for (order, (_, is_completion, index)) in events.into_iter().enumerate() {
        let item = items.get_mut(&index).expect("each operation has an item");
        match &mut item.end {
            Some(end) if is_completion => end.order = order,
            _ => item.start.order = order,
        }
    }
    items
}

fn operation(index: usize, op: &Operation) -> Item {
    let lane = match &op.action.client {
        Some(name) => name.clone(),
        None if op.client == AUDITOR => "auditor".to_owned(),
        None => format!("c{}", op.client),
    };
    let request = &op.action.text;
    let (state, result) = match &op.outcome {
        Outcome::Ok(result) => (State::Ok, result.clone()),
        Outcome::Failed(reason) => (State::Failed, format!("failed: {reason}")),
        Outcome::Unknown(reason) => (State::Unknown, format!("unknown: {reason}")),
    };

    let point = |at, text: String| Point { order: 0, at, text: clipped(&text) };
    let end = op.returned_us.map(|at| {
        let took = length(at.saturating_sub(op.invoked_us));
        point(at, format!("op {index}  returns {result}, after {took}"))
    });

    Item {
        kind: Kind::Operation,
        label: clipped(&format!("op {index} {request}")),
        start: point(op.invoked_us, format!("op {index}  {lane}: {request}")),
        end,
        lanes: vec![lane],
        state,
        relevance: Relevance::Normal,
        key: op.action.key.as_deref().map(clipped),
        detail: clipped(&result),
        source: Source::Other,
        is_directive: false,
    }
}

/// Returns the item of the anomaly, which follows the last of its operations.
fn violation(anomaly: &Anomaly, items: &[Item]) -> Item {
    let marked = items.iter().filter(|item| item.relevance == Relevance::Marked);
    let points = marked.map(|item| item.end.as_ref().unwrap_or(&item.start));
    let (order, at) = points.map(|point| (point.order, point.at)).max().unwrap_or_default();

    Item {
        kind: Kind::Violation,
        lanes: Vec::new(),
        label: anomaly.name.to_owned(),
        start: Point { order, at, text: clipped(&format!("FAILED {anomaly}")) },
        end: None,
        state: State::Ok,
        relevance: Relevance::Marked,
        key: None,
        detail: String::new(),
        source: Source::Other,
        is_directive: false,
    }
}

fn cycle(history: &Excerpt, anomaly: &Anomaly, items: &BTreeMap<usize, Item>) -> Option<Cycle> {
    let vertex = |index: usize| Vertex {
        index,
        order: items.get(&index).map(|item| item.start.order),
        request: history.get(&index).map(|op| clipped(&op.action.text)).unwrap_or_default(),
        response: items.get(&index).map(|item| item.detail.clone()).unwrap_or_default(),
    };

    let edges = anomaly.cycle.iter().take(MAX_EDGES).map(|dependency| Edge {
        from: vertex(dependency.from),
        to: vertex(dependency.to),
        kind: dependency.kind.to_owned(),
    });
    let omitted = anomaly.cycle.len().saturating_sub(MAX_EDGES);
    (!anomaly.cycle.is_empty()).then(|| Cycle { edges: edges.collect(), omitted })
}
