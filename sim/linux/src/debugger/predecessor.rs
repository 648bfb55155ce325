//! The search for the moment one instruction before another, in the same turn.
//!
//! Steps from any earlier moment of the turn find it, but a step takes as long as 50,000 instructions do at full speed. So the search first
//! looks for an *anchor* close before the goal: the last pass of an instruction that may precede it. A wrong guess only costs time.

use std::collections::BTreeMap;

use super::{
    cursor::Cursor,
    moment::{Leg, Moment},
};
use crate::{
    abi::PAGE_BYTES,
    code::{MAX_LEAD_BYTES, Neighborhood},
    platform::{
        Trap,
        playback::{Halt, Trigger},
    },
};

/// The steps that are tried from each anchor. They take about as long as the search for another.
const MAX_TRIAL_STEPS: usize = 200;
/// Up to this many steps name a moment as quickly as a breakpoint does.
const MAX_NAMING_STEPS: usize = 4;
/// The debug registers that are always free for guesses, beside a watchpoint and a stall in generated code.
const GUESSES_PER_PASS: usize = 2;
/// The label of a function's common exit can have hundreds of jumps, and each pass repeats the turn.
const MAX_JUMPS: usize = 16;
/// The pages on each side of an instruction in which jumps to it are sought.
const NEIGHBORING_PAGES: u64 = 2;
/// The number of instructions before the goal of a guess that covers several steps backward, about a line of source.
const LEAD_INSTRUCTIONS: usize = 16;
/// The passes after which such a guess is dropped, because it is in a loop that the user may not go back into.
const MAX_LEAD_PASSES: u64 = 32;
/// The words of the stack in which the return address of the present function is sought.
const STACK_WORDS: u64 = 32;
const SYSCALL_BYTES: u64 = 2;

/// A moment, as the instructions at which a thread arrives after an earlier one. It also names all moments between.
pub(super) struct Trail {
    anchor: Moment,
    instructions: Vec<u64>,
}

impl Trail {
    fn moment(&self) -> Moment {
        let steps = self.instructions.len();
        if steps <= MAX_NAMING_STEPS {
            return self.anchor.then(Leg::Steps(steps as u64));
        }

        // The last address may take no breakpoint, as after a call through a null pointer.
        let earlier = &self.instructions[..steps - 1];
        let address = earlier[steps - 2];
        let passes = earlier.iter().filter(|own| **own == address).count();
        self.anchor.then(Leg::Hits(Trigger::Breakpoint(address), passes as u64)).then(Leg::Steps(1))
    }
}

/// The instructions that may precede the present moment.
#[derive(Default)]
struct Guesses {
    /// Those that may have run a little earlier. An anchor there also serves the next steps backward.
    leads: Vec<Trigger>,
    triggers: Vec<Trigger>,
    /// If a call may just have returned: the slot of its return address, and that address.
    return_slot: Option<(u64, u64)>,
}

/// Returns the start and the bytes of the readable pages around an address.
fn code_around(cursor: &Cursor, address: u64) -> (u64, Vec<u8>) {
    let page = address - address % PAGE_BYTES;
    let end = page.saturating_add((NEIGHBORING_PAGES + 1) * PAGE_BYTES);
    let starts =
        (0..=NEIGHBORING_PAGES).rev().filter_map(|pages| page.checked_sub(pages * PAGE_BYTES));
    let mut parts =
        starts.map(|start| (start, cursor.player().read(start, (end - start) as usize)));
    parts.find(|(start, code)| start + code.len() as u64 > address).unwrap_or_default()
}

/// Returns the address of the call that ends at an address, if one does.
fn call_before(cursor: &Cursor, address: u64) -> Option<u64> {
    let start = address.checked_sub(MAX_LEAD_BYTES)?;
    let code = cursor.player().read(start, MAX_LEAD_BYTES as usize);
    let (previous, is_call) = Neighborhood { start, code: &code }.previous(address)?;
    is_call.then_some(previous)
}

fn guess(cursor: &Cursor) -> Guesses {
    let turn = cursor.turn();
    let player = cursor.player();
    let registers = player.general_registers(turn.thread).expect("a turn has its thread");
    let mut guesses = Guesses::default();

    if cursor.moment.is_end() {
        let trapped = match turn.trap {
            Trap::Call => Some(registers.rip - SYSCALL_BYTES),
            Trap::Fault { instruction, .. } => Some(instruction),
            _ => turn.pending_instruction(),
        };
        guesses.triggers.extend(trapped.map(Trigger::Breakpoint));
    }

    let (start, code) = code_around(cursor, registers.rip);
    let neighborhood = Neighborhood { start, code: &code };
    if let Some((previous, is_call)) = neighborhood.previous(registers.rip) {
        guesses.triggers.push(Trigger::Probe(previous));
        guesses.return_slot = is_call.then_some((registers.rsp.wrapping_sub(8), registers.rip));
    }

    let earlier = |address: &u64| Some(neighborhood.previous(*address)?.0);
    let lead =
        std::iter::successors(earlier(&registers.rip), earlier).take(LEAD_INSTRUCTIONS).last();
    let mut slots = (0..STACK_WORDS).map(|word| registers.rsp.wrapping_add(8 * word));
    let call = slots.find_map(|slot| call_before(cursor, player.read_word(slot)?));
    guesses.leads.extend(lead.into_iter().chain(call).map(Trigger::Probe));
    guesses.triggers.extend(call.map(Trigger::Probe));

    let jumps = neighborhood.jumps_to(registers.rip).into_iter().take(MAX_JUMPS);
    guesses.triggers.extend(jumps.map(Trigger::Probe));
    guesses
}

