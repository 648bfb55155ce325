//! P17 Deadlines: a value is read until its deadline, and not after, give or take the drift bound.
//!
//! Whoever answers a read looks at its own clock, and the owners make a tombstone of a value that is over by theirs. So a
//! value is there as long as no clock says that its deadline has passed, and gone once that of the node that is asked does.
//!
//! To the other properties a value that is over is what was written: they ask for versions.

use crate::text::as_text::AsText as _;
use std::collections::BTreeMap;

use harness::{violation::Violation, watch::Scene};
use kv::core::{
    env::Entry,
    record::{Record, Version},
    time::{Deadline, Micros, Timestamp},
    types::{Key, NodeId},
};
use kv::node::Node;

use crate::{
    scenario::Action,
    system::{Answer, Done, Store, inspect},
    text::versions::{relative_ms, shown, true_time},
};

/// The property's name.
const P17: &str = "P17";

/// The deadlines of all values that have one.
#[derive(Clone, Debug, Default)]
pub struct Deadlines(BTreeMap<(Key, Version), Deadline>);

impl Deadlines {
    /// Something was written for certain. (What is lost before leaves no node, and its version may be issued again.)
    ///
    /// # Errors
    ///
    /// It has another deadline than somewhere else.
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
        let what = format!("{} has two deadlines", shown(record.version));
        Err(Violation::new(P17, what).about(key.as_str()))
    }

    /// Looks at what a node answered. Whether a value was over.
    ///
    /// # Errors
    ///
    /// It should have answered something else.
    pub fn check(
        &self,
        scene: &Scene<'_, Store>,
        done: &Done,
        answer: &Answer,
    ) -> Result<bool, Violation> {
        let key = done.action.key();
        if let (Action::PutFor(_, _, ms, _), Answer::Written(version)) = (&done.action, answer) {
            return self.check_written(scene, done, *version, *ms).map(|()| false);
        }
        let Answer::Found(Some(record)) = answer else { return Ok(false) };
        let deadline = self.0.get(&(Key::trusted(key), record.version));
        let wall = |at| scene.hosts.wall_us(done.node, at).map(Timestamp::from_micros);
        // What its clock said in between nobody knows, if it jumped.
        let (Some(deadline), Some(begun)) = (deadline, wall(done.invoked_us)) else {
            return Ok(false);
        };
        let drift = scene.setup.config.max_clock_drift;
        let latest = wall(scene.at_us).max(Some(true_time(scene.at_us).plus(drift)));
        let is_over = record.value.is_none();
        let what = match is_over {
            false if deadline.has_passed(begun) => "finds",
            true if drift.0 > 0 && !latest.is_some_and(|now| deadline.has_passed(now)) => {
                "does not find"
            }
            _ => return Ok(is_over),
        };
        let ends = relative_ms(Timestamp::from_micros(deadline.as_millis() * 1_000));
        let version = shown(record.version);
        let what = format!("n{} {what} {version}, whose deadline is at {ends} ms", done.node);
        Err(Violation::new(P17, what).about(key))
    }

    /// Looks at a value that was written for so many milliseconds.
    fn check_written(
        &self,
        scene: &Scene<'_, Store>,
        done: &Done,
        version: Version,
        ms: u64,
    ) -> Result<(), Violation> {
        /// Deadlines are in whole milliseconds.
        const ROUNDED: Micros = Micros(1_000);
        let key = done.action.key();
        let deadline = self.0.get(&(Key::trusted(key), version));
        let wall = |at| scene.hosts.wall_us(done.node, at).map(Timestamp::from_micros);
        let (Some(begun), Some(now)) = (wall(done.invoked_us), wall(scene.at_us)) else {
            return Ok(());
        };
        let time = Micros(ms * 1_000);
        let earliest = begun.plus(time).micros().saturating_sub(ROUNDED.0);
        let latest = begun.max(now).plus(time).plus(ROUNDED);
        let is_right = |deadline: &Deadline| {
            (earliest / 1_000..=latest.micros() / 1_000).contains(&deadline.as_millis())
        };
        // One that lost to something newer at once is in no journal.
        let is_endless = |record: Record| {
            let value = record.value.filter(|_| record.version == version);
            value.is_some_and(|value| value.deadline().is_none())
        };
        let has_endless = |node| {
            let of_key = |node: &Node<_>| node.inspect_key(&Key::trusted(key), |s| s.record(key));
            inspect(scene.hosts, NodeId(node), of_key).flatten().is_some_and(is_endless)
        };
        let is_wrong = match deadline {
            Some(deadline) => !is_right(deadline),
            None => scene.hosts.nodes().any(has_endless),
        };
        if !is_wrong {
            return Ok(());
        }
        let found = deadline.map_or("no deadline".into(), |deadline| {
            let ends = Timestamp::from_micros(deadline.as_millis() * 1_000);
            format!("the deadline {} ms", relative_ms(ends))
        });
        let what = format!("{} was written for {ms} ms, and has {found}", shown(version));
        Err(Violation::new(P17, what).about(key))
    }
}
