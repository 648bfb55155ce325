//! P17 expiry: a value is readable until its expiry time and not afterwards, within the drift bound.
//!
//! A read's coordinator uses its own clock, and each replica turns an expired value into a tombstone by its own. Neither
//! acts on a clock that most others contradict. So a value must be readable while no trusted clock has passed its expiry time,
//! and must not be returned once the coordinator's has.
//!
//! A value that a replica has expired stays expired, even if the clocks are then set back. So no replica may expire it before
//! most of the clocks agree, and no coordinator may take an expiry time from a clock that is behind them.
//!
//! The other properties compare versions, so they treat an expired value as the value that was written.

use std::collections::BTreeMap;

use kv::core::{
    env::Entry,
    record::{Record, Version},
    time::{Deadline, Micros, Timestamp},
    types::{Key, NodeId},
};
use sim_engine::{Violation, low_level::invariant::StepContext};

use crate::{
    checklist::{OperationKind, Rule},
    exemptions::Exemption,
    properties::catalog::Guarantee,
    scenario::Action,
    system::{Answer, Done, Store, inspect},
    text::{
        as_text::AsText as _,
        versions::{format_version, relative_ms, true_time},
    },
};

const P17: &str = "P17";
/// Expiry times are rounded to milliseconds.
const ROUNDING: Micros = Micros(1_000);

