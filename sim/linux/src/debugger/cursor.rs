//! The playback of the debugged program, and the moment at which it stands.

use std::{
    collections::VecDeque,
    ops::Range,
    rc::Rc,
    time::{Duration, Instant},
};

use super::{
    moment::{Leg, Moment},
    user_triggers::UserTriggers,
};
use crate::{
    abi::Id,
    platform::{
        Trap,
        playback::{Arrival, Bookmark, Halt, Player, Trigger},
        recording::{Record, RecordedProgram, RecordedTurn},
    },
};

/// The real time within a turn that is worth a bookmark. It changes only the speed of later movements, so it may depend on a clock.
const BOOKMARK_INTERVAL: Duration = Duration::from_millis(10);
/// A long leg gets one this many counts before its end, because the next movement is likely to go a little further back.
const BOOKMARK_LEAD: u64 = 64;
/// Each keeps a copy of all processes, and few are used again once the user has moved on.
const MAX_BOOKMARKS: usize = 8;

/// The debugged program in one start of its node.
pub(super) struct Start {
    /// Its number among all starts of the node, from 1.
    pub(super) number: usize,
    pub(super) player: Player,
    program: usize,
    /// The turns that moments name. They are counted through all starts.
    pub(super) turns: Range<usize>,
}

impl Start {
    pub(super) fn program(&self) -> &RecordedProgram {
        &self.player.record.programs[self.program]
    }

    /// Returns the index of a turn in its recording.
    fn recorded_index(&self, turn: usize) -> usize {
        self.program().turns[turn - self.turns.start]
    }
}

pub(super) struct Cursor {
    starts: Vec<Start>,
    /// After a [`Halt`] it is the latest that was reached, and only [`seek`](Self::seek) may follow.
    pub(super) moment: Moment,
    pub(super) interrupt: Rc<dyn Fn() -> bool>,
    /// The oldest comes first.
    bookmarks: VecDeque<(Moment, Rc<Bookmark>)>,
}

/// The recorded turns.
impl Cursor {
    /// Takes the number, the recording and the program of each start. [`seek`](Self::seek) must follow.
    pub(super) fn new(programs: Vec<(usize, Record, usize)>) -> Self {
        let mut starts = Vec::new();
        let mut first = 0;
        for (number, record, program) in programs {
            let turns = first..first + record.programs[program].turns.len();
            first = turns.end;
            starts.push(Start { number, player: Player::new(record), program, turns });
        }
        Self {
            starts,
            moment: Moment::start_of(0),
            interrupt: Rc::new(|| false),
            bookmarks: VecDeque::new(),
        }
    }

    pub(super) fn starts(&self) -> &[Start] {
        &self.starts
    }

    fn start_index(&self, turn: usize) -> usize {
        self.starts.partition_point(|start| start.turns.end <= turn)
    }

    pub(super) fn start(&self) -> &Start {
        &self.starts[self.start_index(self.moment.turn)]
    }

    pub(super) fn is_in_last_start(&self) -> bool {
        self.start_index(self.moment.turn) + 1 == self.starts.len()
    }

    pub(super) fn is_in_last_turn_of_start(&self) -> bool {
        self.moment.turn + 1 == self.start().turns.end
    }

    pub(super) fn turn_at(&self, turn: usize) -> &RecordedTurn {
        let start = &self.starts[self.start_index(turn)];
        &start.player.record.turns[start.recorded_index(turn)]
    }

    pub(super) fn turn(&self) -> &RecordedTurn {
        self.turn_at(self.moment.turn)
    }

    /// Returns the earliest turn of the present start that a playback passes on its way to this one.
    pub(super) fn first_turn_before(&self, turn: usize) -> usize {
        let start = self.start();
        let first = start.player.first_turn_before(start.recorded_index(turn));
        start.turns.start + start.program().turns.partition_point(|index| *index < first)
    }

    pub(super) fn player(&self) -> &Player {
        &self.start().player
    }

    /// Returns the address of a thread's next instruction, if the thread exists.
    pub(super) fn instruction_of(&self, thread: Id) -> Option<u64> {
        Some(self.player().general_registers(thread)?.rip)
    }

    /// Returns the breakpoint at which the present turn begins, if any. One that only continues has met it before.
    pub(super) fn breakpoint_at_start(&self, wanted: &UserTriggers) -> Option<Trigger> {
        let turn = self.turn();
        let address = self.instruction_of(turn.thread).filter(|_| !turn.is_continuation)?;
        let triggers = [Trigger::Breakpoint(address), Trigger::Probe(address)];
        triggers.into_iter().find(|trigger| wanted.contains(*trigger))
    }

    /// Returns the end of a turn. One without an end has the first pass of the instruction at which its run has stopped it.
    pub(super) fn last_moment_of(&self, turn: usize) -> Moment {
        match self.turn_at(turn).trap {
            Trap::Computation { instruction, .. } => {
                Moment::start_of(turn).then(Leg::Hits(Trigger::Breakpoint(instruction), 1))
            }
            _ => Moment::end_of(turn),
        }
    }
}

