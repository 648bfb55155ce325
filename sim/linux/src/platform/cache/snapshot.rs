//! The state of a node's processes: a [template](Template) of each, and all that a fork drops or shares.

use libc::{
    CLONE_FILES, CLONE_FS, CLONE_SIGHAND, CLONE_THREAD, CLONE_VM, MAP_FIXED, MAP_SHARED, O_RDONLY,
    O_RDWR, c_int,
};
use litemap::LiteMap;
use nix::errno::Errno;
use syscalls::Sysno;

use super::{
    layout::{AdvisedRange, MemoryLayout},
    template::{Template, clone, open},
};
use crate::platform::{
    instruction_traps::{InstructionTraps, SavedTraps},
    live_thread::LiveThread,
    processes::{Handle, Processes},
    ptrace::{NO_CALL, RealThread, Registers, SCRATCH, Stop},
    shared_memory::SavedMemory,
    spin::start_ticks,
};

/// The maximum size of the touched pages of the mapped files, which each restoration copies.
const MAX_FILE_BYTES: u64 = 32 << 20;
/// The size that a process counts for beside its pages. It also bounds the number of templates.
const PROCESS_BYTES: usize = 2 << 20;

const THREAD: c_int = CLONE_VM | CLONE_FS | CLONE_FILES | CLONE_SIGHAND | CLONE_THREAD;

/// `xsave64 [rbx]` and `xrstor64 [rbx]`. nix has no safe request for the extended registers.
const SAVE_VECTORS: [u8; 4] = [0x48, 0x0f, 0xae, 0x23];
const LOAD_VECTORS: [u8; 4] = [0x48, 0x0f, 0xae, 0x2b];
/// `mov eax, SYS_getpid; syscall`, which stops the thread.
const TRAP: [u8; 7] = [0xb8, Sysno::getpid as u8, 0, 0, 0, 0x0f, 0x05];
/// x87, SSE, AVX, AVX-512 and protection keys.
const FEATURES: u64 = 0x2e7;

/// The places at which a thread's state passes through the scratch space.
const ALTERNATE_STACK: u64 = SCRATCH;
const CODE: u64 = SCRATCH + 32;
const VECTORS: u64 = SCRATCH + 64;
const STATE_BYTES: usize = 3_072;

struct SavedThread {
    handle: Handle,
    is_leader: bool,
    has_leak: bool,
    registers: Registers,
    state: Vec<u8>,
}

/// Saves or loads the vector registers, and sets the others. The thread is then stopped by the filter, as at any call.
fn move_vectors(
    thread: RealThread,
    registers: Registers,
    instruction: [u8; 4],
) -> Result<(), Errno> {
    thread.write(CODE, &[&instruction[..], &TRAP].concat())?;
    thread.set_registers(Registers {
        rip: CODE,
        rbx: VECTORS,
        rax: FEATURES,
        rdx: 0,
        orig_rax: NO_CALL,
        ..registers
    });

    // A tick may be pending, but a processor without these instructions would fault forever.
    let has_run = (0..3).any(|_| thread.resume(None) == Stop::Call);
    thread.set_registers(registers);
    if has_run { Ok(()) } else { Err(Errno::ENOTSUP) }
}

impl SavedThread {
    fn save(
        handle: Handle,
        &LiveThread { thread, leader, registers, has_leak, .. }: &LiveThread,
    ) -> Result<Self, Errno> {
        thread.write(SCRATCH, &[0; STATE_BYTES])?;
        thread.call(
            &Registers { rsp: 0, ..registers },
            Sysno::sigaltstack,
            &[0, ALTERNATE_STACK],
        )?;
        move_vectors(thread, registers, SAVE_VECTORS)?;
        Ok(Self {
            handle,
            is_leader: thread == leader,
            has_leak,
            registers,
            state: thread.read(SCRATCH, STATE_BYTES)?,
        })
    }

    /// Returns the state of its copy, which is a thread of `leader`.
    fn revive(
        &self,
        thread: RealThread,
        leader: RealThread,
        traps: &InstructionTraps,
    ) -> LiveThread {
        let mut live = LiveThread::new(thread, leader, self.registers, traps.clone());
        live.has_leak = self.has_leak;
        live
    }

    fn load(&self, thread: RealThread) -> Result<(), Errno> {
        // A thread may not change the alternate stack on which it runs.
        thread.write(SCRATCH, &self.state)?;
        thread.call(
            &Registers { rsp: 0, ..self.registers },
            Sysno::sigaltstack,
            &[ALTERNATE_STACK, 0],
        )?;
        move_vectors(thread, self.registers, LOAD_VECTORS)
    }
}

