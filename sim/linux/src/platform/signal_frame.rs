//! The start of a signal's handler.
//!
//! The real kernel knows none of the program's handlers, and blocks no signal. So the tick that finds spins reaches every
//! thread, and real-time signals need no support from ptrace. But only the kernel can save the vector registers in a
//! frame. It builds one for a *carrier* signal, whose real handler is the stub's trap. The supervisor then makes that
//! frame the one of the program's signal.

use std::{
    hash::{Hash, Hasher},
    mem::offset_of,
};

use libc::{REG_ERR, SA_NODEFER, SA_ONSTACK, SA_SIGINFO, sighandler_t};
use nix::{errno::Errno, sys::signal::Signal};
use syscalls::Sysno;
use zerocopy::{FromZeros as _, IntoBytes as _};

use super::ptrace::{RealThread, Registers, SCRATCH, SCRATCH_END, STUB_TRAP, Stop};
use crate::abi::{SA_RESTORER, SAVED_MASK_OFFSET, SaFlags, SignalAction, SignalInfo, SignalSet};

/// The carriers for a handler on the thread's own stack, and on its alternate stack.
const CARRIER: Signal = Signal::SIGUSR1;
const ALTERNATE_CARRIER: Signal = Signal::SIGUSR2;

/// A signal whose handler is to run.
#[derive(Clone)]
pub(crate) struct Delivery {
    pub(crate) info: SignalInfo,
    pub(crate) action: SignalAction,
    /// The mask that applies again when the handler returns.
    pub(crate) saved_mask: SignalSet,
}

impl Hash for Delivery {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self { info, action, saved_mask } = self;
        [info.as_bytes(), action.as_bytes(), saved_mask.as_bytes()].hash(state);
    }
}

/// The origin of a delivery.
#[derive(Clone, Copy, PartialEq, Hash)]
pub(crate) enum Cause {
    Sent,
    /// The thread has stopped at a fault, whose details only the real kernel has.
    Fault,
}

/// Installs the handlers of the carriers in a new program.
pub(super) fn install_carriers(thread: RealThread, base: &Registers) -> Result<(), Errno> {
    for (carrier, stack_flag) in [(CARRIER, 0), (ALTERNATE_CARRIER, SA_ONSTACK)] {
        let flags = SA_SIGINFO | SA_NODEFER | SA_RESTORER | stack_flag;
        let action = SignalAction {
            handler: STUB_TRAP as sighandler_t,
            flags,
            ..SignalAction::new_zeroed()
        };
        thread.write(SCRATCH, action.as_bytes())?;
        thread.call(base, Sysno::rt_sigaction, &[carrier as u64, SCRATCH, 0, 8])?;
    }
    Ok(())
}

/// Saves a thread's state in a frame, and returns the registers with which the handler starts. Fails if the stack has no
/// space.
pub(super) fn push_frame(
    thread: RealThread,
    interrupted: &Registers,
    delivery: &Delivery,
    cause: Cause,
) -> Result<Registers, Errno> {
    let Delivery { info, action, saved_mask } = delivery;
    let carrier = if action.has_flag(SaFlags::SA_ONSTACK) { ALTERNATE_CARRIER } else { CARRIER };
    match cause {
        Cause::Sent => thread.raise(interrupted, carrier),
        Cause::Fault => thread.replace_signal(carrier),
    }

    thread.set_registers(*interrupted);
    let mut stop = thread.resume(Some(carrier));
    while stop != Stop::Call {
        if stop == Stop::Signal(Signal::SIGSEGV) {
            return Err(Errno::EFAULT);
        }
        stop = thread.resume(None);
    }

    // The frame begins with the handler's return address. Its arguments point to the `siginfo_t` and the context.
    let Registers { rsp, rsi: info_at, rdx: context_at, eflags, .. } = thread.registers();
    thread.write(rsp, action.restorer.as_bytes())?;
    thread.write(context_at + SAVED_MASK_OFFSET, saved_mask.as_bytes())?;
    if cause == Cause::Fault {
        thread.write(info_at, info.number.as_bytes())?;
    } else {
        // The context's last four registers describe the latest real trap, which may be a step at a real time.
        let trap =
            offset_of!(libc::ucontext_t, uc_mcontext.gregs) + REG_ERR as usize * size_of::<u64>();
        thread.write(context_at + trap as u64, [0_u64; 4].as_bytes())?;
        thread.write(info_at, info.as_bytes())?;
    }

    Ok(Registers {
        rip: action.handler as u64,
        rsp,
        rdi: info.number as u64,
        rsi: info_at,
        rdx: context_at,
        rax: 0,
        eflags,
        ..*interrupted
    })
}

/// Returns the details of the fault at which a thread has stopped. The thread cannot go on afterwards.
///
/// Only unsafe code could read the address from ptrace's answer, so the kernel writes a frame to our scratch space.
pub(super) fn take_fault(
    thread: RealThread,
    base: &Registers,
    info: SignalInfo,
) -> Result<SignalInfo, Errno> {
    let delivery =
        Delivery { info, action: SignalAction::new_zeroed(), saved_mask: SignalSet::default() };
    let on_scratch = Registers { rsp: SCRATCH_END, ..*base };
    thread.read_value(push_frame(thread, &on_scratch, &delivery, Cause::Fault)?.rsi)
}