/// Movements.
impl Cursor {
    fn with_player<T>(
        &mut self,
        operation: impl FnOnce(&mut Player, &dyn Fn() -> bool) -> Result<T, Halt>,
    ) -> Result<T, Halt> {
        let index = self.start_index(self.moment.turn);
        operation(&mut self.starts[index].player, &*self.interrupt)
    }

    pub(super) fn check_interrupt(&self) -> Result<(), Halt> {
        if (self.interrupt)() { Err(Halt::Interrupted(None)) } else { Ok(()) }
    }

    /// Ends the processes of the present start, unless it has this turn. Returns the index of the one that has.
    fn switch_to_start_of(&mut self, turn: usize) -> usize {
        let index = self.start_index(turn);
        let left = self.start_index(self.moment.turn);
        if left != index {
            self.starts[left].player.stop();
        }
        index
    }

    /// Goes to the first instruction of a turn.
    pub(super) fn enter(&mut self, turn: usize) -> Result<(), Halt> {
        let index = self.switch_to_start_of(turn);
        let start = &mut self.starts[index];
        start.player.enter(start.recorded_index(turn), &*self.interrupt)?;
        self.moment = Moment::start_of(turn);
        Ok(())
    }

    /// Runs one instruction. Returns `None` if that has ended the turn.
    pub(super) fn step(&mut self, triggers: &[Trigger]) -> Result<Option<Arrival>, Halt> {
        let arrival = self.with_player(|player, interrupt| player.step(triggers, interrupt))?;
        self.moment.extend(if arrival.is_some() { Leg::Steps(1) } else { Leg::End });
        Ok(arrival)
    }

    /// Runs up to the next trigger. Returns `None` if the turn has ended before.
    pub(super) fn resume(&mut self, triggers: &[Trigger]) -> Result<Option<Arrival>, Halt> {
        let arrival = self.with_player(|player, interrupt| player.resume(triggers, interrupt))?;

        // The first trigger of any kind is also the first of its own.
        let met = arrival.as_ref().and_then(|arrival| arrival.first_of(triggers));
        self.moment.extend(met.map_or(Leg::End, |trigger| Leg::Hits(trigger, 1)));
        Ok(arrival)
    }

    /// Goes to a moment, from the latest bookmark on its path, or else from the start of its turn.
    pub(super) fn seek(&mut self, moment: &Moment) -> Result<(), Halt> {
        let rest_after = |(own, bookmark): &(Moment, Rc<Bookmark>)| {
            Some((own.clone(), bookmark.clone(), moment.path_after(own)?))
        };
        let path =
            if let Some((own, bookmark, rest)) = self.bookmarks.iter().rev().find_map(rest_after) {
                let start = self.switch_to_start_of(moment.turn);
                self.starts[start].player.return_to(&bookmark)?;
                self.moment = own;
                rest
            } else {
                self.enter(moment.turn)?;
                moment.path.clone()
            };

        let mut since = Instant::now();
        for leg in path.into_iter().flat_map(|leg| leg.split_before_end(BOOKMARK_LEAD)) {
            self.follow(&[leg], &[], |_, _| {})?;
            if since.elapsed() >= BOOKMARK_INTERVAL {
                self.add_bookmark();
                since = Instant::now();
            }
        }
        Ok(())
    }

    fn add_bookmark(&mut self) {
        let start = self.start_index(self.moment.turn);
        let Some(bookmark) = self.starts[start].player.bookmark() else { return };
        if self.bookmarks.len() == MAX_BOOKMARKS {
            self.bookmarks.pop_front();
        }
        self.bookmarks.push_back((self.moment.clone(), Rc::new(bookmark)));
    }

    /// Goes along a path. `visit` gets each arrival that may meet one of some triggers, and whether the path ends with that.
    pub(super) fn follow(
        &mut self,
        path: &[Leg],
        triggers: &[Trigger],
        mut visit: impl FnMut(&Arrival, bool),
    ) -> Result<(), Halt> {
        for (index, leg) in path.iter().enumerate() {
            let (goal, mut remaining) = match *leg {
                Leg::Steps(count) => (None, count),
                Leg::Hits(trigger, count) => (Some(trigger), count),
                Leg::End => (None, 1),
            };
            let armed = Vec::from_iter(goal.into_iter().chain(triggers.iter().copied()));

            while remaining > 0 {
                self.check_interrupt()?;
                let arrival = self.with_player(|player, interrupt| match leg {
                    Leg::Steps(_) => player.step(&armed, interrupt),
                    Leg::Hits(..) | Leg::End => player.resume(&armed, interrupt),
                })?;

                let has_progressed = match (leg, &arrival) {
                    (Leg::End, _) => arrival.is_none(),
                    (_, None) => return Err(Halt::Diverged),
                    (_, Some(arrival)) => goal.is_none_or(|goal| arrival.meets(goal)),
                };
                remaining -= u64::from(has_progressed);
                if let Some(arrival) = &arrival {
                    visit(arrival, remaining == 0 && index + 1 == path.len());
                }
            }
            self.moment.extend(*leg);
        }
        Ok(())
    }

    /// Returns the instruction that next takes its return address from `slot`. Only [`seek`](Self::seek) may follow.
    pub(super) fn find_return(&mut self, slot: u64) -> Result<u64, Halt> {
        self.with_player(|player, interrupt| player.find_return(slot, interrupt))
    }
}
