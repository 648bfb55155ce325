//! The stand-in for the supervisor on a platform that has none.

use std::{cell::RefCell, io, path::Path, rc::Rc, time::Duration};

use harness::{
    Violation,
    guest::{CONFIGURATION, Machine, Network, Volume},
};

use crate::supervision::{
    Capture, CoreFile, Launch, ProcessArguments, Step,
    debugging::DebugRequest,
    stall::{AwaitedSites, Delay, Stalling},
    watch::{Span, Usage},
};

const REASON: &str = "programs run only in a test that is built for x86_64-unknown-linux-gnu, because the supervisor uses its ptrace and seccomp";

/// Why this platform cannot run programs, if it cannot.
pub(crate) const UNSUPPORTED: Option<&str> = Some(REASON);

#[derive(Clone)]
pub enum Recording {}

pub fn check_debugger(_: Option<u16>) -> Result<(), String> {
    Err(REASON.into())
}

pub fn debug(_: Vec<(String, Vec<Recording>)>, _: &DebugRequest) -> Result<(), String> {
    Err(REASON.into())
}

pub enum Supervisor {}

impl Supervisor {
    pub(crate) fn start(_: &Launch, _: Volume, _: Network) -> Result<Self, Violation> {
        Err(Violation::new(CONFIGURATION, REASON))
    }

    pub(crate) fn recording(&self) -> Option<Recording> {
        match *self {}
    }

    pub(crate) fn run(&mut self, _: Duration, _: Duration, _: bool) -> Step {
        match *self {}
    }

    pub(crate) fn spawn(
        &mut self,
        _: &ProcessArguments,
        _: Vec<u8>,
    ) -> Result<Rc<RefCell<Capture>>, String> {
        match *self {}
    }

    pub(crate) fn kill_command(&mut self, _: u32) {}

    pub(crate) fn await_sites(&mut self, _: AwaitedSites) {}

    pub(crate) fn stall_threads(&mut self, _: &Stalling, _: bool) {}

    pub(crate) fn delay_threads(&mut self, _: Option<Delay>) {}

    pub(crate) fn begin_watch(&mut self, _: &[(&str, Vec<u8>)]) -> io::Result<()> {
        match *self {}
    }

    pub(crate) fn branch(&mut self, _: u64) -> bool {
        match *self {}
    }

    pub(crate) fn begin_test(&mut self, _: u64) {}

    pub(crate) fn end_tests(&mut self) {}

    pub(crate) fn pause_lines(&mut self, _: bool) {}

    pub(crate) fn usage(&self) -> Usage {
        match *self {}
    }

    pub(crate) fn take_wall_reads(&mut self) -> Vec<Duration> {
        match *self {}
    }

    pub(crate) fn take_spans(&mut self) -> Vec<Span> {
        match *self {}
    }

    pub(crate) fn read_report(&self, _: &str) -> io::Result<Vec<Vec<u8>>> {
        match *self {}
    }

    pub(crate) fn describe_threads(&mut self) -> Vec<String> {
        match *self {}
    }

    pub(crate) fn begin_phase(&mut self, _: &Machine<'_>) {}

    pub(crate) fn terminate(&mut self) {}

    pub(crate) fn flush_mappings(&mut self) {}

    pub(crate) fn write_cores(&mut self, _: &Path) -> Vec<Result<CoreFile, String>> {
        match *self {}
    }

    pub(crate) fn listening_ports(&self) -> Vec<u16> {
        match *self {}
    }

    pub(crate) fn write_input(&mut self, _: &[u8]) -> usize {
        match *self {}
    }

    pub(crate) fn read_output(&mut self) -> Vec<u8> {
        match *self {}
    }
}
