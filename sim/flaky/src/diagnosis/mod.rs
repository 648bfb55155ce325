//! The experiments that name the cause of a failure.
//!
//! The cause is the part of the failing plan that cannot be returned to that of a passing run. The parts are not quite independent:
//! without the other tests, a test draws other random numbers, and any change moves the clock. So a part is also drawn again a few
//! times, to decide whether the failure needs it. The steps are:
//!
//! 1. [`clock`] confirms a failure whose clock has made steps.
//! 2. [`tracer`] dismisses a failure that only the tracing of source lines causes.
//! 3. [`order`] drops the other tests, as far as the failure allows.
//! 4. [`stalls`] shrinks the stalls, if it needs any. Their least length separates a race from a wait.
//! 5. Otherwise [`streams`] compares the clock, the random numbers and the order of threads.
//! 6. [`margin`] seeks the failure of a wait with shorter delays. If it finds one, the steps start again.

mod clock;
mod conclusion;
mod lab;
mod margin;
mod order;
mod stalls;
mod streams;
mod tracer;

pub(super) use self::{
    conclusion::{Diagnosis, diagnose},
    lab::Case,
};
