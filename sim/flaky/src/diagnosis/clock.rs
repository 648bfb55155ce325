//! The experiments on the clock of a failure.
//!
//! A shift by whole days keeps the time of day, one by whole hours keeps the minute, and so on. The finest shift that keeps the failure
//! shows which part of the time it needs.

use std::time::Duration;

use super::lab::{Condition, Lab};
use crate::{
    calendar::{DAY, HOUR, MINUTE, text_of},
    plan::{Plan, WallTime},
    report::Cause,
};

/// A shift of this many days leaves the end of a month and a change of the zone's time, and changes the day of the week.
const DAYS_AWAY: u32 = 10;
const MILLISECOND: Duration = Duration::from_millis(1);

/// A part of the time.
struct Unit {
    length: Duration,
    /// A shift by this many of it is far from the next larger unit.
    count: u32,
    /// The summaries for a test within which it ends, and for any other.
    across: &'static str,
    within: &'static str,
}

const UNITS: [Unit; 5] = [
    Unit {
        length: DAY,
        count: DAYS_AWAY,
        across: "fails across midnight",
        within: "fails at some times of day",
    },
    Unit {
        length: HOUR,
        count: 7,
        across: "fails across the end of an hour",
        within: "fails at some minutes of an hour",
    },
    Unit {
        length: MINUTE,
        count: 23,
        across: "fails across the end of a minute",
        within: "fails at some seconds of a minute",
    },
    Unit {
        length: Duration::from_secs(1),
        count: 17,
        across: "fails across the end of a second",
        within: "fails at some fractions of a second",
    },
    Unit { length: MILLISECOND, count: 437, across: PHASE, within: PHASE },
];
const PHASE: &str = "fails at some phases of the wall clock within a millisecond";

/// Returns whether the failure stays in a run whose clock makes no step, and adopts that run.
pub(super) fn confirm(lab: &mut Lab<'_>) -> bool {
    let timed = lab.case.timed_test();
    let Some(test) = lab.record.test(timed) else { return false };

    // The step that is left has no length. It keeps the plan valid if the runner's start becomes a little longer.
    let mut plan = lab.plan.clone();
    plan.clock.start = WallTime(test.wall_start.saturating_sub(test.uptimes.start));
    plan.clock.steps.retain(|stepped, _| stepped == timed);
    lab.adopt(plan)
}

fn shifted(plan: &Plan, shift: Duration) -> Plan {
    plan.with_times(|time| time + shift)
}

/// The failure must need its clock.
pub(super) fn find_condition(lab: &mut Lab<'_>) -> Condition {
    let condition = |summary: String| Condition::new(Cause::Clock, summary);

    let mut without_zone = lab.plan.clone();
    if let Some(zone) = without_zone.clock.zone.take()
        && !lab.adopt(without_zone)
    {
        // The failure may need summer time, or winter time.
        let earlier = lab.plan.with_times(|time| time - DAY * DAYS_AWAY);
        if lab.fails(&shifted(&lab.plan, DAY * DAYS_AWAY)) || lab.fails(&earlier) {
            return condition(format!("fails in another time zone, such as {zone}"));
        }
        return condition(format!("fails around the change to summer time, as in {zone}"));
    }

    // Without the runner's report of a test's begin, it may have run at any time of the run.
    let test = lab.record.test(lab.case.timed_test()).unwrap_or(lab.victim());
    let start = lab.plan.clock.start.0.min(test.wall_start);
    let end = test.wall_start + (test.uptimes.end - test.uptimes.start);
    let contains_end_of = |length: Duration| {
        start.as_nanos() / length.as_nanos() < end.as_nanos() / length.as_nanos()
    };

    let mut shift = Duration::ZERO;
    let mut finest = None;
    for unit in &UNITS {
        shift += unit.length * unit.count;
        if !lab.fails(&shifted(&lab.plan, shift)) {
            break;
        }
        finest = Some(unit);
    }

    let time = text_of(start);
    let date = &time[..10];
    let time_of_day = &time[11..19];
    match finest {
        Some(unit) if unit.length == MILLISECOND && fails_at_any_phase(lab, shift) => {
            condition(format!("fails on {date}, and on later days"))
        }
        Some(unit)
            if contains_end_of(unit.length)
                && !lab.fails(&lab.plan.with_times(|time| time - unit.length / 100)) =>
        {
            condition(unit.across.into())
        }
        Some(unit) if unit.length == DAY => {
            condition(format!("{}, such as {time_of_day} UTC", unit.within))
        }
        Some(unit) => condition(unit.within.into()),
        None if lab.fails(&lab.plan.with_times(|time| time - HOUR * 5)) => {
            condition(format!("fails on some days, such as {date}"))
        }
        None if contains_end_of(DAY) => condition("fails across the end of a month".into()),
        None => condition(format!("fails at some times, such as {time}")),
    }
}

fn fails_at_any_phase(lab: &Lab<'_>, shift: Duration) -> bool {
    [250, 500, 750]
        .into_iter()
        .all(|us| lab.fails(&shifted(&lab.plan, shift + Duration::from_micros(us))))
}
