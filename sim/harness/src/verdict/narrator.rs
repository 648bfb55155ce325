//! The wording of the story of a run of nodes.

use std::collections::{BTreeMap, BTreeSet};

use sim_engine::{
    check::linearizability::Wording as _,
    events::annotation::Annotation,
    input::scenario::StoryStyle,
    interface::system::{RecordedOperationOf, System as _},
    platform::limits::Hashed,
    run::Verdict,
    story::{
        narrator::{self, HasNarrator, Narrator},
        timeline::selector::Selector,
    },
    util::sort,
};

use super::properties::SCRIPT;
use crate::node::{
    adapter::Adapter,
    boxed_node::BoxedMessage,
    boxed_spec::BoxedValue,
    scenario::{Call, Cluster, Scenario},
    task::RequestWording,
};

/// The maximum number of a script's own lines in a story. A script may loop.
const MAX_SCRIPT_LINES: usize = 24;

/// A segment of a stream that a story has shown.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ShownSegment {
    from: u32,
    to: u32,
    id: u64,
    /// Whether that copy of it arrived.
    arrives: bool,
}

/// The narrator, which describes messages in the node's own words.
#[derive(Default)]
pub struct NodeNarrator {
    segments: BTreeSet<ShownSegment>,
    style: StoryStyle,
    wording: RequestWording,
    /// The errors of operations, by the logical times of their invocations.
    errors: BTreeMap<u64, String>,
}

impl NodeNarrator {
    fn describe(&self, message: &BoxedMessage) -> Option<String> {
        let packet = (self.style == StoryStyle::Causes).then(|| message.packet()?.readable());
        packet.flatten().or_else(|| message.describe())
    }

    /// Returns whether a segment repeats one that the reader has seen arrive, or be lost in the same way.
    fn is_retransmission(&mut self, message: &narrator::Message<'_, Hashed<BoxedMessage>>) -> bool {
        let Some(segment) = message.message.0.summarize() else { return false };
        let key =
            |arrives| ShownSegment { from: message.from, to: message.to, id: segment.id, arrives };
        self.segments.contains(&key(true)) || !self.segments.insert(key(message.arrives))
    }
}

impl HasNarrator for Adapter {
    type Narrator = NodeNarrator;

    fn selector(scenario: &Scenario) -> Option<&'static dyn Selector> {
        scenario.cluster.checks.selector
    }
}

impl Narrator<Adapter> for NodeNarrator {
    fn new(_: &Verdict<Adapter>) -> Self {
        Self::default()
    }

    fn for_cluster(cluster: &Cluster, verdict: &Verdict<Adapter>) -> Self {
        let errors = verdict.told.iter().filter_map(|(_, event)| match Annotation::of(event)? {
            Annotation::OperationError { operation, text } => {
                Some((verdict.history.get(operation)?.invoked, text))
            }
            _ => None,
        });
        Self {
            segments: BTreeSet::new(),
            style: cluster.checks.run_settings().story_style,
            wording: cluster.checks.wording(),
            errors: sort::map(errors),
        }
    }

    fn error_of(&self, operation: &RecordedOperationOf<Adapter>) -> Option<&str> {
        self.errors.get(&operation.invoked).map(String::as_str)
    }

    fn action(&self, Call(request): &Call, _: bool) -> String {
        self.wording.request(request)
    }

    fn answer(&self, operation: &RecordedOperationOf<Adapter>, answer: &BoxedValue) -> String {
        let result = self.wording.response(&operation.action.0, answer);
        if self.style == StoryStyle::Causes { result } else { format!("ok {result}") }
    }

    fn legend(&self, key: &str) -> Option<String> {
        let key = if key.is_empty() { String::new() } else { format!("The key is {key:?}. ") };
        Some(format!("{key}> marks the operations that show the violation."))
    }

    fn max_lines(&self, label: &str) -> Option<usize> {
        (label == SCRIPT).then_some(MAX_SCRIPT_LINES)
    }

    fn message(
        &mut self,
        _: &Verdict<Adapter>,
        message: &narrator::Message<'_, Hashed<BoxedMessage>>,
    ) -> Option<String> {
        if self.is_retransmission(message) { None } else { self.describe(&message.message.0) }
    }

    fn necessary_message(
        &self,
        _: &Verdict<Adapter>,
        message: &narrator::Message<'_, Hashed<BoxedMessage>>,
    ) -> String {
        match message.message.0.summarize() {
            Some(segment) if segment.is_control => "a stream's acknowledgement".into(),
            _ => self
                .describe(&message.message.0)
                .unwrap_or_else(|| Adapter::show_message(message.message)),
        }
    }
}
