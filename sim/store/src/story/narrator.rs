//! The store's narrator: selects and words the lines of a story.
//!
//! A story is the trace of a failed run, and a verdict is the run's result. The marked operations are those that show
//! the violation, given by their index in the history. A request is identified by its coordinator and its operation id.
//! A script is a fixed sequence of steps that a run replays.

use std::collections::{BTreeMap, BTreeSet};

use kv::core::{
    message::{Body, KeyAnswer, Message, ShardBody},
    record::Version,
    types::{NodeId, OpId},
};
use serde_json::{Value, json};
use sim_engine::{
    Outcome,
    low_level::{
        story::narrator::{HasNarrator, Message as Delivery, Narrator},
        text::quoted,
    },
};
use strum::VariantArray as _;

use super::version_names::{VersionNames, version_of_entry};
use crate::{
    judge::Held,
    properties::{Property, catalog},
    scenario::Action,
    scenario::AdminRequest,
    system::{Answer, Done, Store, Verdict, version},
    text::{
        actions,
        as_text::AsText as _,
        entries,
        messages::{name, records, verb},
    },
};

/// The maximum number of the servers' log lines in a story, besides those about connections.
const MAX_LOG_LINES: usize = 12;
/// The maximum number of log lines about connections between servers.
const MAX_LINK_LINES: usize = 3;
/// The maximum number of records that the description of a necessary message lists.
const MAX_RECORDS: usize = 8;

impl HasNarrator for Store {
    type Narrator = StoreNarrator;
    const CHANGE: &str = "ring change";
    const BEHIND: &str = "receives no ring updates until the faults heal";

    fn property_label(property: &str) -> String {
        catalog::label(property)
    }

    fn held_json(node: u32, held: &Held) -> Value {
        json!({
            "node": node,
            "owner": held.is_owner,
            "record": held.record.as_ref().map(ToString::to_string),
        })
    }

    fn answer_json(answer: &Answer) -> Value {
        match answer {
            Answer::Written(version) => json!({ "written": version.to_string() }),
            Answer::Listed(is_there) => json!({ "listed": is_there }),
            Answer::Found(record) => {
                let found = record.as_ref().map(|record| {
                    let value = record.value.as_ref().map(|value| value.as_str());
                    json!({ "version": record.version.to_string(), "value": value })
                });
                json!({ "found": found })
            }
        }
    }
}

/// The narrator of one story.
pub struct StoreNarrator {
    names: VersionNames,
    /// The key of the violation, if it has one.
    key: Option<String>,
    /// The operations that show the violation.
    marked: BTreeSet<usize>,
    /// The versions that are relevant to the violation.
    versions: BTreeSet<Version>,
    /// For each request of a marked operation, the history index of that operation.
    marked_by_request: BTreeMap<(NodeId, OpId), usize>,
    /// The key of each request.
    key_by_request: BTreeMap<(NodeId, OpId), String>,
    /// The versions that each node has received.
    arrived: BTreeSet<(NodeId, Version)>,
}

/// Returns whether a property concerns the final state of the nodes.
fn is_about_the_end(property: &str) -> bool {
    let known = Property::VARIANTS.iter().find(|known| <&str>::from(**known) == property);
    match known {
        Some(Property::P1 | Property::P5) => true,
        Some(
            Property::P0
            | Property::P3
            | Property::P4
            | Property::P6
            | Property::P7
            | Property::P8
            | Property::P9
            | Property::P10
            | Property::P11
            | Property::P13
            | Property::P14
            | Property::P16
            | Property::P18,
        )
        // A step invariant, or one of the harness's own checks.
        | None => false,
    }
}

impl StoreNarrator {
    /// Describes a message if it is the first to bring a relevant version to its receiver.
    fn first_arrival(&mut self, delivery: &Delivery<'_, Box<Message>>) -> Option<String> {
        let body = &delivery.message.body;
        let key = self.key.as_deref()?;
        let (_, record) = records(body).into_iter().find(|(other, _)| other.as_str() == key)?;

        let arrival = (NodeId(delivery.to), record.version);
        let is_relevant = self.versions.contains(&record.version) && delivery.from != delivery.to;
        if !is_relevant || self.arrived.contains(&arrival) {
            return None;
        }

        // A lost message is described too, but the next one is still the first to arrive.
        if delivery.arrives {
            self.arrived.insert(arrival);
        }
        Some(format!("{} {}", verb(body), self.names.version(key, record.version)))
    }

