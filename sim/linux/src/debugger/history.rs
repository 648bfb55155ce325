//! The forward movements that a debugger requests. All threads keep their recorded order, whichever of them gdb resumes.

use std::rc::Rc;

use super::{cursor::Cursor, moment::Moment, predecessor::Trail, user_triggers::UserTriggers};
use crate::{
    abi::Id,
    platform::playback::{Halt, Trigger},
};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum StopCause {
    Step,
    Trigger(Trigger),
    /// The program has just reached its end in this start of its node.
    Ending,
    /// There is no later moment, or no earlier one.
    End,
    Beginning,
    /// The playback has gone back to an earlier start, whose libraries the debugger must read before it goes on.
    EarlierStart,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct ThreadStop {
    pub(super) thread: Id,
    pub(super) cause: StopCause,
}

/// A single step of a thread.
#[derive(Clone, Copy)]
struct SingleStep {
    thread: Id,
    /// The address of its instruction.
    from: Option<u64>,
}

pub(super) struct History {
    pub(super) cursor: Cursor,
    pub(super) trail: Option<Trail>,
    /// The first trigger that another thread has met while gdb has wanted only one to run.
    pub(super) deferred: Option<(Moment, ThreadStop)>,
}

impl History {
    pub(super) fn new(cursor: Cursor) -> Self {
        Self { cursor, trail: None, deferred: None }
    }

    /// Makes a movement that no interrupt stops.
    pub(super) fn uninterrupted<T>(&mut self, movement: impl FnOnce(&mut Self) -> T) -> T {
        let interrupt = std::mem::replace(&mut self.cursor.interrupt, Rc::new(|| false));
        let result = movement(self);
        self.cursor.interrupt = interrupt;
        result
    }

    /// Returns a stop of the thread whose turn it is.
    pub(super) fn stop(&self, cause: StopCause) -> ThreadStop {
        ThreadStop { thread: self.cursor.turn().thread, cause }
    }

    /// Runs up to the next trigger of any thread, or until a thread has made a step.
    pub(super) fn resume(
        &mut self,
        wanted: &UserTriggers,
        stepped: Option<Id>,
    ) -> Result<ThreadStop, Halt> {
        if let Some((moment, stop)) = self.deferred.take()
            && matches!(stop.cause, StopCause::Trigger(trigger) if wanted.contains(trigger))
        {
            self.uninterrupted(|history| history.cursor.seek(&moment))?;
            return Ok(stop);
        }

        let step =
            stepped.map(|thread| SingleStep { thread, from: self.cursor.instruction_of(thread) });
        self.advance(wanted, step)
    }

    /// Steps a thread while gdb takes the others for stopped, as it does to pass a breakpoint. It then accepts no stop of another. But they
    /// run if the thread stalls or makes a call, so their first stop is deferred.
    pub(super) fn step_alone(
        &mut self,
        wanted: &UserTriggers,
        thread: Id,
    ) -> Result<ThreadStop, Halt> {
        let later = self.cursor.moment.turn + 1..self.cursor.start().turns.end;
        if !later.into_iter().any(|turn| self.cursor.turn_at(turn).thread == thread) {
            return self.step_in_last_turn(wanted, thread);
        }

        // gdb has removed the breakpoint that it passes, which the others may meet too.
        let step = SingleStep { thread, from: self.cursor.instruction_of(thread) };
        let mut wanted = wanted.clone();
        if let Some(address) = step.from {
            wanted.add_breakpoint(address, self.cursor.player());
        }
        let stop = self.advance(&wanted, Some(step))?;
        if stop.thread == thread {
            return Ok(stop);
        }

        self.deferred.get_or_insert((self.cursor.moment.clone(), stop));
        self.advance(&UserTriggers::default(), Some(step))
    }

    fn step_in_last_turn(&mut self, wanted: &UserTriggers, thread: Id) -> Result<ThreadStop, Halt> {
        if self.cursor.turn().thread != thread || self.cursor.moment.is_end() {
            return Ok(ThreadStop { thread, cause: StopCause::End });
        }
        let cause = self.run_turn(wanted, true)?;
        Ok(ThreadStop { thread, cause: cause.unwrap_or(StopCause::Step) })
    }

    fn advance(
        &mut self,
        wanted: &UserTriggers,
        step: Option<SingleStep>,
    ) -> Result<ThreadStop, Halt> {
        let is_stepped =
            |cursor: &Cursor| step.is_some_and(|step| step.thread == cursor.turn().thread);
        loop {
            if !self.cursor.moment.is_end()
                && let Some(cause) = self.run_turn(wanted, is_stepped(&self.cursor))?
            {
                return Ok(self.stop(cause));
            }

            // A step cannot lead to the next start, which has other threads.
            let is_last = self.cursor.is_in_last_turn_of_start();
            if is_last && (step.is_some() || self.cursor.is_in_last_start()) {
                let thread = step.map_or(self.cursor.turn().thread, |step| step.thread);
                return Ok(ThreadStop { thread, cause: StopCause::End });
            }

            if let Some(trigger) = self.enter_next_turn(wanted)? {
                return Ok(self.stop(StopCause::Trigger(trigger)));
            }

            // A stall ends a turn before the instruction, which the thread must still run.
            if let Some(SingleStep { thread, from }) = step
                && is_stepped(&self.cursor)
                && self.cursor.instruction_of(thread) != from
            {
                return Ok(self.stop(StopCause::Step));
            }
        }
    }

    /// Runs the present turn, or one instruction of it. Returns the cause of a stop, if there is one.
    fn run_turn(
        &mut self,
        wanted: &UserTriggers,
        is_step: bool,
    ) -> Result<Option<StopCause>, Halt> {
        let triggers = wanted.triggers(self.cursor.player());
        let arrival =
            if is_step { self.cursor.step(&triggers)? } else { self.cursor.resume(&triggers)? };

        Ok(match arrival {
            Some(arrival) => {
                Some(arrival.first_of(&triggers).map_or(StopCause::Step, StopCause::Trigger))
            }
            None => self.cursor.is_in_last_turn_of_start().then_some(StopCause::Ending),
        })
    }

    /// Returns the trigger that the start of the next turn meets, if any. A system call or another process may have changed watched bytes.
    fn enter_next_turn(&mut self, wanted: &UserTriggers) -> Result<Option<Trigger>, Halt> {
        let cursor = &mut self.cursor;
        cursor.check_interrupt()?;
        let values = (!cursor.is_in_last_turn_of_start()).then(|| wanted.values(cursor.player()));
        cursor.enter(cursor.moment.turn + 1)?;

        let change = values.and_then(|values| values.first_change(cursor.player()));
        Ok(change.map(Trigger::Watchpoint).or_else(|| cursor.breakpoint_at_start(wanted)))
    }
}
