//! A turn that a playback is in: its thread moves from one instruction to another, until it meets the recorded trap.
//!
//! A thread *arrives* at an instruction once each time that it is about to run it, whether it is stepped or runs freely. The counts that
//! name a moment rely on that. So a repeated instruction, such as `rep movsb`, is a single step.

use std::fmt;

use libc::TRAP_TRACE;
use nix::sys::signal::Signal;

use super::triggers::{Armed, Trigger, Watch};
use crate::{
    abi::PAGE_BYTES,
    code::repetition_length,
    platform::{
        breakpoints::{BreakpointKind, INT3, Patch, apply_all, breakpoint_kind},
        live_thread::LiveThread,
        loop_heads,
        ptrace::{NO_CALL, Registers, Stop, TICK},
        recording::RecordedTurn,
        spin::{STEPPING_FLAGS, next_code, step},
        trap::Trap,
    },
};

/// The ticks between two checks for an interrupt, which are a tenth of a second. Most turns end before, at a moment that has a name.
const TICKS_PER_CHECK: u32 = 25;

/// Returns whether the user wants the playback to stop.
pub(crate) type Interrupt<'a> = &'a dyn Fn() -> bool;

/// The reason for which a playback has not reached its goal. Its processes are then in an unknown state.
#[derive(Debug)]
pub(crate) enum Halt {
    /// With the instruction at which the thread of a turn was running, if it was.
    Interrupted(Option<u64>),
    /// The program has done something other than in its recorded run.
    Diverged,
    Failed(String),
}

impl fmt::Display for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Interrupted(_) => "the playback was interrupted",
            Self::Diverged => {
                "the program differs from its recorded run; a file that it uses may have changed"
            }
            Self::Failed(error) => error,
        })
    }
}

/// The instruction that a thread is about to run, and the watchpoints that its previous one has fired.
pub(crate) struct Arrival {
    pub(crate) instruction: u64,
    pub(crate) watches: Vec<Watch>,
}

impl Arrival {
    pub(crate) fn meets(&self, trigger: Trigger) -> bool {
        match trigger {
            Trigger::Breakpoint(address) | Trigger::Probe(address) => address == self.instruction,
            Trigger::Watchpoint(watch) => self.watches.contains(&watch),
        }
    }

    pub(crate) fn first_of(&self, triggers: &[Trigger]) -> Option<Trigger> {
        triggers.iter().copied().find(|trigger| self.meets(*trigger))
    }
}

/// The outcome of one movement.
enum MovementOutcome {
    Arrived(Arrival),
    Trapped(Trap),
}

/// The state of a turn between its movements.
#[derive(Clone)]
pub(super) struct TurnState {
    /// The patches that remove the breakpoints on the heads of loops.
    removals: Vec<Patch>,
    /// The byte under the supervisor's breakpoint at the first instruction, until that has run.
    original: Option<u8>,
    ticks: u32,
}

impl TurnState {
    /// Brings a thread to the first instruction of its turn.
    pub(super) fn begin(live: &mut LiveThread, recorded: &RecordedTurn) -> Self {
        live.prepare_to_run(Default::default());
        if live.registers.orig_rax != NO_CALL {
            live.make_call();
        }

        let removals = loop_heads::arm(live.thread, &recorded.resumption.loop_heads);
        let original = recorded.resumption.original_at(live.registers.rip, &removals);
        Self { removals, original, ticks: 0 }
    }
}

pub(super) struct ActiveTurn<'a> {
    pub(super) live: &'a mut LiveThread,
    pub(super) recorded: &'a RecordedTurn,
    pub(super) state: &'a mut TurnState,
    pub(super) interrupt: Interrupt<'a>,
}

