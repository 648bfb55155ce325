//! The turn of the current thread: an attempt at its call, or its own code up to a trap that ends the turn.

use std::cell::RefCell;

use libc::{SIGTRAP, c_int};
use zerocopy::{FromBytes as _, IntoBytes as _};

use super::{instruments::Instruments, preemption};
use crate::{
    kernel::state::Kernel,
    platform::{Cause, Destination, Resumption, Trap, Turn},
    races::places::instructions::Passage,
    runtimes::jvm::traced::TracedJvms,
    syscalls::dispatch::{Attempt, TABLE},
};

/// The gap of a run in which the patches are incomplete. It names no file, so that it is listed once.
const LEAK: &str = "this processor cannot trap CPUID, and a program has code that could not be patched instead, so it may find and use RDRAND";

/// What follows a trap.
enum Sequel {
    GoesOn,
    EndsTurn,
    /// The thread gets a signal, and goes on if it has a handler.
    Fault {
        signal: c_int,
        instruction: u64,
    },
}

impl Sequel {
    fn ends_turn_if(has_ended: bool) -> Self {
        if has_ended { Self::EndsTurn } else { Self::GoesOn }
    }
}

pub(super) fn take_turn(kernel: &mut Kernel, instruments: &RefCell<Instruments>) {
    let thread = kernel.threads.thread_id();
    let start = kernel.clock.now();
    if kernel.threads.thread().is_calling() {
        match TABLE.attempt(kernel) {
            Attempt::Returned(call, result) => {
                instruments.borrow_mut().races.note_call_site(kernel, &call, result)
            }
            Attempt::Passed => run_own_code(kernel, instruments),
            Attempt::Unfinished => {}
        }
    } else {
        resume(kernel, instruments);
    }

    let end = kernel.clock.now();
    kernel.recorder.stamp(end);
    let Instruments { stacks, races, .. } = &mut *instruments.borrow_mut();
    if let Some(watch) = &mut races.watch
        && end > start
    {
        watch.note_span(kernel, stacks, thread, start..end, false);
    }
}

/// Runs the current thread's own code, or the handler of a signal, unless it stalls first.
fn resume(kernel: &mut Kernel, instruments: &RefCell<Instruments>) {
    while let Some(delivery) = kernel.threads.accept_signal(&mut kernel.recorder) {
        kernel.deliver(&delivery, Cause::Sent);
        if kernel.threads.has_current_ended() {
            return;
        }
    }
    if kernel.threads.thread().is_stopped() {
        return;
    }

    let stalls = {
        let Instruments { stacks, races, .. } = &mut *instruments.borrow_mut();
        races.stall_after_call(kernel, stacks)
    };
    if !stalls {
        run_own_code(kernel, instruments);
    }
}

/// Lets the real thread run until its turn ends: at a call, a read of the counter or of a random number, a stall, a preemption or a fatal fault.
fn run_own_code(kernel: &mut Kernel, instruments: &RefCell<Instruments>) {
    prepare(kernel, &mut instruments.borrow_mut());
    loop {
        let sequel = run_to_trap(kernel, &mut instruments.borrow_mut());
        match sequel {
            Sequel::GoesOn => {}
            Sequel::EndsTurn => return,
            Sequel::Fault { signal, instruction } => {
                record_fault(kernel, &mut instruments.borrow_mut(), signal, instruction);
                let delivery = kernel.threads.accept_fault(signal);
                kernel.deliver(&delivery, Cause::Fault);
                if kernel.threads.has_current_ended() {
                    return;
                }
            }
        }
    }
}

fn prepare(kernel: &mut Kernel, Instruments { stacks, races, jvms, .. }: &mut Instruments) {
    races.begin_turn(kernel, stacks);
    jvms.begin_turn(kernel, races);
    races.arm(kernel);

    let (thread, process) = kernel.threads.thread_and_process();
    process.memory.publish_time(&thread.tracee, &kernel.clock);
    thread.traced_call = None;
    kernel.page_cache.schedule_write_back(&mut kernel.clock);

    kernel.threads.known_loops.count_turn();
    kernel.record_context();
}