    /// Returns ` of "key"`, or nothing for the key that the story is about.
    fn key_suffix(&self, key: &str) -> String {
        if self.key.as_deref() == Some(key) {
            String::new()
        } else {
            format!(" of {}", quoted(key))
        }
    }

    /// Lists the versions in a message, each after a space.
    fn carried_versions(&self, body: &Body) -> String {
        let mut versions = Vec::new();
        for (key, record) in records(body).into_iter().take(MAX_RECORDS) {
            let version = self.names.version(key.as_str(), record.version);
            versions.push(format!(" {version}{}", self.key_suffix(key.as_str())));
        }
        versions.join(",")
    }
}

impl Narrator<Store> for StoreNarrator {
    fn new(verdict: &Verdict) -> Self {
        let violation = verdict.violation.as_ref();
        let marked: BTreeSet<usize> =
            violation.iter().flat_map(|violation| violation.operations.iter().copied()).collect();

        // The relevant versions are first of all those that the marked operations wrote or read.
        let version_at = |index: &usize| version(verdict.history.get(*index)?);
        let mut versions: BTreeSet<Version> = marked.iter().filter_map(version_at).collect();

        // The final state matters too, unless completed operations show the violation by themselves.
        let is_completed =
            |index: &usize| verdict.history.get(*index).is_some_and(|op| op.returned_us.is_some());
        let concerns_end = violation.is_none_or(|violation| is_about_the_end(violation.property));
        if concerns_end || !marked.iter().any(is_completed) {
            for (_node, held) in &verdict.held {
                if let Some(record) = &held.record {
                    versions.insert(record.version);
                }
            }
        }

        Self {
            names: VersionNames::new(verdict),
            key: violation.and_then(|violation| violation.key.clone()),
            marked,
            versions,
            marked_by_request: BTreeMap::new(),
            key_by_request: BTreeMap::new(),
            arrived: BTreeSet::new(),
        }
    }

    fn legend(&self, key: &str) -> Option<String> {
        Some(format!(
            "Key {key:?}. v3@n2 is its third-oldest version, issued by n2; > marks the operations that \
             show the violation."
        ))
    }

    /// Returns the writes whose versions the marked operations returned.
    fn related(&self, verdict: &Verdict, marked: &BTreeSet<usize>) -> BTreeSet<usize> {
        let history = &verdict.history;
        let version_at = |index: &usize| version(history.get(*index)?);
        let found: BTreeSet<Version> = marked.iter().filter_map(version_at).collect();

        let wrote_found_version = |operation: &Done| match &operation.outcome {
            Outcome::Ok(Answer::Written(version)) => found.contains(version),
            Outcome::Ok(Answer::Found(_) | Answer::Listed(_))
            | Outcome::Failed(_)
            | Outcome::Unknown(_) => false,
        };
        (0..history.len()).filter(|index| wrote_found_version(&history[*index])).collect()
    }

    fn is_about_the_end(&self, property: &str) -> bool {
        is_about_the_end(property)
    }

    fn action(&self, action: &Action, with_key: bool) -> String {
        actions::action(action, with_key)
    }

    fn answer(&self, operation: &Done, answer: &Answer) -> String {
        let key = operation.action.key();
        match answer {
            Answer::Written(version) => format!("ok {}", self.names.version(key, *version)),
            Answer::Found(record) => format!("found {}", self.names.record(key, record.as_ref())),
            Answer::Listed(true) => "key present".into(),
            Answer::Listed(false) => "key absent".into(),
        }
    }

    /// Returns the label and the text of the line for an operator's request.
    fn change(&self, node: u32, request: &AdminRequest) -> (&'static str, String) {
        ("ring", format!("operator -> n{node}: {}", actions::admin_request(request)))
    }

    /// Links a coordinator's request to the marked operation that caused it.
    fn sent(&mut self, verdict: &Verdict, at: u64, from: u32, message: &Box<Message>) {
        let Body::KeyRequest(request) = &message.body else { return };
        let op = request.op();
        let key = request.key();
        let from = NodeId(from);
        self.key_by_request.entry((from, op)).or_insert_with(|| key.as_str().to_string());
        if self.marked_by_request.contains_key(&(from, op)) {
            return;
        }

        // The cause is the last marked operation on this key that is in flight at this coordinator.
        for &index in self.marked.iter().rev() {
            let Some(operation) = verdict.history.get(index) else { continue };
            let is_in_flight = operation.invoked_us <= at
                && operation.returned_us.is_none_or(|returned| at <= returned);
            if is_in_flight && operation.node == from.0 && operation.action.key() == key.as_str() {
                self.marked_by_request.insert((from, op), index);
                break;
            }
        }
    }

