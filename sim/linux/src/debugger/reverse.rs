//! The backward movements that a debugger requests.
//!
//! To find the latest trigger before a moment, the playback runs from the nearest snapshot up to that moment, and notes each. If there is none,
//! the stretch before that snapshot is next. A watchpoint stops *before* the instruction that has fired it, so that this shows as the
//! present one.

use std::collections::BTreeMap;

use super::{
    history::{History, StopCause, ThreadStop},
    moment::{Leg, Moment},
    predecessor::step_back,
    user_triggers::{UserTriggers, WatchedValues},
};
use crate::{
    abi::Id,
    platform::playback::{Halt, Trigger},
};

/// An occurrence of a trigger.
struct Firing {
    trigger: Trigger,
    moment: Moment,
    /// Whether the stop is one instruction before that moment.
    is_past: bool,
}

impl History {
    /// Runs backward up to the latest trigger of any thread.
    pub(super) fn reverse(&mut self, wanted: &UserTriggers) -> Result<ThreadStop, Halt> {
        self.deferred = None;
        let beginning = Moment::start_of(self.cursor.start().turns.start);
        if self.cursor.moment == beginning && beginning.turn > 0 {
            let last = self.cursor.last_moment_of(beginning.turn - 1);
            self.cursor.seek(&last)?;
            return Ok(self.stop(StopCause::EarlierStart));
        }

        self.rewind_to_arrival()?;
        let mut limit = self.cursor.moment.clone();
        while limit != beginning {
            let last = limit.turn - usize::from(limit.is_start());
            let first = self.cursor.first_turn_before(last);
            if let Some(Firing { trigger, moment, is_past }) =
                self.find_last_event(first, &limit, wanted)?
            {
                self.cursor.seek(&moment)?;
                if is_past {
                    step_back(&mut self.cursor, &mut self.trail)?;
                }
                return Ok(self.stop(StopCause::Trigger(trigger)));
            }
            limit = Moment::start_of(first);
        }

        self.cursor.seek(&beginning)?;
        Ok(self.stop(StopCause::Beginning))
    }

    /// Goes back over a breakpoint of the supervisor at which the thread still is. One of the user's there is not an earlier one.
    fn rewind_to_arrival(&mut self) -> Result<(), Halt> {
        let cursor = &mut self.cursor;
        let turn = cursor.moment.turn;
        if cursor.moment.is_start()
            && cursor.turn().is_continuation
            && cursor.turn_at(turn - 1).thread == cursor.turn().thread
        {
            cursor.seek(&Moment::end_of(turn - 1))?;
        }

        if cursor.moment.is_end() && cursor.turn().pending_instruction().is_some() {
            step_back(cursor, &mut self.trail)?;
        }
        Ok(())
    }

    /// Runs from the start of a turn up to a moment, and returns the last trigger on the way. A breakpoint at that moment does not count.
    fn find_last_event(
        &mut self,
        first: usize,
        limit: &Moment,
        wanted: &UserTriggers,
    ) -> Result<Option<Firing>, Halt> {
        let cursor = &mut self.cursor;
        let mut last = None;
        let mut values: Option<WatchedValues> = None;
        for turn in first..=limit.turn {
            cursor.enter(turn)?;
            if let Some(watch) = values.and_then(|values| values.first_change(cursor.player())) {
                let trigger = Trigger::Watchpoint(watch);
                last = Some(Firing { trigger, moment: Moment::end_of(turn - 1), is_past: false });
            }

            let start = Moment::start_of(turn);
            if start == *limit {
                break;
            }
            if let Some(trigger) = cursor.breakpoint_at_start(wanted) {
                last = Some(Firing { trigger, moment: start.clone(), is_past: false });
            }

            let triggers = wanted.triggers(cursor.player());
            let path = if turn == limit.turn { &limit.path[..] } else { &[Leg::End] };
            let mut counts = BTreeMap::new();
            cursor.follow(path, &triggers, |arrival, is_limit| {
                for &trigger in triggers.iter().filter(|trigger| arrival.meets(**trigger)) {
                    let count = counts.entry(trigger).or_insert(0);
                    *count += 1;

                    let is_past = matches!(trigger, Trigger::Watchpoint(_));
                    if is_past || !is_limit {
                        let moment = start.then(Leg::Hits(trigger, *count));
                        last = Some(Firing { trigger, moment, is_past });
                    }
                }
            })?;
            values = Some(wanted.values(cursor.player()));
        }
        Ok(last)
    }

    /// Goes back to the moment before a thread's latest instruction.
    pub(super) fn step_back(
        &mut self,
        wanted: &UserTriggers,
        thread: Id,
    ) -> Result<ThreadStop, Halt> {
        self.deferred = None;
        let cursor = &mut self.cursor;
        let origin = cursor.moment.clone();
        let from = cursor.instruction_of(thread);
        let values = wanted.values(cursor.player());

        loop {
            if cursor.turn().thread != thread || cursor.moment.is_start() {
                let mut earlier = cursor.start().turns.start..cursor.moment.turn;
                let Some(turn) = earlier.rfind(|turn| cursor.turn_at(*turn).thread == thread)
                else {
                    cursor.seek(&origin)?;
                    return Ok(ThreadStop { thread, cause: StopCause::Beginning });
                };
                cursor.seek(&Moment::end_of(turn))?;
            }

            // A stall ends a turn before the instruction, so that has not run yet.
            let is_at_trap = cursor.moment.is_end();
            step_back(cursor, &mut self.trail)?;
            if !is_at_trap || cursor.instruction_of(thread) != from {
                break;
            }
        }

        let player = cursor.player();
        let mut watches = wanted.watches().iter().copied();
        let read = watches.find(|watch| watch.includes_reads && player.is_about_to_access(*watch));
        let watch = read.or_else(|| values.first_change(player));
        Ok(self.stop(
            watch.map_or(StopCause::Step, |watch| StopCause::Trigger(Trigger::Watchpoint(watch))),
        ))
    }
}
