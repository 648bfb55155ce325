//! The answers to gdb's requests, as the traits of `gdbstub` define them.

use std::{convert::Infallible, num::NonZero, path::PathBuf};

use gdbstub::{
    common::{Pid, Signal, Tid},
    target::{
        Target, TargetError, TargetResult,
        ext::{
            auxv::{Auxv, AuxvOps},
            base::{
                BaseOps,
                multithread::{
                    MultiThreadBase, MultiThreadResume, MultiThreadResumeOps,
                    MultiThreadSchedulerLocking, MultiThreadSchedulerLockingOps,
                    MultiThreadSingleStep, MultiThreadSingleStepOps,
                },
                reverse_exec::{ReverseCont, ReverseContOps, ReverseStep, ReverseStepOps},
            },
            breakpoints::{
                Breakpoints, BreakpointsOps, HwBreakpoint, HwBreakpointOps, HwWatchpoint,
                HwWatchpointOps, SwBreakpoint, SwBreakpointOps, WatchKind,
            },
            exec_file::{ExecFile, ExecFileOps},
            libraries::{LibrariesSvr4, LibrariesSvr4Ops},
            monitor_cmd::{ConsoleOutput, MonitorCmd, MonitorCmdOps},
            thread_extra_info::{ThreadExtraInfo, ThreadExtraInfoOps},
        },
    },
};
use harness::low_level::{
    sort,
    text::{one_line, print_stderr},
};
use libc::AT_SYSINFO_EHDR;
use tempfile::TempDir;
use zerocopy::IntoBytes as _;

use super::{
    history::History,
    linker::library_list,
    monitor::Monitor,
    registers::{Amd64, RegisterBytes},
    user_triggers::UserTriggers,
};
use crate::{
    abi::Id,
    platform::playback::{MAX_WATCHPOINTS, Player, Watch},
    supervision::debugging::DebugRequest,
};

const READ_ONLY: &str =
    "orrery-sim: a write or a call of a function would change the recorded run, so it is refused";

/// Linux refuses a debug register for a higher address.
const USER_ADDRESS_END: u64 = (1 << 47) - 4_096;

/// The movement that gdb has requested.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Movement {
    /// `stepped` makes one step. If it is locked, gdb accepts only a stop of that.
    Forward {
        stepped: Option<Id>,
        is_locked: bool,
    },
    Backward,
    StepBackward,
}

impl Movement {
    pub(super) fn is_step(self) -> bool {
        matches!(self, Self::Forward { stepped: Some(_), .. } | Self::StepBackward)
    }
}

pub(super) struct Debuggee<'a> {
    pub(super) history: History,
    pub(super) wanted: UserTriggers,
    pub(super) movement: Movement,
    /// The thread that has stopped last, or that gdb has inspected since. A request to step backward names none.
    pub(super) selected: Id,
    pub(super) node: String,
    pub(super) request: &'a DebugRequest,
    pub(super) executable: PathBuf,
    /// It has the links and the copies of files that gdb must read.
    pub(super) directory: TempDir,
}

pub(super) fn tid_of(thread: Id) -> Tid {
    NonZero::new(thread as usize).expect("no thread has the id 0")
}

fn id_of(tid: Tid) -> Id {
    Id::try_from(tid.get()).unwrap_or_default()
}

/// Copies the requested part of a document, and returns its length.
fn copy_part(document: &[u8], offset: u64, length: usize, buffer: &mut [u8]) -> usize {
    let rest = document.get(offset as usize..).unwrap_or_default();
    let length = length.min(rest.len()).min(buffer.len());
    buffer[..length].copy_from_slice(&rest[..length]);
    length
}

fn watches_of(address: u64, length: u64, kind: WatchKind) -> impl Iterator<Item = Watch> {
    Watch::cover(address..address.saturating_add(length), kind != WatchKind::Write)
}

impl Debuggee<'_> {
    pub(super) fn player(&self) -> &Player {
        self.history.cursor.player()
    }

    pub(super) fn monitor(&self) -> Monitor<'_> {
        Monitor { cursor: &self.history.cursor, node: &self.node, request: self.request }
    }

    fn select(&mut self, tid: Tid) {
        if self.player().turn().threads.iter().any(|thread| thread.id == id_of(tid)) {
            self.selected = id_of(tid);
        }
    }

    fn refuse_write() -> TargetResult<(), Self> {
        print_stderr(READ_ONLY);
        Err(TargetError::Errno(libc::EROFS as u8))
    }
}

