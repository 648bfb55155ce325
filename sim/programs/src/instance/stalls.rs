//! The stalls that a run wants of a program's threads, and the report of those that have occurred.

use harness::{
    Violation,
    guest::{CONFIGURATION, Machine},
};
use sim_linux::{
    launch::target::Supervisor,
    supervision::{
        Step,
        stall::{AwaitedSites, Stall, Stalling},
    },
};

/// Sets the stalls of the next step.
pub(super) fn prepare(supervisor: &mut Supervisor, machine: &Machine<'_>) -> Result<(), Violation> {
    supervisor.await_sites(AwaitedSites {
        watches_calls: machine.watches_calls(),
        calls: machine.awaited_calls(),
        // One choice at a time has the breakpoints. The latest belongs to the present requests.
        instruction: machine.awaited_instructions().pop(),
    });
    supervisor.stall_threads(&stalling_of(machine)?, machine.traces_calls());
    Ok(())
}

fn stalling_of(machine: &Machine<'_>) -> Result<Stalling, Violation> {
    if machine.listed_stalls().is_empty() {
        return Ok(if machine.stalls_threads() { Stalling::Drawn } else { Stalling::Off });
    }

    let stalls: Result<_, String> =
        machine.listed_stalls().iter().map(|line| line.parse()).collect();
    stalls.map(Stalling::Listed).map_err(|error| Violation::new(CONFIGURATION, error))
}

/// Returns whether a stall that has begun is one that a plan lists. A run records single passes.
fn is_pass_of(listed: &Stall, begun: &Stall) -> bool {
    listed.pass.includes(begun.pass.last())
        && *begun == Stall { pass: begun.pass, ..listed.clone() }
}

/// Passes on the stalls and the sites of a step.
pub(super) fn report(step: &Step, machine: &mut Machine<'_>) {
    if machine.listed_stalls().is_empty() {
        for stall in &step.stalls {
            machine.record_drawn_stall(stall);
        }
    } else if !step.stalls.is_empty() {
        for line in machine.listed_stalls().to_vec() {
            let has_begun =
                |listed: Stall| step.stalls.iter().any(|stall| is_pass_of(&listed, stall));
            if line.parse().is_ok_and(has_begun) {
                machine.record_listed_stall(&line);
            }
        }
    }
    for note in &step.order_notes {
        machine.note_stall(&note.text);
    }

    for site in &step.call_sites {
        machine.pass_call(*site);
    }
    if let Some(seed) = step.instruction_site {
        machine.pass_instruction(seed);
    }
}