impl ActiveTurn<'_> {
    /// Runs one instruction. Returns `None` if that has ended the turn.
    pub(super) fn step(&mut self, triggers: &[Trigger]) -> Result<Option<Arrival>, Halt> {
        let movement = self.step_once(self.live.thread.registers(), triggers)?;
        self.conclude(movement)
    }

    /// Runs at least one instruction, and up to the next that meets a trigger. Returns `None` if the turn has ended before.
    pub(super) fn resume(&mut self, triggers: &[Trigger]) -> Result<Option<Arrival>, Halt> {
        let mut armed = triggers.to_vec();
        if let Trap::Spin { instruction } = self.recorded.trap {
            armed.push(Trigger::Breakpoint(instruction));
        }

        loop {
            let registers = self.live.thread.registers();
            let is_on_breakpoint = self.state.original.is_some() || is_armed(&armed, registers.rip);
            let movement = if is_on_breakpoint {
                self.step_once(registers, triggers)?
            } else {
                self.run(&armed)?
            };

            match movement {
                MovementOutcome::Arrived(arrival) if arrival.first_of(triggers).is_none() => {
                    self.check_interrupt(arrival.instruction)?;
                }
                movement => return self.conclude(movement),
            }
        }
    }

    /// Ends the turn at a trap, which must be the recorded one.
    fn conclude(&mut self, movement: MovementOutcome) -> Result<Option<Arrival>, Halt> {
        let trap = match movement {
            MovementOutcome::Arrived(arrival) => return Ok(Some(arrival)),
            MovementOutcome::Trapped(trap) => trap,
        };

        apply_all(self.live.thread, &self.state.removals);
        let RecordedTurn { call, shown_uptime, .. } = *self.recorded;
        if self.recorded.is_endless() {
            return Err(Halt::Failed("the recording ends within this computation".into()));
        }
        let is_recorded = trap == self.recorded.trap
            && self.live.call() == call
            && self.live.shown_uptime() == shown_uptime;
        if is_recorded { Ok(None) } else { Err(Halt::Diverged) }
    }

    fn arm(&self, triggers: &[Trigger]) -> Result<Armed, Halt> {
        let turn_end = match self.recorded.trap {
            Trap::DebugRegister(address) => Some(address),
            _ => None,
        };
        Armed::new(self.live.thread, triggers, turn_end).map_err(Halt::Failed)
    }

    fn check_interrupt(&mut self, instruction: u64) -> Result<(), Halt> {
        self.state.ticks += 1;
        if self.state.ticks.is_multiple_of(TICKS_PER_CHECK) && (self.interrupt)() {
            return Err(Halt::Interrupted(Some(instruction)));
        }
        Ok(())
    }

    /// Runs the instruction at which the thread is, with the watchpoints among some triggers.
    fn step_once(
        &mut self,
        before: Registers,
        triggers: &[Trigger],
    ) -> Result<MovementOutcome, Halt> {
        let thread = self.live.thread;
        if self.recorded.spin.as_ref().is_some_and(|spin| spin.is_reached(thread, before)) {
            return Ok(MovementOutcome::Trapped(Trap::Spin { instruction: self.live.stop_here() }));
        }

        let address = before.rip;
        let original = self.state.original.take();
        let uncovering = original.map(|byte| Patch { address, from: INT3, to: byte });
        apply_all(thread, uncovering.as_slice());

        let watchpoints = watchpoints_of(triggers);
        let movement = match self.repetition_at(address) {
            Some(length) => self.finish_repetition(address + length, &watchpoints, Vec::new()),
            None => self.step_instruction(before, &watchpoints),
        };

        let covering = original.map(|byte| Patch { address, from: byte, to: INT3 });
        apply_all(thread, covering.as_slice());
        movement
    }

    fn step_instruction(
        &mut self,
        before: Registers,
        watchpoints: &[Trigger],
    ) -> Result<MovementOutcome, Halt> {
        let thread = self.live.thread;
        let armed = self.arm(watchpoints)?;
        let movement = loop {
            match step(thread, &before) {
                // The end of a call stops the thread too, before its next instruction.
                Ok(after) if after.rip == before.rip && thread.signal_code() != TRAP_TRACE => {}
                Ok(after) => {
                    break MovementOutcome::Arrived(Arrival {
                        instruction: after.rip,
                        watches: armed.fired(),
                    });
                }
                Err(stop) => {
                    if let Some(trap) = self.live.trap_at(stop, &self.recorded.resumption) {
                        break MovementOutcome::Trapped(trap);
                    }

                    // The supervisor has emulated the instruction, or has discarded a signal.
                    let instruction = thread.registers().rip;
                    if instruction != before.rip {
                        break MovementOutcome::Arrived(Arrival {
                            instruction,
                            watches: Vec::new(),
                        });
                    }
                }
            }
        };
        armed.remove();
        Ok(movement)
    }

    fn repetition_at(&self, address: u64) -> Option<u64> {
        repetition_length(&next_code(self.live.thread, address)?)
    }

    /// Runs a repeated instruction up to the next one. `fired` are the watchpoints that it has fired so far.
    fn finish_repetition(
        &mut self,
        next: u64,
        watchpoints: &[Trigger],
        mut fired: Vec<Watch>,
    ) -> Result<MovementOutcome, Halt> {
        let triggers = [watchpoints, &[Trigger::Breakpoint(next)]].concat();
        loop {
            match self.run_to_stop(&triggers)? {
                MovementOutcome::Arrived(Arrival { instruction, watches }) => {
                    fired.extend(watches);
                    if instruction == next {
                        return Ok(MovementOutcome::Arrived(Arrival {
                            instruction,
                            watches: fired,
                        }));
                    }
                }
                trapped => return Ok(trapped),
            }
        }
    }

    /// Runs freely up to a trigger. The thread must not be at a breakpoint.
    fn run(&mut self, triggers: &[Trigger]) -> Result<MovementOutcome, Halt> {
        let arrival = match self.run_to_stop(triggers)? {
            MovementOutcome::Arrived(arrival) => arrival,
            trapped => return Ok(trapped),
        };

        // A watchpoint can stop a repeated instruction in its middle, soon after its registers have passed the address.
        let Registers { rip, rdi, rsi, .. } = self.live.thread.registers();
        let is_passed = |watch: &Watch| {
            [rdi, rsi].iter().any(|at| (1..PAGE_BYTES).contains(&at.wrapping_sub(watch.address)))
        };
        if arrival.watches.iter().any(is_passed)
            && !is_armed(triggers, rip)
            && let Some(length) = self.repetition_at(rip)
        {
            return self.finish_repetition(
                rip + length,
                &watchpoints_of(triggers),
                arrival.watches,
            );
        }
        Ok(MovementOutcome::Arrived(arrival))
    }

    fn run_to_stop(&mut self, triggers: &[Trigger]) -> Result<MovementOutcome, Halt> {
        let thread = self.live.thread;
        let armed = self.arm(triggers)?;
        let movement = loop {
            let stop = thread.resume(None);
            if stop == Stop::Signal(TICK) {
                self.check_interrupt(thread.registers().rip)?;
            } else if let Some(arrival) = self.arrival_at(stop, triggers, &armed) {
                break MovementOutcome::Arrived(arrival);
            } else if let Some(trap) = self.live.trap_at(stop, &self.recorded.resumption) {
                break MovementOutcome::Trapped(trap);
            }
        };
        armed.remove();
        Ok(movement)
    }

    /// Returns the arrival that a stop is, if a trigger has caused it. A breakpoint of the supervisor there then stops the next step.
    fn arrival_at(&self, stop: Stop, triggers: &[Trigger], armed: &Armed) -> Option<Arrival> {
        if stop != Stop::Signal(Signal::SIGTRAP) {
            return None;
        }

        let thread = self.live.thread;
        let registers = thread.registers();
        let arrival = match breakpoint_kind(thread.signal_code())? {
            BreakpointKind::Software => {
                Arrival { instruction: registers.rip - 1, watches: Vec::new() }
            }
            BreakpointKind::Hardware => {
                Arrival { instruction: registers.rip, watches: armed.fired() }
            }
        };
        if arrival.watches.is_empty() && !is_armed(triggers, arrival.instruction) {
            return None;
        }

        let eflags = registers.eflags & !STEPPING_FLAGS;
        thread.set_registers(Registers { rip: arrival.instruction, eflags, ..registers });
        Some(arrival)
    }

    /// Returns the instruction that next takes its return address from `slot`. It spoils that address, so the turn cannot go on.
    pub(super) fn find_return(&mut self, slot: u64) -> Result<u64, Halt> {
        /// A return to an address that is not canonical faults before it leaves its instruction.
        const POISON: u64 = 1 << 63;

        self.live.write(slot, &POISON.to_le_bytes()).map_err(|_| Halt::Diverged)?;
        self.run_to_stop(&[])?;
        Ok(self.live.registers.rip)
    }
}

fn is_armed(triggers: &[Trigger], address: u64) -> bool {
    triggers.iter().any(|trigger| trigger.instruction() == Some(address))
}

fn watchpoints_of(triggers: &[Trigger]) -> Vec<Trigger> {
    triggers.iter().copied().filter(|trigger| trigger.instruction().is_none()).collect()
}