    /// Describes a message if it first brings a relevant version to a node, responds to a marked operation, or is a
    /// step of a script.
    fn message(
        &mut self,
        verdict: &Verdict,
        delivery: &Delivery<'_, Box<Message>>,
    ) -> Option<String> {
        let to = NodeId(delivery.to);
        let body = &delivery.message.body;
        let verb = verb(body);

        // A read's response does not name its key, so that comes from the operation.
        if let Body::Shard(ShardBody::KeyAnswer(KeyAnswer::Found { op, record, .. })) = body {
            let index = self.marked_by_request.get(&(to, *op)).copied();
            let key = match index {
                Some(index) => verdict.history[index].action.key(),
                // Scripts come from models, which have a single key.
                None if delivery.is_scripted => verdict.history.first()?.action.key(),
                None => return None,
            };
            let for_op = index.map(|index| format!(", for op {index}")).unwrap_or_default();
            return Some(format!("{verb} {}{for_op}", self.names.record(key, record.as_ref())));
        }

        // An acknowledgment matters if it reports a newer version to a marked write.
        if let Body::Shard(ShardBody::KeyAnswer(answer)) = body
            && let KeyAnswer::Written { op, newer: Some(newer), .. } = answer
            && let Some(index) = self.marked_by_request.get(&(to, *op))
        {
            let key = verdict.history[*index].action.key();
            let newer = self.names.version(key, *newer);
            return Some(format!("{verb}, but holds {newer}, for op {index}"));
        }

        if delivery.is_scripted {
            let mut versions = Vec::new();
            for (key, record) in records(body) {
                versions.push(self.names.version(key.as_str(), record.version));
            }
            return Some(format!("{verb} {}", versions.join(", ")).trim_end().to_string());
        }

        self.first_arrival(delivery)
    }

    /// Describes any message, with the key of its request if the story is about another.
    fn necessary_message(&self, _: &Verdict, delivery: &Delivery<'_, Box<Message>>) -> String {
        let body = &delivery.message.body;

        // A request is identified by its coordinator, which sends it and receives its responses.
        let request = match body {
            Body::KeyRequest(request) => Some((NodeId(delivery.from), request.op())),
            Body::Shard(ShardBody::KeyAnswer(answer)) => Some((NodeId(delivery.to), answer.op())),
            _ => None,
        };
        let key = request.and_then(|request| self.key_by_request.get(&request));

        let carried = self.carried_versions(body);
        let what = match (body, key) {
            (Body::Topology(_), _) => name(body),
            (Body::Shard(ShardBody::KeyAnswer(KeyAnswer::Found { record, .. })), Some(key)) => {
                format!("found {}{}", self.names.record(key, record.as_ref()), self.key_suffix(key))
            }
            // Carried versions name their own keys. A message without any gets the key of its request.
            (_, Some(key)) if carried.is_empty() => {
                format!("{}{}", verb(body), self.key_suffix(key))
            }
            _ => format!("{}{carried}", verb(body)),
        };

        match request.and_then(|request| self.marked_by_request.get(&request)) {
            Some(index) => format!("{what}, for op {index}"),
            None => what,
        }
    }

    /// Describes an entry that touches the key, unless its version is older than all relevant ones.
    fn entry(&self, text: &str) -> Option<String> {
        let key = self.key.as_deref().filter(|key| entries::touches(text, key))?;
        if let Some(version) = version_of_entry(text)
            && let Some(oldest) = self.versions.first()
            && version < *oldest
        {
            return None;
        }
        Some(self.names.abbreviate(key, text))
    }

    fn max_lines(&self, label: &str) -> Option<usize> {
        match label {
            "log" => Some(MAX_LOG_LINES),
            "link" => Some(MAX_LINK_LINES),
            _ => None,
        }
    }

    /// Describes what a node holds for the key at the end of the run.
    fn held(&self, key: &str, held: &Held) -> String {
        let role = if held.is_owner { "a replica" } else { "not a replica" };
        format!("{role}, holds {}", self.names.record(key, held.record.as_ref()))
    }

    /// Replaces the key's versions in a text with their short names.
    fn named(&self, key: &str, text: &str) -> String {
        self.names.abbreviate(key, text)
    }
}
