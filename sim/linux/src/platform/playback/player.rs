//! The processes of one recorded start, and their place in its recording.

use std::rc::Rc;

use super::{
    snapshots::Snapshots,
    triggers::Trigger,
    turn::{ActiveTurn, Arrival, Halt, Interrupt, TurnState},
};
use crate::platform::{
    affinity::Binding,
    cache::Snapshot,
    processes::Processes,
    recording::{Record, RecordedEntry, RecordedTurn},
    trap::Trap,
};

/// The number of entries between two checks for an interrupt. They take about 10 ms.
const ENTRIES_PER_CHECK: usize = 2_048;

/// A snapshot within a turn.
pub(crate) struct Bookmark {
    turn: usize,
    state: TurnState,
    snapshot: Snapshot,
}

pub(crate) struct Player {
    pub(crate) record: Record,
    pub(super) real: Processes,
    /// The entry that is repeated next, unless the processes are in an unknown state.
    next: Option<usize>,
    /// The turn that was entered last, and its state until it ends.
    turn: usize,
    pub(super) state: Option<TurnState>,
    snapshots: Snapshots,
    binding: Option<Rc<Binding>>,
}

fn failed_restoration() -> Halt {
    Halt::Failed("failed to restore a snapshot of the processes".into())
}

impl Player {
    pub(crate) fn new(record: Record) -> Self {
        Self {
            record,
            real: Processes::default(),
            next: Some(0),
            turn: 0,
            state: None,
            snapshots: Snapshots::new(),
            binding: None,
        }
    }

    /// Returns the turn that was entered last.
    pub(crate) fn turn(&self) -> &RecordedTurn {
        &self.record.turns[self.turn]
    }

    /// Returns whether it is in that turn or at its end. A [`Halt`] may have left it anywhere.
    pub(crate) fn has_known_state(&self) -> bool {
        self.next.is_some()
    }

    /// Returns the earliest turn that a playback passes on its way to this one.
    pub(crate) fn first_turn_before(&self, turn: usize) -> usize {
        let base = self.snapshots.base_of(self.record.turns[turn].entry);
        self.record.turns.partition_point(|turn| turn.entry < base)
    }

    /// Ends its processes, and keeps its snapshots.
    pub(crate) fn stop(&mut self) {
        self.real = Processes::default();
        self.state = None;
        self.next = None;
    }

    /// Brings the processes to the first instruction of a turn.
    pub(crate) fn enter(&mut self, turn: usize, interrupt: Interrupt<'_>) -> Result<(), Halt> {
        self.binding = self.binding.take().or_else(Binding::acquire);
        let goal = self.record.turns[turn].entry;
        let base = self.snapshots.base_of(goal);

        let usable = self.next.take().filter(|next| (base..=goal).contains(next));
        let first = if let Some(next) = usable {
            self.finish_turn(interrupt)?;
            next
        } else {
            self.stop();
            self.real = self.snapshots.restore(base).ok_or_else(failed_restoration)?;
            base
        };

        // Only a stop at a call leaves the processes in a state that a snapshot can capture.
        let last_call = self.record.turns[..turn].iter().rposition(|turn| turn.trap == Trap::Call);
        for index in first..goal {
            if (index + 1).is_multiple_of(ENTRIES_PER_CHECK) && interrupt() {
                return Err(Halt::Interrupted(None));
            }
            match self.record.entries[index] {
                RecordedEntry::Request(ref repeat) => {
                    repeat(&mut self.real).then_some(()).ok_or(Halt::Diverged)?
                }
                RecordedEntry::Turn(earlier) => {
                    self.begin_turn(earlier);
                    self.finish_turn(interrupt)?;
                    self.offer_snapshot(usable.is_none() && Some(earlier) == last_call);
                }
            }
        }

        self.begin_turn(turn);
        self.next = Some(goal + 1);
        Ok(())
    }

    /// Saves the state within the present turn, unless that has ended or a fork cannot capture the processes.
    pub(crate) fn bookmark(&mut self) -> Option<Bookmark> {
        let state = self.state.clone()?;
        self.real.thread(self.record.turns[self.turn].handle).stop_here();
        Some(Bookmark { turn: self.turn, state, snapshot: Snapshot::take(&self.real)? })
    }

    pub(crate) fn return_to(&mut self, bookmark: &Bookmark) -> Result<(), Halt> {
        self.stop();
        self.real = bookmark.snapshot.restore().ok_or_else(failed_restoration)?;
        self.turn = bookmark.turn;
        self.state = Some(bookmark.state.clone());
        self.next = Some(self.turn().entry + 1);
        Ok(())
    }

    fn begin_turn(&mut self, turn: usize) {
        let recorded = &self.record.turns[turn];
        self.turn = turn;
        self.state = Some(TurnState::begin(self.real.thread(recorded.handle), recorded));
    }

    /// Runs the rest of the present turn, if it has any. An interrupt of it names no moment of the caller's.
    fn finish_turn(&mut self, interrupt: Interrupt<'_>) -> Result<(), Halt> {
        if self.state.is_none() {
            return Ok(());
        }
        self.advance(interrupt, |turn| turn.resume(&[])).map(drop).map_err(|halt| match halt {
            Halt::Interrupted(_) => Halt::Interrupted(None),
            failed => failed,
        })
    }

    fn offer_snapshot(&mut self, is_before_repetition: bool) {
        let RecordedTurn { trap, entry, .. } = *self.turn();
        if trap == Trap::Call {
            self.snapshots.offer(entry + 1, &self.real, is_before_repetition);
        }
    }

    fn active_turn<'a>(&'a mut self, interrupt: Interrupt<'a>) -> ActiveTurn<'a> {
        let recorded = &self.record.turns[self.turn];
        ActiveTurn {
            live: self.real.thread(recorded.handle),
            recorded,
            state: self.state.as_mut().expect("the turn has not ended"),
            interrupt,
        }
    }

    fn advance(
        &mut self,
        interrupt: Interrupt<'_>,
        movement: impl FnOnce(&mut ActiveTurn<'_>) -> Result<Option<Arrival>, Halt>,
    ) -> Result<Option<Arrival>, Halt> {
        let next = self.next.take();
        let arrival = movement(&mut self.active_turn(interrupt))?;
        self.next = next;
        if arrival.is_none() {
            self.state = None;
        }
        Ok(arrival)
    }

    /// Runs one instruction of the present turn. Returns `None` if that has ended it.
    pub(crate) fn step(
        &mut self,
        triggers: &[Trigger],
        interrupt: Interrupt<'_>,
    ) -> Result<Option<Arrival>, Halt> {
        self.advance(interrupt, |turn| turn.step(triggers))
    }

    /// Runs the present turn up to its next trigger. Returns `None` if it has ended before.
    pub(crate) fn resume(
        &mut self,
        triggers: &[Trigger],
        interrupt: Interrupt<'_>,
    ) -> Result<Option<Arrival>, Halt> {
        let arrival = self.advance(interrupt, |turn| turn.resume(triggers))?;
        if arrival.is_none() {
            self.offer_snapshot(false);
        }
        Ok(arrival)
    }

    /// Returns the instruction that next takes its return address from `slot`. That leaves the processes in an unknown state.
    pub(crate) fn find_return(&mut self, slot: u64, interrupt: Interrupt<'_>) -> Result<u64, Halt> {
        self.next = None;
        self.active_turn(interrupt).find_return(slot)
    }
}