impl Target for Debuggee<'_> {
    type Arch = Amd64;
    type Error = Infallible;

    fn base_ops(&mut self) -> BaseOps<'_, Amd64, Infallible> {
        BaseOps::MultiThread(self)
    }

    fn support_breakpoints(&mut self) -> Option<BreakpointsOps<'_, Self>> {
        Some(self)
    }

    fn support_monitor_cmd(&mut self) -> Option<MonitorCmdOps<'_, Self>> {
        Some(self)
    }

    fn support_exec_file(&mut self) -> Option<ExecFileOps<'_, Self>> {
        Some(self)
    }

    fn support_auxv(&mut self) -> Option<AuxvOps<'_, Self>> {
        Some(self)
    }

    fn support_libraries_svr4(&mut self) -> Option<LibrariesSvr4Ops<'_, Self>> {
        Some(self)
    }
}

impl MultiThreadBase for Debuggee<'_> {
    fn read_registers(
        &mut self,
        registers: &mut RegisterBytes,
        tid: Tid,
    ) -> TargetResult<(), Self> {
        self.select(tid);
        *registers = self.player().registers(id_of(tid)).ok_or(())?.into();
        Ok(())
    }

    fn write_registers(&mut self, _: &RegisterBytes, _: Tid) -> TargetResult<(), Self> {
        Self::refuse_write()
    }

    fn read_addrs(&mut self, address: u64, data: &mut [u8], tid: Tid) -> TargetResult<usize, Self> {
        self.select(tid);
        let bytes = self.player().read(address, data.len());
        if bytes.is_empty() {
            return Err(TargetError::Errno(libc::EFAULT as u8));
        }
        Ok(copy_part(&bytes, 0, bytes.len(), data))
    }

    fn write_addrs(&mut self, _: u64, data: &[u8], _: Tid) -> TargetResult<(), Self> {
        // gdb tests for binary packets with an empty one.
        if data.is_empty() { Ok(()) } else { Self::refuse_write() }
    }

    /// gdb begins with the first.
    fn list_active_threads(&mut self, add: &mut dyn FnMut(Tid)) -> Result<(), Infallible> {
        let mut threads =
            Vec::from_iter(self.player().turn().threads.iter().map(|thread| thread.id));
        sort::by_key(&mut threads, |thread| *thread != self.selected);
        for thread in threads {
            add(tid_of(thread));
        }
        Ok(())
    }

    fn support_resume(&mut self) -> Option<MultiThreadResumeOps<'_, Self>> {
        Some(self)
    }

    fn support_thread_extra_info(&mut self) -> Option<ThreadExtraInfoOps<'_, Self>> {
        Some(self)
    }
}

impl ThreadExtraInfo for Debuggee<'_> {
    fn thread_extra_info(&self, tid: Tid, buffer: &mut [u8]) -> Result<usize, Infallible> {
        let thread = self.player().turn().threads.iter().find(|thread| thread.id == id_of(tid));
        let name = thread.map(|thread| one_line(&thread.name)).unwrap_or_default();
        Ok(copy_part(name.as_bytes(), 0, name.len(), buffer))
    }
}

/// A thread gets only the signals of the recording.
impl MultiThreadResume for Debuggee<'_> {
    fn resume(&mut self) -> Result<(), Infallible> {
        Ok(())
    }

    fn clear_resume_actions(&mut self) -> Result<(), Infallible> {
        self.movement = Movement::Forward { stepped: None, is_locked: false };
        Ok(())
    }

    fn set_resume_action_continue(&mut self, _: Tid, _: Option<Signal>) -> Result<(), Infallible> {
        Ok(())
    }

    fn support_single_step(&mut self) -> Option<MultiThreadSingleStepOps<'_, Self>> {
        Some(self)
    }

    fn support_scheduler_locking(&mut self) -> Option<MultiThreadSchedulerLockingOps<'_, Self>> {
        Some(self)
    }

    fn support_reverse_step(&mut self) -> Option<ReverseStepOps<'_, Tid, Self>> {
        Some(self)
    }

    fn support_reverse_cont(&mut self) -> Option<ReverseContOps<'_, Tid, Self>> {
        Some(self)
    }
}

impl MultiThreadSingleStep for Debuggee<'_> {
    fn set_resume_action_step(&mut self, tid: Tid, _: Option<Signal>) -> Result<(), Infallible> {
        self.movement = Movement::Forward { stepped: Some(id_of(tid)), is_locked: false };
        Ok(())
    }
}

impl MultiThreadSchedulerLocking for Debuggee<'_> {
    fn set_resume_action_scheduler_lock(&mut self) -> Result<(), Infallible> {
        if let Movement::Forward { is_locked, .. } = &mut self.movement {
            *is_locked = true;
        }
        Ok(())
    }
}

