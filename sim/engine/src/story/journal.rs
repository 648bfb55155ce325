//! The journal's part of a story: the relevant appends and compactions, and the fsyncs that make those appends durable.

use std::collections::BTreeMap;

use crate::{
    events::{annotation::Annotation, log::StoryEvents},
    interface::system::System,
};

/// The maximum number of positions that one line lists.
const MAX_POSITIONS: usize = 6;

/// The state of the nodes' journals, as far as a story has shown it.
pub(super) struct Journals {
    /// The story's key in quotes, if some entry names it. Entries that do not are then irrelevant.
    quoted_key: Option<String>,
    /// Each node's appends that the story has shown, and that are not yet durable.
    unsynced: BTreeMap<u32, Vec<u64>>,
}

impl Journals {
    pub(super) fn new<S: System>(events: &StoryEvents<S>, key: Option<&str>) -> Self {
        let is_named = |key: &String| {
            events.iter().any(|(_, event)| {
                matches!(Annotation::of(event), Some(Annotation::Append { text, .. }) if text.contains(key))
            })
        };
        let quoted_key = key.map(|key| format!("{key:?}")).filter(is_named);
        Self { quoted_key, unsynced: BTreeMap::new() }
    }

    /// Returns whether an entry may concern the story's key.
    pub(super) fn may_touch_key(&self, entry: &str) -> bool {
        self.quoted_key.as_ref().is_none_or(|key| entry.contains(key))
    }

    /// Describes an append.
    pub(super) fn append(&mut self, node: u32, position: u64, entry: &str) -> String {
        self.unsynced.entry(node).or_default().push(position);
        format!("n{node} appends #{position}: {entry}")
    }

    /// Describes an fsync, if it makes a shown append durable.
    pub(super) fn fsync(&mut self, node: u32, upto: u64) -> Option<String> {
        Some(format!("n{node} fsyncs {}", self.make_durable(node, upto)?))
    }

    /// Describes the shown appends that reach the disk without an fsync, if any.
    pub(super) fn write_back(&mut self, node: u32, upto: u64) -> Option<String> {
        Some(format!("n{node}'s disk keeps {} without an fsync", self.make_durable(node, upto)?))
    }

    fn make_durable(&mut self, node: u32, upto: u64) -> Option<String> {
        let unsynced = self.unsynced.get_mut(&node)?;
        let durable: Vec<u64> = unsynced.extract_if(.., |position| *position <= upto).collect();
        positions(&durable)
    }

    /// Lists the shown appends that were not durable when a node stopped, if any.
    pub(super) fn stop(&mut self, node: u32) -> Option<String> {
        positions(&self.unsynced.remove(&node)?)
    }
}

/// Lists the last of some positions. Returns `None` if there are none.
fn positions(all: &[u64]) -> Option<String> {
    let (earlier, last) = all.split_at(all.len().saturating_sub(MAX_POSITIONS));
    let last: Vec<String> = last.iter().map(|position| format!("#{position}")).collect();
    let ellipsis = if earlier.is_empty() { "" } else { "…, " };
    (!all.is_empty()).then(|| format!("{ellipsis}{}", last.join(", ")))
}
