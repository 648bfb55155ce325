//! The JVM, whose places are the lines that its debugging agent reports.
//!
//! The supervisor adds the JDK's own agent to the command line of `java`, and answers its connection with a debugger. A report passes
//! through three threads of that agent. They have a precedence, so that no other thread overtakes one that only reports a line.
//!
//! A thread that the supervisor stalled within the agent might hold its locks. So the agent keeps the thread suspended instead, and the
//! supervisor sends the command that resumes it when the stall ends.
//!
//! Only `start`, `agent` and `traced` know the kernel. The debugger and its protocol have no I/O.

mod agent;
mod breakpoints;
mod bytecode;
mod classes;
mod connection;
mod credit;
mod debugger;
mod jdwp;
mod start;
pub(crate) mod thread_dump;
pub(crate) mod traced;