fn run_to_trap(kernel: &mut Kernel, instruments: &mut Instruments) -> Sequel {
    let resumption = resumption(kernel, instruments);
    let heads = resumption.loop_heads.clone();
    let Turn { trap, watched_steps, shown_uptime, has_leak, spin_state } =
        kernel.threads.thread().tracee.run(resumption);

    let Instruments { stacks, races, .. } = instruments;
    if let Some(explanation) = &mut races.explanation {
        explanation.count_watched_steps(watched_steps);
    }
    let has_read_clock = kernel.threads.follow_vdso(&mut kernel.clock, shown_uptime);
    if let Some(watch) = &mut races.watch
        && has_read_clock
    {
        watch.note_vdso_reads(&kernel.threads.thread().tracee);
    }
    if has_leak {
        kernel.recorder.report(LEAK);
    }

    match trap {
        Trap::Call => stop_at_call(kernel, instruments),
        Trap::Counter => {
            kernel.threads.count_counter_read(&mut kernel.clock, &mut kernel.recorder);
            Sequel::EndsTurn
        }
        Trap::Random(destination) => {
            draw_random(kernel, destination);
            Sequel::EndsTurn
        }
        Trap::Slice { instruction } => {
            Sequel::ends_turn_if(preemption::end_slice(kernel, instruction))
        }
        Trap::Spin { instruction } => {
            preemption::preempt_spin(kernel, stacks, instruction, spin_state);
            Sequel::EndsTurn
        }
        Trap::Computation { instruction, finding } => {
            Sequel::ends_turn_if(preemption::stop_computation(kernel, stacks, instruction, finding))
        }
        Trap::Breakpoint { address, r14 } => {
            let is_head = heads.iter().any(|head| head.address == address);
            pass_int3(kernel, instruments, address, r14, is_head)
        }
        Trap::DebugRegister(address) => {
            Sequel::ends_turn_if(races.pass_generated(kernel, stacks, address))
        }
        Trap::Watchpoint(hit) => {
            let explanation =
                races.explanation.as_mut().expect("only an explanation sets watchpoints");
            explanation.note_hit(kernel, stacks, hit);
            Sequel::GoesOn
        }
        Trap::Fault { signal, instruction } => Sequel::Fault { signal, instruction },
    }
}

fn resumption(
    kernel: &mut Kernel,
    Instruments { stacks, races, .. }: &mut Instruments,
) -> Resumption {
    let seconds = preemption::seconds_between_stops(kernel);
    let inquiry = preemption::next_inquiry(kernel);
    let watchlist =
        races.explanation.as_ref().map(|explanation| explanation.watchlist(kernel, stacks));

    // The handler of a signal may have come between.
    let thread = kernel.threads.thread();
    let next = thread.tracee.call().instruction;
    let passed = thread.at_breakpoint.take().filter(|address| *address == next);
    let original =
        passed.and_then(|address| races.tasks.breakpoints(thread.process()).original(address));

    Resumption {
        // The time-stamp counter ticks once in each simulated nanosecond.
        counter: kernel.clock.now(),
        cores: kernel.threads.cores() as u32,
        is_at_breakpoint: passed.is_some(),
        original,
        debug_registers: races.tasks.places(kernel.threads.thread_id()).debug_registers,
        watchlist: watchlist.unwrap_or_default(),
        loop_heads: kernel.threads.loop_heads(),
        seconds,
        inquiry,
    }
}

fn stop_at_call(
    kernel: &mut Kernel,
    Instruments { stacks, races, python, .. }: &mut Instruments,
) -> Sequel {
    match python.intercept(kernel, stacks, races) {
        Passage::GoesOn => Sequel::GoesOn,
        Passage::Stalls => Sequel::EndsTurn,
        Passage::IsOther => {
            TracedJvms::begin_call(kernel);
            races.begin_call(kernel, stacks);
            kernel.threads.begin_call(&mut kernel.clock, &mut kernel.recorder);
            Sequel::EndsTurn
        }
    }
}

fn draw_random(kernel: &mut Kernel, destination: Destination) {
    let number =
        u64::read_from_bytes(&kernel.entropy.bytes(size_of::<u64>())).expect("the sizes are equal");
    kernel.threads.thread().tracee.store_random(destination, number);
    kernel.threads.count_instruction(&mut kernel.clock, &mut kernel.recorder);
}

/// Handles an `int3`, which may count the rounds of a loop and be that of a stall at once.
fn pass_int3(
    kernel: &mut Kernel,
    Instruments { stacks, races, .. }: &mut Instruments,
    address: u64,
    r14: u64,
    is_head: bool,
) -> Sequel {
    if is_head && preemption::preempt_round(kernel, address) {
        return Sequel::EndsTurn;
    }

    match races.pass_breakpoint(kernel, stacks, address, r14) {
        Passage::GoesOn => Sequel::GoesOn,
        Passage::Stalls => Sequel::EndsTurn,
        Passage::IsOther if is_head => {
            kernel.threads.thread().return_to_breakpoint(address);
            Sequel::GoesOn
        }
        Passage::IsOther => Sequel::Fault { signal: SIGTRAP, instruction: address + 1 },
    }
}

fn record_fault(
    kernel: &mut Kernel,
    Instruments { stacks, races, .. }: &mut Instruments,
    signal: c_int,
    instruction: u64,
) {
    kernel.recorder.hash([signal as u64, instruction].as_bytes());
    kernel.recorder.trace_signal(kernel.threads.thread_id(), signal);
    if let Some(explanation) = &mut races.explanation {
        explanation.note_fault(kernel, stacks, signal);
    }
}