/// The expiry time of every value that has one.
#[derive(Clone, Debug, Default)]
pub struct Deadlines {
    by_record: BTreeMap<(Key, Version), Deadline>,
    /// The time at which a quorum read first reported each value as expired, ahead of its coordinator's clock.
    expired_early_at_us: BTreeMap<(Key, Version), u64>,
    /// The most by which all clocks have been ahead.
    pub(crate) peak_lead: Micros,
}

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

        // Only expiry times are recorded. A value without one conflicts with any that its version has had.
        let written = (key.clone(), record.version);
        let known = match value.deadline() {
            Some(expiry) => Some(*self.by_record.entry(written).or_insert(expiry)),
            None => self.by_record.get(&written).copied(),
        };
        if known == value.deadline() {
            return Ok(());
        }

        let message = format!(
            "conflicting expiry: {} has two different expiry times",
            format_version(record.version)
        );
        Err(Violation::new(P17, message).about(key.as_str()))
    }

    /// Checks that a node replaces a value with its tombstone only after most members' clocks have passed the expiry time.
    /// Within the fault budget, those clocks are either correct or all ahead together.
    pub(crate) fn check_discard(
        &self,
        context: &StepContext<'_, Store>,
        node: NodeId,
        key: &Key,
        record: &Record,
    ) -> Result<(), Violation> {
        let drift = context.setup.config.max_clock_drift;
        if record.value.is_some() || drift.0 == 0 {
            return Ok(());
        }
        let Some(&expiry) = self.expiry_of(key.as_str(), record.version) else { return Ok(()) };

        Guarantee::Expiry.count_checks(1);
        if expiry.has_passed(true_time(context.at_us).plus(drift).plus(self.peak_lead)) {
            return Ok(());
        }
        let message = format!(
            "early expiry: {node} discarded {}, although most clocks are before its expiry time, {} ms",
            format_version(record.version),
            format_expiry(expiry)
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
        context: &StepContext<'_, Store>,
        op: &Done,
        answer: &Answer,
    ) -> Result<bool, Violation> {
        let key = op.action.key();
        if let (Action::PutFor(_, _, ms, _), Answer::Written(version)) = (&op.action, answer) {
            Rule::Expiry.checked(OperationKind::ExpiringPut);
            self.check_written(context, op, *version, *ms)?;
            self.check_full_ttl(context, op, *version, *ms)?;
            return Ok(false);
        }

        let Answer::Found(Some(record)) = answer else { return Ok(false) };
        let Some(expiry) = self.expiry_of(key, record.version) else { return Ok(false) };

        // If the clock jumped, its readings during the operation are unknown.
        let Some(begun) = wall_time(context, op.node, op.invoked_us) else {
            Exemption::ClockJustJumped.take();
            return Ok(false);
        };
        Guarantee::Expiry.count_checks(1);
        Rule::Expiry.checked(OperationKind::of(&op.action));

        // A value must be gone if it had expired when the read began, and present while no clock can have expired it.
        let is_expired = record.value.is_none();
        let expires_late = !is_expired && expiry.has_passed(begun);
        let expires_early = is_expired && !self.may_have_passed(context, *expiry);
        if !expires_late && !expires_early {
            return Ok(is_expired);
        }

        let verb = if expires_late { "returned" } else { "did not return" };
        let expiry = format_expiry(*expiry);
        let version = format_version(record.version);
        let message = format!(
            "wrong expiry: n{} {verb} {version}, whose expiry time is {expiry} ms",
            op.node
        );
        Err(Violation::new(P17, message).about(key))
    }

    /// Checks that a quorum read does not return a value whose tombstone an earlier one has found.
    pub(crate) fn check_stays_expired(
        &mut self,
        context: &StepContext<'_, Store>,
        op: &Done,
        answer: &Answer,
    ) -> Result<(), Violation> {
        let Answer::Found(Some(record)) = answer else { return Ok(()) };
        let key = op.action.key();
        let Some(&expiry) = self.expiry_of(key, record.version) else { return Ok(()) };
        if !op.action.level().is_majority() {
            return Ok(());
        }

        let written = (Key::trusted(key), record.version);
        if record.value.is_none() {
            // If the coordinator's clock has not passed the expiry time, a replica has returned the tombstone.
            let has_jumped = wall_time(context, op.node, op.invoked_us).is_none();
            let now = wall_time(context, op.node, context.at_us).filter(|_| !has_jumped);
            if now.is_some_and(|now| !expiry.has_passed(now)) {
                self.expired_early_at_us.entry(written).or_insert(context.at_us);
            }
            return Ok(());
        }

        match self.expired_early_at_us.get(&written) {
            Some(at_us) if *at_us < op.invoked_us => {
                let message = format!(
                    "expiry undone: n{} returned {}, which a quorum read had found expired at {} ms",
                    op.node,
                    format_version(record.version),
                    at_us / 1_000
                );
                Err(Violation::new(P17, message).about(key))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns whether a clock that was trusted may have passed an expiry time.
    fn may_have_passed(&self, context: &StepContext<'_, Store>, expiry: Deadline) -> bool {
        // Without a drift bound, some replica's clock may have passed any expiry time.
        let drift = context.setup.config.max_clock_drift;
        if drift.0 == 0 {
            return true;
        }

        expiry.has_passed(true_time(context.at_us).plus(drift).plus(self.peak_lead))
    }

    fn expiry_of(&self, key: &str, version: Version) -> Option<&Deadline> {
        self.by_record.get(&(Key::trusted(key), version))
    }

    /// Checks the expiry time of a value that was written with a TTL of `ms` milliseconds.
    fn check_written(
        &self,
        context: &StepContext<'_, Store>,
        op: &Done,
        version: Version,
        ms: u64,
    ) -> Result<(), Violation> {
        let key = op.action.key();
        let Some(begun) = wall_time(context, op.node, op.invoked_us) else { return Ok(()) };
        let Some(now) = wall_time(context, op.node, context.at_us) else { return Ok(()) };

        // The TTL counts from some reading of the coordinator's clock between the request and the reply.
        let ttl = Micros(ms * 1_000);
        let earliest_us = begun.plus(ttl).micros().saturating_sub(ROUNDING.0);
        let latest_us = begun.max(now).plus(ttl).plus(ROUNDING).micros();
        let allowed_ms = earliest_us / 1_000..=latest_us / 1_000;

        let expiry = self.expiry_of(key, version);
        let is_valid = match expiry {
            Some(expiry) => allowed_ms.contains(&expiry.as_millis()),
            // A write that was superseded immediately is in no journal, so an unknown expiry time alone is no error.
            None => !is_held_without_expiry(context, key, version),
        };
        if is_valid {
            return Ok(());
        }

        let found = match expiry {
            Some(expiry) => format!("the expiry time {} ms", format_expiry(*expiry)),
            None => "no expiry time".into(),
        };

        let message = format!(
            "wrong expiry: {} was written with a TTL of {ms} ms, but has {found}",
            format_version(version)
        );
        Err(Violation::new(P17, message).about(key))
    }

    /// Checks that an acknowledged value gets its TTL of `ms` milliseconds in true time, and not only by its coordinator's clock.
    fn check_full_ttl(
        &self,
        context: &StepContext<'_, Store>,
        op: &Done,
        version: Version,
        ms: u64,
    ) -> Result<(), Violation> {
        let key = op.action.key();
        let Some(&expiry) = self.expiry_of(key, version) else { return Ok(()) };
        let Micros(drift_us) = context.setup.config.max_clock_drift;
        if drift_us == 0 {
            return Ok(());
        }

        // The majority may be off by the drift bound, and a clock that agrees with it by as much again.
        let due_us = true_time(op.invoked_us).micros() + ms * 1_000;
        let earliest = Timestamp::from_micros(due_us - 2 * drift_us - ROUNDING.0);
        if !expiry.has_passed(earliest) {
            return Ok(());
        }
        let message = format!(
            "short TTL: n{} acknowledged {} with a TTL of {ms} ms, but with the expiry time {} ms",
            op.node,
            format_version(version),
            format_expiry(expiry)
        );
        Err(Violation::new(P17, message).about(key))
    }
}

/// Returns a node's clock reading at a time, unless the clock has jumped since.
fn wall_time(context: &StepContext<'_, Store>, node: u32, at_us: u64) -> Option<Timestamp> {
    context.hosts.wall_us(node, at_us).map(Timestamp::from_micros)
}

/// Returns whether some node holds this version as a value without an expiry time.
fn is_held_without_expiry(context: &StepContext<'_, Store>, key: &str, version: Version) -> bool {
    let lacks_expiry = |record: Record| {
        record.version == version && record.value.is_some_and(|value| value.deadline().is_none())
    };

    context.hosts.nodes().map(NodeId).any(|id| {
        let held = inspect(context.hosts, id, |node| {
            node.inspect_key(&Key::trusted(key), |shard| shard.record(key))
        });
        held.flatten().is_some_and(lacks_expiry)
    })
}

fn format_expiry(expiry: Deadline) -> String {
    relative_ms(Timestamp::from_micros(expiry.as_millis() * 1_000))
}