fn advise(
    thread: RealThread,
    base: &Registers,
    layout: &MemoryLayout,
    advice: fn(&AdvisedRange) -> c_int,
) -> Result<(), Errno> {
    for range in &layout.advised {
        thread.call(base, Sysno::madvise, &[range.start, range.length, advice(range) as u64])?;
    }
    Ok(())
}

struct SavedProcess {
    template: Template,
    leader: SavedThread,
    others: Vec<SavedThread>,
    layout: MemoryLayout,
    /// Those of the leader, which the copies of all threads inherit.
    traps: SavedTraps,
}

impl SavedProcess {
    /// Returns `None` if the process cannot be copied, as when its first thread has ended.
    fn save(real: &Processes, process: RealThread, layout: MemoryLayout) -> Option<Self> {
        let threads = real.threads.iter().filter(|(_, thread)| thread.leader == process);
        let mut others: Vec<_> = threads
            .map(|(handle, thread)| SavedThread::save(*handle, thread).ok())
            .collect::<Option<_>>()?;
        let leader = others.extract_if(.., |thread| thread.is_leader).next()?;

        let traps = real.threads[&leader.handle].traps.save();
        let base = &leader.registers;
        let template = advise(process, base, &layout, |range| range.opposite)
            .and_then(|()| Template::of(process, *base));
        let readvised = advise(process, base, &layout, |range| range.advice);
        process.set_registers(*base);
        Some(Self { template: readvised.and(template).ok()?, leader, others, layout, traps })
    }

    fn restore(&self, real: &mut Processes) -> Result<(), Errno> {
        let base = &self.leader.registers;
        let process = self.template.copy()?;
        let traps = self.traps.restore();
        real.threads.insert(self.leader.handle, self.leader.revive(process, process, &traps));
        process.call(base, Sysno::close, &[self.template.lifeline])?;

        // The template still maps the memories of the run that it was taken from.
        for mapping in &self.layout.shared {
            let access = if mapping.may_write { O_RDWR } else { O_RDONLY };
            let fd = open(process, base, &real.memories[&mapping.memory].path(), access)?;
            let flags = (MAP_SHARED | MAP_FIXED) as u64;
            process.call(
                base,
                Sysno::mmap,
                &[mapping.start, mapping.length, mapping.access, flags, fd, mapping.offset],
            )?;
            process.call(base, Sysno::close, &[fd])?;
        }
        advise(process, base, &self.layout, |range| range.advice)?;
        start_ticks(process, base)?;

        for saved in &self.others {
            let thread = clone(process, base, THREAD)?;
            real.threads.insert(saved.handle, saved.revive(thread, process, &traps));
            saved.load(thread)?;
        }
        self.leader.load(process)
    }
}

#[derive(Default)]
pub(in crate::platform) struct Snapshot {
    processes: Vec<SavedProcess>,
    memories: LiteMap<Handle, SavedMemory>,
}

impl Snapshot {
    /// Returns `None` for processes that a fork cannot capture. They stay as they are.
    pub(in crate::platform) fn take(real: &Processes) -> Option<Self> {
        let file_bytes: u64 = real.memories.values().map(|memory| memory.gauge().bytes()).sum();
        if !real.borrowers.is_empty() || file_bytes > MAX_FILE_BYTES {
            return None;
        }

        let mut snapshot = Self::default();
        let mut inodes = LiteMap::new();
        for (handle, memory) in &real.memories {
            snapshot.memories.insert(*handle, SavedMemory::save(memory).ok()?);
            inodes.insert(memory.inode().ok()?, *handle);
        }

        for process in real.leaders() {
            let layout = MemoryLayout::parse(&process.proc_file("smaps").ok()?, &inodes)?;
            snapshot.processes.push(SavedProcess::save(real, process, layout)?);
        }
        Some(snapshot)
    }

    pub(in crate::platform) fn restore(&self) -> Option<Processes> {
        let mut real = Processes::default();
        for (handle, memory) in &self.memories {
            real.memories.insert(*handle, memory.restore().ok()?);
        }

        for process in &self.processes {
            process.restore(&mut real).ok()?;
        }
        Some(real)
    }

    /// Returns its size. A mapped file counts twice, because the templates keep the original.
    pub(in crate::platform) fn bytes(&self) -> usize {
        let processes =
            self.processes.iter().map(|process| PROCESS_BYTES + process.layout.private_bytes);
        processes.chain(self.memories.values().map(|memory| 2 * memory.bytes())).sum()
    }
}
