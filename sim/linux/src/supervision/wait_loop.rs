//! A loop in which a thread waits without a system call, and whose state does not repeat, as a line of a scenario.
//!
//! ```text
//! address=0x555555555200 code=0x4800002e4d0590f3
//! address=0x555555555200 code=0x4800002e4d058b48 call=0x7ffff7e3f4a2 stack=0xe40
//! ```

use std::{fmt, str::FromStr};

use super::fields::Fields;

/// The encoding of PAUSE, as the first bytes of a word.
const PAUSE: u16 = 0x90f3;

/// The instruction at which the rounds of a loop are counted.
#[derive(Clone, Copy, Debug, PartialEq, Hash)]
pub(crate) struct LoopHead {
    pub(crate) address: u64,
    /// The first eight bytes there. Another program has others.
    pub(crate) code: u64,
}

impl LoopHead {
    /// Returns whether it is the instruction by which a program declares that it waits.
    pub(crate) fn is_pause(self) -> bool {
        self.code as u16 == PAUSE
    }
}

/// The place of a system call, which is equal in all threads that run the same code.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct CallSite {
    pub(crate) instruction: u64,
    /// The offset of the stack pointer in its page.
    pub(crate) stack: u64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct WaitLoop {
    pub(crate) head: LoopHead,
    /// The call after which its rounds count, unless they always do. The loop of an interpreter also runs all other code.
    pub(crate) after: Option<CallSite>,
    /// The number of the node's turn from which they count. Until then, a command repeats the attempt whose output has been shown.
    pub(crate) first_turn: u64,
}

impl fmt::Display for WaitLoop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "address={:#x} code={:#x}", self.head.address, self.head.code)?;
        if let Some(CallSite { instruction, stack }) = self.after {
            write!(f, " call={instruction:#x} stack={stack:#x}")?;
        }
        if self.first_turn > 0 {
            write!(f, " turn={}", self.first_turn)?;
        }
        Ok(())
    }
}

impl FromStr for WaitLoop {
    type Err = String;

    fn from_str(line: &str) -> Result<Self, String> {
        Fields::parse(line, "wait loop", |fields| {
            let mut number = |name| fields.number(name, 0, u64::MAX);
            let head = LoopHead {
                address: number("address")?.ok_or("`address` is missing")?,
                code: number("code")?.ok_or("`code` is missing")?,
            };
            let after = match (number("call")?, number("stack")?) {
                (Some(instruction), Some(stack)) => Some(CallSite { instruction, stack }),
                (None, None) => None,
                _ => return Err("it needs both `call` and `stack`, or neither".into()),
            };
            Ok(Self { head, after, first_turn: number("turn")?.unwrap_or(0) })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_loop_reads_back_as_it_is_written() {
        for line in ["address=0x10 code=0x90f3", "address=0x10 code=0x1 call=0x20 stack=0x8 turn=7"]
        {
            assert_eq!(line.parse::<WaitLoop>().unwrap().to_string(), line);
        }
    }

    #[test]
    fn invalid_wait_loop_names_its_cause() {
        for (line, cause) in
            [("code=1", "`address` is missing"), ("address=1 code=1 call=1", "both")]
        {
            let error = line.parse::<WaitLoop>().unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
