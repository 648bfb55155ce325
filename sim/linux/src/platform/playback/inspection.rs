//! The state of the process whose turn a playback has entered, as its program would see it.

use std::{fs, ops::Range, path::PathBuf};

use super::{player::Player, triggers::Watch};
use crate::{
    abi::{Id, PAGE_BYTES},
    code::{Effect, effect},
    platform::{
        breakpoints::{INT3, MAX_INSTRUCTION_BYTES},
        code_map::code_mappings,
        core_file::is_host_file,
        live_thread::LiveThread,
        ptrace::{RealThread, Registers},
        spin::{STEPPING_FLAGS, address_registers},
    },
};

#[derive(Clone)]
pub(crate) struct ThreadRegisters {
    pub(crate) general: Registers,
    /// The x87 and SSE registers, as FXSAVE stores them.
    pub(crate) float: Vec<u8>,
}

/// The real file behind some code.
pub(crate) enum CodeOrigin {
    Host(PathBuf),
    /// It is one of the node's own. Its path leads to it only until the playback moves.
    Memory(PathBuf),
}

impl Player {
    fn process(&self) -> RealThread {
        self.real.threads[&self.turn().handle].thread
    }

    fn live_thread(&self, id: Id) -> Option<&LiveThread> {
        let label = self.turn().threads.iter().find(|label| label.id == id)?;
        self.real.threads.get(&label.handle)
    }

    pub(crate) fn general_registers(&self, id: Id) -> Option<Registers> {
        let live = self.live_thread(id)?;
        let turn = self.turn();
        let registers = if id != turn.thread {
            live.registers
        } else if self.state.is_some() {
            live.thread.registers()
        } else {
            // The supervisor has yet to move the thread back over its `int3`.
            Registers {
                rip: turn.pending_instruction().unwrap_or(live.registers.rip),
                ..live.registers
            }
        };
        Some(Registers { eflags: registers.eflags & !STEPPING_FLAGS, ..registers })
    }

    pub(crate) fn registers(&self, id: Id) -> Option<ThreadRegisters> {
        let float = self.live_thread(id)?.thread.float_state();
        Some(ThreadRegisters { general: self.general_registers(id)?, float })
    }

    /// Reads memory up to the first page that is not readable. The supervisor's breakpoints show.
    pub(crate) fn read_raw(&self, address: u64, length: usize) -> Vec<u8> {
        let end = address.saturating_add(length as u64);
        let mut bytes = Vec::new();
        let mut start = address;
        while start < end {
            let part = (PAGE_BYTES - start % PAGE_BYTES).min(end - start);
            let Ok(page) = self.process().read(start, part as usize) else { break };
            bytes.extend(page);
            start += part;
        }
        bytes
    }

    /// Like [`read_raw`](Self::read_raw), with the code of files under the supervisor's breakpoints.
    pub(crate) fn read(&self, address: u64, length: usize) -> Vec<u8> {
        let mut bytes = self.read_raw(address, length);
        if !bytes.contains(&INT3) {
            return bytes;
        }

        let end = address + bytes.len() as u64;
        for mapping in code_mappings(&self.real.memories, self.process(), "") {
            let start = mapping.addresses.start.max(address);
            let length = mapping.addresses.end.min(end).saturating_sub(start) as usize;
            let mut originals = vec![0; length];
            if length == 0 || mapping.read_original(start, &mut originals).is_none() {
                continue;
            }

            for (byte, original) in bytes[(start - address) as usize..].iter_mut().zip(originals) {
                if *byte == INT3 {
                    *byte = original;
                }
            }
        }
        bytes
    }

    pub(crate) fn read_word(&self, address: u64) -> Option<u64> {
        self.process().read_value(address).ok()
    }

    /// Returns whether the next instruction of the present turn reads or writes the bytes of a watchpoint.
    pub(crate) fn is_about_to_access(&self, watch: Watch) -> bool {
        let registers = self.process().registers();
        let code = self.read(registers.rip, MAX_INSTRUCTION_BYTES);
        let Effect::Accesses(accesses) = effect(&code, &address_registers(registers)) else {
            return false;
        };
        accesses.iter().any(|access| access.overlaps(&watch.addresses()))
    }

    /// Returns the keys and the values of the auxiliary vector, as the real kernel has passed them.
    pub(crate) fn auxiliary_vector(&self) -> Vec<[u64; 2]> {
        let bytes = fs::read(format!("/proc/{}/auxv", self.process().0)).unwrap_or_default();
        let words = Vec::from_iter(bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes));
        words.as_chunks().0.to_vec()
    }

    pub(crate) fn executable(&self) -> CodeOrigin {
        let link = PathBuf::from(format!("/proc/{}/exe", self.process().0));
        match fs::read_link(&link) {
            Ok(path) if is_host_file(&path.to_string_lossy()) => CodeOrigin::Host(path),
            _ => CodeOrigin::Memory(link),
        }
    }

    /// Returns the file that is mapped at an address, or an empty name for anonymous memory.
    pub(crate) fn mapping_name(&self, address: u64) -> Option<String> {
        let name_if_covers = |line: &str| {
            let mut fields = line.splitn(6, ' ');
            let (start, end) = fields.next()?.split_once('-')?;
            let [start, end] = [start, end].map(|digits| u64::from_str_radix(digits, 16).ok());
            let name = fields.nth(4).unwrap_or_default().trim();
            (start?..end?).contains(&address).then(|| name.into())
        };
        self.process().proc_file("maps").ok()?.lines().find_map(name_if_covers)
    }

    /// Returns the mappings of code that have a file, in ascending order.
    pub(crate) fn code_files(&self) -> Vec<(Range<u64>, CodeOrigin)> {
        let mappings = code_mappings(&self.real.memories, self.process(), "");
        let origin = |path: String| {
            if path.starts_with("/proc/") {
                CodeOrigin::Memory(path.into())
            } else {
                CodeOrigin::Host(path.into())
            }
        };
        mappings
            .into_iter()
            .filter_map(|mapping| Some((mapping.addresses, origin(mapping.file?.path))))
            .collect()
    }
}
