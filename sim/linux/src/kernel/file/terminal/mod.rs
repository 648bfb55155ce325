//! Pseudo-terminals, by pty(7) and termios(3).
//!
//! A [pair](pair::Terminal) has two [ends](end::TerminalEnd). What the master writes passes the line
//! [discipline](discipline::Discipline), and the slave reads it. What the slave writes, and the echo, pass the [output]
//! processing, and the master reads them. Linux does that work in a kernel thread; here it is done within the writer's call.
//!
//! A file cannot reach a process. So a terminal queues its signals as [events](pair::TerminalEvent), and the kernel sends them
//! before the call ends.

pub(crate) mod discipline;
pub(crate) mod end;
pub(crate) mod output;
pub(crate) mod pair;
