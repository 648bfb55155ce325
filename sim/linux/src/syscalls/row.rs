//! A row of the table: all that the supervisor knows about one system call.

use libc::EAGAIN;
use nix::errno::Errno;
use syscalls::Sysno;

use crate::{
    kernel::{
        routines::call::{OK, Outcome, Reply},
        state::Kernel,
    },
    platform::Exemption,
    trace::{Parameter, Signature, format::Format},
};

/// A function of the kernel and of up to six typed arguments, which `Arguments` lists.
pub(crate) trait Handler<Arguments>: Send + Sync + 'static {
    const FORMATS: &'static [Format];

    fn call(&self, kernel: &mut Kernel, registers: [u64; 6]) -> Outcome;
}

macro_rules! handler {
    ($($register:ident: $argument:ident),*) => {
        impl<H, $($argument: Parameter),*> Handler<($($argument,)*)> for H
        where
            H: Fn(&mut Kernel, $($argument),*) -> Outcome + Send + Sync + 'static,
        {
            const FORMATS: &'static [Format] = &[$($argument::FORMAT),*];

            fn call(&self, kernel: &mut Kernel, [$($register,)* ..]: [u64; 6]) -> Outcome {
                self(kernel, $($argument::from_register($register)),*)
            }
        }
    };
}
handler!();
handler!(a: A);
handler!(a: A, b: B);
handler!(a: A, b: B, c: C);
handler!(a: A, b: B, c: C, d: D);
handler!(a: A, b: B, c: C, d: D, e: E);
handler!(a: A, b: B, c: C, d: D, e: E, f: F);

type BoxedHandler = Box<dyn Fn(&mut Kernel, [u64; 6]) -> Outcome + Send + Sync>;

pub(crate) enum Support {
    Emulated(BoxedHandler),
    Partial(BoxedHandler),
    Ignored,
    PassedThrough,
    Refused(Errno),
}

/// The results with which a call has only polled. A long series of such calls is a busy wait.
#[derive(Clone, Copy)]
pub(crate) enum Polls {
    IfWouldBlock,
    IfZero,
    Always,
}

pub(crate) struct Row {
    pub(crate) call: Sysno,
    pub(crate) support: Support,
    #[cfg_attr(not(test), expect(dead_code, reason = "a test generates the reference page"))]
    pub(crate) note: &'static str,
    pub(crate) exemption: Option<Exemption>,
    pub(crate) is_restartable: bool,
    pub(crate) signature: Signature,
    polls: Polls,
}

fn boxed<A>(handler: impl Handler<A>) -> BoxedHandler {
    Box::new(move |kernel, registers| handler.call(kernel, registers))
}

/// A call that has its effect on the simulated machine.
pub(crate) fn emulated<A, H: Handler<A>>(call: Sysno, handler: H) -> Row {
    Row::new(call, Support::Emulated(boxed(handler)), "").shows(0, H::FORMATS)
}

/// A call that is emulated, but differs from Linux as the note says.
pub(crate) fn partial<A, H: Handler<A>>(call: Sysno, handler: H, note: &'static str) -> Row {
    Row::new(call, Support::Partial(boxed(handler)), note).shows(0, H::FORMATS)
}

/// A call that succeeds and does nothing.
pub(crate) fn ignored(call: Sysno, reason: &'static str) -> Row {
    Row::new(call, Support::Ignored, reason)
}

/// A call that the real kernel makes, without a stop.
pub(crate) fn passed_through(call: Sysno, reason: &'static str) -> Row {
    Row::new(call, Support::PassedThrough, reason).exempt(Exemption::Always)
}

/// A call that fails as on a Linux without that feature, and is not reported.
pub(crate) fn refused(call: Sysno, error: Errno, reason: &'static str) -> Row {
    Row::new(call, Support::Refused(error), reason)
}

impl Row {
    fn new(call: Sysno, support: Support, note: &'static str) -> Self {
        Self {
            call,
            support,
            note,
            exemption: None,
            is_restartable: true,
            signature: Signature::EMPTY,
            polls: Polls::IfWouldBlock,
        }
    }

    /// Lets some of its uses pass the filter.
    pub(crate) fn exempt(self, exemption: Exemption) -> Self {
        Self { exemption: Some(exemption), ..self }
    }

    /// Makes a signal's handler end it with `EINTR` even under `SA_RESTART`, as it does every call with a timeout.
    pub(crate) fn never_restarted(self) -> Self {
        Self { is_restartable: false, ..self }
    }

    /// Sets how the trace shows the arguments from the index `first` on, where no type of a handler's parameter says that.
    pub(crate) fn shows(mut self, first: usize, formats: &[Format]) -> Self {
        self.signature.arguments[first..][..formats.len()].copy_from_slice(formats);
        self
    }

    /// Sets how the trace shows its result.
    pub(crate) fn returns(mut self, format: Format) -> Self {
        self.signature.result = format;
        self
    }

    pub(crate) fn polls(self, polls: Polls) -> Self {
        Self { polls, ..self }
    }

    pub(crate) fn is_poll(&self, result: i64) -> bool {
        match self.polls {
            Polls::IfWouldBlock => result == -i64::from(EAGAIN),
            Polls::IfZero => result == 0,
            Polls::Always => true,
        }
    }

    pub(crate) fn handle(&self, kernel: &mut Kernel, registers: [u64; 6]) -> Outcome {
        match &self.support {
            Support::Emulated(handler) | Support::Partial(handler) => handler(kernel, registers),
            Support::Ignored => OK,
            Support::PassedThrough => Ok(Reply::Pass),
            Support::Refused(error) => Err(*error),
        }
    }
}
