//! The notes of a core file, which describe the process and its threads.

use std::{fs, io};

use libc::{NT_AUXV, NT_FPREGSET, NT_PRPSINFO, NT_PRSTATUS, c_int};
use zerocopy::{FromZeros as _, IntoBytes as _};

use super::mappings::CoreMapping;
use crate::{
    abi::{
        Id, NT_FILE, NT_SIGINFO, NoteHeader, PAGE_BYTES, ProcessNote, SignalInfo, SignalSet,
        TaskIds, ThreadNote, USER_ID, c_string, padded,
    },
    platform::{
        live_thread::LiveThread,
        ptrace::Registers,
        signal_frame::{Cause, take_fault},
    },
};

pub(super) const NOTE_ALIGNMENT: usize = 4;
const OWNER: &[u8] = b"CORE\0";

/// A process as the program sees it.
pub(crate) struct CoreProcess<'a> {
    pub(crate) ids: TaskIds,
    pub(crate) name: &'a str,
    pub(crate) signal: Option<FatalSignal>,
}

/// A thread as the program sees it, and the way to the real one.
pub(crate) struct CoreThread<'a, T> {
    pub(crate) id: Id,
    pub(crate) blocked: SignalSet,
    pub(crate) real: &'a T,
}

/// The signal that ends a process. The first thread of its core has taken it.
#[derive(Clone, Copy)]
pub(crate) struct FatalSignal {
    pub(crate) info: SignalInfo,
    pub(crate) cause: Cause,
}

#[derive(Default)]
pub(super) struct Notes(pub(super) Vec<u8>);

impl Notes {
    fn add(&mut self, kind: c_int, content: &[u8]) {
        let header = NoteHeader {
            owner_bytes: OWNER.len() as u32,
            content_bytes: content.len() as u32,
            kind,
            owner: padded(OWNER),
        };

        self.0.extend(header.as_bytes());
        self.0.extend(content);
        self.0.resize(self.0.len().next_multiple_of(NOTE_ALIGNMENT), 0);
    }

    pub(super) fn add_thread(
        &mut self,
        process: &CoreProcess<'_>,
        thread: &CoreThread<'_, LiveThread>,
    ) {
        // The real registers may still be those of a call that the supervisor has made.
        let signal = process.signal.map_or(0, |signal| signal.info.number);
        let note = ThreadNote {
            signal,
            current_signal: signal as i16,
            blocked: thread.blocked,
            ids: TaskIds { own: thread.id, ..process.ids },
            registers: register_words(&thread.real.registers),
            has_float_registers: 1,
            ..ThreadNote::new_zeroed()
        };

        self.add(NT_PRSTATUS, note.as_bytes());
        self.add(NT_FPREGSET, &thread.real.thread.float_state());
    }

    /// Adds the notes that follow those of the first thread.
    pub(super) fn add_process(
        &mut self,
        process: &CoreProcess<'_>,
        first: &LiveThread,
    ) -> io::Result<()> {
        let command_line = first.command_line().unwrap_or_default().replace('\0', " ");
        let note = ProcessNote {
            user: USER_ID,
            group: USER_ID,
            ids: process.ids,
            name: padded(process.name.as_bytes()),
            command_line: padded(command_line.as_bytes()),
            ..ProcessNote::new_zeroed()
        };
        self.add(NT_PRPSINFO, note.as_bytes());
        self.add(NT_AUXV, &fs::read(format!("/proc/{}/auxv", first.leader.0))?);

        if let Some(FatalSignal { info, cause }) = process.signal {
            let info = match cause {
                Cause::Fault => take_fault(first.thread, &first.registers, info).unwrap_or(info),
                Cause::Sent => info,
            };
            self.add(NT_SIGINFO, info.as_bytes());
        }
        Ok(())
    }

    /// Lists mappings with the paths of their files.
    pub(super) fn add_files<'a>(
        &mut self,
        files: impl Iterator<Item = (&'a CoreMapping, &'a str)>,
    ) {
        let mut ranges = Vec::new();
        let mut paths = Vec::new();
        for (mapping, path) in files {
            ranges.push([
                mapping.start,
                mapping.start + mapping.length,
                mapping.offset / PAGE_BYTES,
            ]);
            paths.extend(c_string(path));
        }

        let header = [ranges.len() as u64, PAGE_BYTES];
        self.add(NT_FILE, &[header.as_bytes(), ranges.as_bytes(), &paths].concat());
    }
}

fn register_words(registers: &Registers) -> [u64; 27] {
    macro_rules! words {
        ($($name:ident)+) => { [$(registers.$name),+] };
    }
    words!(
        r15 r14 r13 r12 rbp rbx r11 r10 r9 r8 rax rcx rdx rsi rdi orig_rax rip cs eflags rsp ss
        fs_base gs_base ds es fs gs
    )
}
