//! The limits of one run of a script. They are recognized by type, so that no error text of a script can pass for one.

use std::time::{Duration, Instant};

pub const TIME_LIMIT: Duration = Duration::from_secs(1);
pub const MEMORY_LIMIT_MIB: usize = 16;
/// The approximate number of bytes that are processed between two checks of the time limit.
const STEPS_PER_CHECK: usize = 4_096;

pub fn check_deadline(deadline: Instant) -> mlua::Result<()> {
    if Instant::now() < deadline { Ok(()) } else { Err(mlua::Error::runtime("time limit")) }
}

pub fn out_of_memory() -> mlua::Error {
    mlua::Error::MemoryError(String::new())
}

/// Checks the size of a buffer that a script fills outside the interpreter.
pub fn check_size(bytes: usize) -> mlua::Result<()> {
    if bytes > MEMORY_LIMIT_MIB << 20 { Err(out_of_memory()) } else { Ok(()) }
}

/// Applies the time limit to work that runs no Lua instruction.
pub struct StepMeter {
    deadline: Instant,
    unchecked_steps: usize,
}

impl StepMeter {
    pub fn new(deadline: Instant) -> Self {
        Self { deadline, unchecked_steps: 0 }
    }

    #[inline]
    pub fn charge(&mut self, steps: usize) -> mlua::Result<()> {
        self.unchecked_steps += steps;
        if self.unchecked_steps < STEPS_PER_CHECK {
            return Ok(());
        }
        self.unchecked_steps = 0;
        check_deadline(self.deadline)
    }
}
