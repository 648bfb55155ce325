//! P17 expiry: a value is readable until its expiry time and not afterwards, within the drift bound.
//!
//! A read's coordinator uses its own clock, and each replica turns an expired value into a tombstone by its own. So a
//! value must be readable while no clock has passed its expiry time, and must be gone once the coordinator's has.
//!
//! The other properties compare versions, so they treat an expired value as the value that was written.

use crate::text::as_text::AsText as _;
use std::collections::BTreeMap;

use harness::{Violation, low_level::invariant::StepContext};
use kv::core::{
    env::Entry,
    record::{Record, Version},
    time::{Deadline, Micros, Timestamp},
    types::{Key, NodeId},
};
use kv::node::Node;

use crate::{
    checklist::{OperationKind, Rule},
    properties::catalog::Guarantee,
    scenario::Action,
    system::{Answer, Done, Store, inspect},
    text::versions::{format_version, relative_ms, true_time},
};

const P17: &str = "P17";

/// The expiry time of every value that has one.
#[derive(Clone, Debug, Default)]
pub struct Deadlines(BTreeMap<(Key, Version), Deadline>);

impl Deadlines {
    /// Records a durable journal entry. An entry that is lost before it is durable never leaves its node, and its
    /// version may be issued again.
    ///
    /// # Errors
    ///
    /// The same version has a different expiry time elsewhere.
    pub fn wrote(&mut self, entry: &Entry) -> Result<(), Violation> {
        let Entry::Record(key, record) = entry else { return Ok(()) };
        let Some(value) = &record.value else { return Ok(()) };
        let written = (key.clone(), record.version);
        let known = match value.deadline() {
            Some(deadline) => *self.0.entry(written).or_insert(deadline),
            None if self.0.is_empty() => return Ok(()),
            None => match self.0.get(&written) {
                Some(known) => *known,
                None => return Ok(()),
            },
        };
        if Some(known) == value.deadline() {
            return Ok(());
        }
        let message = format!(
            "conflicting expiry: {} has two different expiry times",
            format_version(record.version)
        );
        Err(Violation::new(P17, message).about(key.as_str()))
    }

    /// Checks a node's reply, and returns whether it reports an expired value.
    ///
    /// # Errors
    ///
    /// The reply contradicts the value's expiry time, or a write got the wrong expiry time.
    pub fn check(
        &self,
        scene: &StepContext<'_, Store>,
        op: &Done,
        answer: &Answer,
    ) -> Result<bool, Violation> {
        let key = op.action.key();
        if let (Action::PutFor(_, _, ms, _), Answer::Written(version)) = (&op.action, answer) {
            Rule::Expiry.checked(OperationKind::ExpiringPut);
            return self.check_written(scene, op, *version, *ms).map(|()| false);
        }
        let Answer::Found(Some(record)) = answer else { return Ok(false) };
        let deadline = self.0.get(&(Key::trusted(key), record.version));
        let wall = |at| scene.hosts.wall_us(op.node, at).map(Timestamp::from_micros);
        // If the clock jumped, its readings during the operation are unknown.
        let (Some(deadline), Some(begun)) = (deadline, wall(op.invoked_us)) else {
            return Ok(false);
        };
        let drift = scene.setup.config.max_clock_drift;
        let latest = wall(scene.at_us).max(Some(true_time(scene.at_us).plus(drift)));
        Guarantee::Expiry.count_checks(1);
        Rule::Expiry.checked(OperationKind::of(&op.action));
        let is_expired = record.value.is_none();
        let message = if !is_expired && deadline.has_passed(begun) {
            "returned"
        } else if is_expired && drift.0 > 0 && !latest.is_some_and(|now| deadline.has_passed(now)) {
            "did not return"
        } else {
            return Ok(is_expired);
        };
        let expiry = relative_ms(Timestamp::from_micros(deadline.as_millis() * 1_000));
        let version = format_version(record.version);
        let message = format!(
            "wrong expiry: n{} {message} {version}, whose expiry time is {expiry} ms",
            op.node
        );
        Err(Violation::new(P17, message).about(key))
    }

    /// Checks the expiry time of a value that was written with a TTL of `ms` milliseconds.
    fn check_written(
        &self,
        scene: &StepContext<'_, Store>,
        op: &Done,
        version: Version,
        ms: u64,
    ) -> Result<(), Violation> {
        /// Expiry times are rounded to milliseconds.
        const ROUNDING: Micros = Micros(1_000);
        let key = op.action.key();
        let deadline = self.0.get(&(Key::trusted(key), version));
        let wall = |at| scene.hosts.wall_us(op.node, at).map(Timestamp::from_micros);
        let (Some(begun), Some(now)) = (wall(op.invoked_us), wall(scene.at_us)) else {
            return Ok(());
        };
        let ttl = Micros(ms * 1_000);
        let earliest = begun.plus(ttl).micros().saturating_sub(ROUNDING.0);
        let latest = begun.max(now).plus(ttl).plus(ROUNDING);
        let is_right = |deadline: &Deadline| {
            (earliest / 1_000..=latest.micros() / 1_000).contains(&deadline.as_millis())
        };
        // A write that was superseded immediately is in no journal.
        let lacks_expiry = |record: Record| {
            let value = record.value.filter(|_| record.version == version);
            value.is_some_and(|value| value.deadline().is_none())
        };
        let holds_without_expiry = |node| {
            let of_key = |node: &Node<_>| node.inspect_key(&Key::trusted(key), |s| s.record(key));
            inspect(scene.hosts, NodeId(node), of_key).flatten().is_some_and(lacks_expiry)
        };
        let is_wrong = match deadline {
            Some(deadline) => !is_right(deadline),
            None => scene.hosts.nodes().any(holds_without_expiry),
        };
        if !is_wrong {
            return Ok(());
        }
        let found = deadline.map_or("no expiry time".into(), |deadline| {
            let expiry = Timestamp::from_micros(deadline.as_millis() * 1_000);
            format!("the expiry time {} ms", relative_ms(expiry))
        });
        let message = format!(
            "wrong expiry: {} was written with a TTL of {ms} ms, but has {found}",
            format_version(version)
        );
        Err(Violation::new(P17, message).about(key))
    }
}