impl ReverseCont<Tid> for Debuggee<'_> {
    fn reverse_cont(&mut self) -> Result<(), Infallible> {
        self.movement = Movement::Backward;
        Ok(())
    }
}

impl ReverseStep<Tid> for Debuggee<'_> {
    fn reverse_step(&mut self, _: Tid) -> Result<(), Infallible> {
        self.movement = Movement::StepBackward;
        Ok(())
    }
}

impl Breakpoints for Debuggee<'_> {
    fn support_sw_breakpoint(&mut self) -> Option<SwBreakpointOps<'_, Self>> {
        Some(self)
    }

    fn support_hw_breakpoint(&mut self) -> Option<HwBreakpointOps<'_, Self>> {
        Some(self)
    }

    fn support_hw_watchpoint(&mut self) -> Option<HwWatchpointOps<'_, Self>> {
        Some(self)
    }
}

impl SwBreakpoint for Debuggee<'_> {
    fn add_sw_breakpoint(&mut self, address: u64, _: usize) -> TargetResult<bool, Self> {
        Ok(self.wanted.add_breakpoint(address, self.history.cursor.player()))
    }

    fn remove_sw_breakpoint(&mut self, address: u64, _: usize) -> TargetResult<bool, Self> {
        self.wanted.remove_breakpoint(address);
        Ok(true)
    }
}

/// Explains why a debug register is refused, if it is.
fn report_capacity(fits: bool) -> bool {
    if !fits {
        print_stderr(&format!(
            "orrery-sim: watchpoints and `hbreak` can cover {MAX_WATCHPOINTS} aligned words of 8 bytes in all; watch a single field"
        ));
    }
    fits
}

impl HwBreakpoint for Debuggee<'_> {
    fn add_hw_breakpoint(&mut self, address: u64, _: usize) -> TargetResult<bool, Self> {
        Ok(address < USER_ADDRESS_END
            && report_capacity(self.wanted.add_hardware_breakpoint(address)))
    }

    fn remove_hw_breakpoint(&mut self, address: u64, _: usize) -> TargetResult<bool, Self> {
        self.wanted.remove_hardware_breakpoint(address);
        Ok(true)
    }
}

impl HwWatchpoint for Debuggee<'_> {
    fn add_hw_watchpoint(
        &mut self,
        address: u64,
        length: u64,
        kind: WatchKind,
    ) -> TargetResult<bool, Self> {
        if address.saturating_add(length) > USER_ADDRESS_END {
            return Ok(false);
        }

        Ok(report_capacity(self.wanted.add_watchpoint(watches_of(address, length, kind))))
    }

    fn remove_hw_watchpoint(
        &mut self,
        address: u64,
        length: u64,
        kind: WatchKind,
    ) -> TargetResult<bool, Self> {
        self.wanted.remove_watchpoint(watches_of(address, length, kind));
        Ok(true)
    }
}

impl MonitorCmd for Debuggee<'_> {
    fn handle_monitor_cmd(
        &mut self,
        command: &[u8],
        mut output: ConsoleOutput<'_>,
    ) -> Result<(), Infallible> {
        // Each part is a packet, whose size gdb limits.
        for line in self.monitor().run(&String::from_utf8_lossy(command)).split_inclusive('\n') {
            output.write_raw(line.as_bytes());
            output.flush();
        }
        Ok(())
    }
}

impl ExecFile for Debuggee<'_> {
    fn get_exec_file(
        &self,
        _: Option<Pid>,
        offset: u64,
        length: usize,
        buffer: &mut [u8],
    ) -> TargetResult<usize, Self> {
        Ok(copy_part(self.executable.as_os_str().as_encoded_bytes(), offset, length, buffer))
    }
}

impl Auxv for Debuggee<'_> {
    fn get_auxv(&self, offset: u64, length: usize, buffer: &mut [u8]) -> TargetResult<usize, Self> {
        // The real kernel's vDSO is not the one that the program uses.
        let mut entries = self.player().auxiliary_vector();
        entries.retain(|[key, _]| *key != AT_SYSINFO_EHDR);
        Ok(copy_part(entries.as_bytes(), offset, length, buffer))
    }
}

impl LibrariesSvr4 for Debuggee<'_> {
    fn get_libraries_svr4(
        &self,
        offset: u64,
        length: usize,
        buffer: &mut [u8],
    ) -> TargetResult<usize, Self> {
        let list = library_list(self.player(), self.directory.path());
        Ok(copy_part(list.as_bytes(), offset, length, buffer))
    }
}