/// The search for the predecessor of a goal: the first hit of a trigger after the anchor, or else the end of the turn.
struct Search<'a> {
    cursor: &'a mut Cursor,
    anchor: Moment,
    goal: Option<Trigger>,
}

impl Search<'_> {
    /// Steps from the anchor. Returns the trail to the predecessor, if that is near enough.
    fn trace(&mut self, max_steps: usize) -> Result<Option<Trail>, Halt> {
        self.cursor.seek(&self.anchor)?;
        let mut instructions = Vec::new();
        while instructions.len() < max_steps {
            self.cursor.check_interrupt()?;
            match (self.cursor.step(self.goal.as_slice())?, self.goal) {
                (None, Some(_)) => return Err(Halt::Diverged),
                (Some(arrival), goal) if !goal.is_some_and(|goal| arrival.meets(goal)) => {
                    instructions.push(arrival.instruction);
                }
                _ => return Ok(Some(Trail { anchor: self.anchor.clone(), instructions })),
            }
        }
        Ok(None)
    }

    /// Moves the anchor to the last pass of some instructions before the goal. Returns the trail from there, if that is short.
    fn try_guesses(&mut self, guesses: &[Trigger], max_passes: u64) -> Result<Option<Trail>, Halt> {
        self.cursor.seek(&self.anchor)?;
        let mut triggers = Vec::from_iter(self.goal.into_iter().chain(guesses.iter().copied()));

        // A guess that has run is the start of an instruction, so it can take an `int3`, unless the program rewrites that code.
        let kind = if let Some(Trigger::Probe(_)) = self.goal {
            Trigger::Probe
        } else {
            Trigger::Breakpoint
        };
        let mut passes = BTreeMap::new();
        let mut last = None;
        while let Some(arrival) = self.cursor.resume(&triggers)?
            && !self.goal.is_some_and(|goal| arrival.meets(goal))
        {
            self.cursor.check_interrupt()?;

            let count = passes.entry(arrival.instruction).or_insert(0);
            *count += 1;
            last = Some(Leg::Hits(kind(arrival.instruction), *count));
            if *count == max_passes {
                triggers.retain(|trigger| !arrival.meets(*trigger));
            }
        }

        let Some(last) = last else { return Ok(None) };
        self.anchor.extend(last);
        self.trace(MAX_TRIAL_STEPS)
    }

    /// Tries the instruction that returns from a long call. The anchor is that call, or is within it.
    fn try_return(&mut self, slot: u64, address: u64) -> Result<Option<Trail>, Halt> {
        self.cursor.seek(&self.anchor)?;
        if self.cursor.step(&[])?.is_none() || self.cursor.player().read_word(slot) != Some(address)
        {
            return Ok(None);
        }

        let instruction = self.cursor.find_return(slot)?;
        self.try_guesses(&[Trigger::Probe(instruction)], u64::MAX)
    }

    fn run(&mut self, guesses: &Guesses) -> Result<Trail, Halt> {
        if let Some(trail) = self.trace(MAX_TRIAL_STEPS)? {
            return Ok(trail);
        }
        if let Some(trail) = self.try_guesses(&guesses.leads, MAX_LEAD_PASSES)? {
            return Ok(trail);
        }

        for (index, batch) in guesses.triggers.chunks(GUESSES_PER_PASS).enumerate() {
            if let Some(trail) = self.try_guesses(batch, u64::MAX)? {
                return Ok(trail);
            }
            // The first batch has the call.
            if let Some((slot, address)) = guesses.return_slot.filter(|_| index == 0)
                && let Some(trail) = self.try_return(slot, address)?
            {
                return Ok(trail);
            }
        }
        Ok(self.trace(usize::MAX)?.expect("a trace without a limit ends at its goal"))
    }
}

fn find_trail(cursor: &mut Cursor) -> Result<Trail, Halt> {
    let mut anchor = cursor.moment.clone();
    let goal = match anchor.path.pop().expect("the start of a turn has no predecessor in it") {
        Leg::Steps(count) => {
            anchor.extend(Leg::Steps(count - 1));
            return Ok(Trail { anchor, instructions: Vec::new() });
        }
        Leg::Hits(trigger, count) => {
            anchor.extend(Leg::Hits(trigger, count - 1));
            Some(trigger)
        }
        Leg::End => None,
    };

    let guesses = guess(cursor);
    Search { cursor, anchor, goal }.run(&guesses)
}

/// Goes back by one instruction within the present turn. `trail` is kept between calls, because several usually follow each other.
pub(super) fn step_back(cursor: &mut Cursor, trail: &mut Option<Trail>) -> Result<(), Halt> {
    let is_usable =
        |trail: &Trail| !trail.instructions.is_empty() && trail.moment() == cursor.moment;
    let found = if let Some(mut known) = trail.take().filter(is_usable) {
        known.instructions.pop();
        known
    } else {
        find_trail(cursor)?
    };
    cursor.seek(&trail.insert(found).moment())
}
