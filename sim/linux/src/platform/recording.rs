//! The recording of one start of a node, for a debugger.
//!
//! The processes of a start are a function of the supervisor's requests, as the [prefix cache](super::cache) relies on too. So the list of
//! those repeats the processes, without their kernel and without the other nodes. It also has each answer, by which a
//! [playback](super::playback) finds that they do the same again.

use std::{
    hash::{Hash, Hasher},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use libc::c_int;
use litemap::LiteMap;
use nix::errno::Errno;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    live_thread::LiveThread,
    processes::{Handle, Processes},
    shared_memory::{SavedMemory, SharedMemory},
    spin::SpinState,
    trap::{Resumption, Trap},
    watchpoints::Watchlist,
};
use crate::{
    abi::{Call, Id},
    supervision::Exit,
};

/// The size at which a recording ends. It holds about a million system calls.
const MAX_BYTES: usize = 1 << 30;
/// The memory of a request beside its arguments: its entry, its allocation and its answer.
const REQUEST_BYTES: usize = 64;

/// The arguments of a request.
pub(crate) trait Arguments: Hash + Send + 'static {}

impl<T: Hash + Send + 'static> Arguments for T {}

#[derive(Clone, PartialEq)]
pub(crate) struct ThreadLabel {
    pub(super) handle: Handle,
    pub(crate) id: Id,
    pub(crate) name: String,
}

/// The kernel's view of the turn that begins.
pub(crate) struct TurnContext<'a> {
    pub(crate) time: Duration,
    pub(crate) process: Id,
    pub(crate) executable: &'a str,
    pub(crate) threads: Vec<ThreadLabel>,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Ending {
    Exit(Exit),
    /// Its process has executed another program.
    Executed,
}

/// One program in one process, from a fork or an execution up to its ending.
pub(crate) struct RecordedProgram {
    pub(crate) process: Id,
    pub(crate) executable: String,
    /// The name by which it was started, which may be that of a link to its executable.
    pub(crate) name: String,
    /// The indices of its turns in the recording.
    pub(crate) turns: Vec<usize>,
    /// With its time. One that runs until its node stops has none.
    pub(crate) ending: Option<(Ending, Duration)>,
    threads: Arc<[ThreadLabel]>,
}

/// The code that one thread runs between two traps.
pub(crate) struct RecordedTurn {
    pub(crate) time: Duration,
    pub(crate) thread: Id,
    /// All threads of its process.
    pub(crate) threads: Arc<[ThreadLabel]>,
    /// Whether it begins at the instruction before which the thread's previous turn has stopped.
    pub(crate) is_continuation: bool,
    pub(crate) trap: Trap,
    /// The index of its entry.
    pub(super) entry: usize,
    pub(super) handle: Handle,
    pub(super) resumption: Resumption,
    pub(super) call: Call,
    pub(super) shown_uptime: u64,
    pub(super) spin: Option<Box<SpinState>>,
}

impl RecordedTurn {
    /// Returns whether it has no trap that a playback could reach, because real time has ended it.
    pub(crate) fn is_endless(&self) -> bool {
        matches!(self.trap, Trap::Computation { .. })
    }

    /// Returns the instruction before which it has stopped, unless its trap has consumed that.
    pub(crate) fn pending_instruction(&self) -> Option<u64> {
        match self.trap {
            Trap::Breakpoint { address, .. } | Trap::DebugRegister(address) => Some(address),
            Trap::Spin { instruction } => Some(instruction),
            _ => None,
        }
    }
}

pub(super) enum RecordedEntry {
    /// It repeats a request, and returns whether the answer is the same.
    Request(Box<dyn Fn(&mut Processes) -> bool + Send>),
    /// The turn with this index.
    Turn(usize),
}

/// The first stall of a start.
#[derive(Clone, Copy)]
pub(crate) struct RecordedStall {
    pub(crate) program: usize,
    pub(crate) thread: Id,
    /// The latest turn of that program before it.
    pub(crate) turn: usize,
}

/// The contents of a recording.
#[derive(Default)]
pub(crate) struct Record {
    pub(super) entries: Vec<RecordedEntry>,
    pub(crate) turns: Vec<RecordedTurn>,
    pub(crate) programs: Vec<RecordedProgram>,
    pub(crate) stall: Option<RecordedStall>,
    /// Why it ends before its start does, if it does.
    pub(crate) truncation: Option<&'static str>,
    bytes: usize,

    /// The index of each process's present program, and that of the program whose turn it is.
    running: LiteMap<Id, usize>,
    program: usize,
    time: Duration,
    /// The instruction before which each thread's latest turn has stopped.
    pending_instructions: LiteMap<Handle, Option<u64>>,
    /// The handles that stand for System V segments, by their inodes.
    segments: LiteMap<u64, Handle>,
}

impl Record {
    /// Returns the latest turn, if it has stopped at a trap that does not repeat or that the run does not need. The next turn extends it.
    fn unfinished_turn(&mut self) -> Option<&mut RecordedTurn> {
        let is_unfinished = |turn: &&mut RecordedTurn| {
            matches!(turn.trap, Trap::Computation { .. } | Trap::Watchpoint(_))
        };
        self.turns.last_mut().filter(is_unfinished)
    }

    fn add(&mut self, entry: RecordedEntry, bytes: usize) {
        self.entries.push(entry);
        self.bytes += bytes;
        if self.bytes > MAX_BYTES {
            self.truncation = Some("it has reached its limit of 1 GiB");
        }
    }

    fn add_request(
        &mut self,
        bytes: usize,
        repeat: impl Fn(&mut Processes) -> bool + Send + 'static,
    ) {
        if self.unfinished_turn().is_some() {
            self.truncation = Some("a thread has looped for long without a system call");
        }
        if self.truncation.is_none() {
            self.add(RecordedEntry::Request(Box::new(repeat)), REQUEST_BYTES + bytes);
        }
    }
}

/// Returns the name of a program with these first threads. That of a thread is cut short.
fn program_name(executable: &str, threads: &[ThreadLabel]) -> String {
    let file = executable.rsplit('/').next().unwrap_or_default();
    let other = threads.first().filter(|thread| !file.starts_with(&thread.name));
    other.map_or(file, |thread| &thread.name).into()
}

/// Measures a value by the bytes that it hashes, which include those on the heap.
#[derive(Default)]
struct ByteCount(usize);

impl Hasher for ByteCount {
    fn write(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }

    fn finish(&self) -> u64 {
        self.0 as u64
    }
}

/// A recording, which grows while its start runs, and outlives that.
#[derive(Clone, Default)]
pub struct Recording(Arc<Mutex<Record>>);

impl Recording {
    fn record(&self) -> MutexGuard<'_, Record> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes its contents. Its start must have ended.
    pub(crate) fn take(&self) -> Record {
        std::mem::take(&mut self.record())
    }
}

/// The kernel's facts.
impl Recording {
    pub(crate) fn set_context(
        &self,
        TurnContext { time, process, executable, threads }: TurnContext<'_>,
    ) {
        let record = &mut *self.record();
        if record.truncation.is_some() {
            return;
        }

        record.time = time;
        record.program = *record.running.entry(process).or_insert_with(|| {
            record.programs.push(RecordedProgram {
                process,
                executable: executable.into(),
                name: program_name(executable, &threads),
                turns: Vec::new(),
                ending: None,
                threads: Arc::default(),
            });
            record.programs.len() - 1
        });

        // The turns of a program share its list of threads until that changes.
        let program = &mut record.programs[record.program];
        if *program.threads != threads {
            record.bytes += size_of_val(&*threads);
            program.threads = threads.into();
        }
    }

    pub(crate) fn end_program(&self, process: Id, ending: Ending, time: Duration) {
        let record = &mut *self.record();
        if let Some(index) = record.running.remove(&process)
            && record.truncation.is_none()
        {
            record.programs[index].ending = Some((ending, time));
        }
    }

    pub(crate) fn add_stall(&self, process: Id, thread: Id) {
        let record = &mut *self.record();
        if let Some(&program) = record.running.get(&process)
            && let Some(&turn) = record.programs[program].turns.last()
            && record.truncation.is_none()
        {
            record.stall.get_or_insert(RecordedStall { program, thread, turn });
        }
    }
}

/// Requests.
impl Recording {
    pub(super) fn add_request<A: Arguments, T: PartialEq + Send + 'static>(
        &self,
        arguments: A,
        operation: fn(&mut Processes, &A) -> T,
        answer: T,
    ) {
        let mut size = ByteCount::default();
        arguments.hash(&mut size);
        self.record().add_request(size.0, move |real| operation(real, &arguments) == answer);
    }

    /// Adds a read. It has no effect, but shows that the program passes the same data to its calls.
    pub(super) fn add_read<A: Arguments>(
        &self,
        arguments: A,
        operation: fn(&Processes, &A, usize) -> Result<Vec<u8>, Errno>,
        bytes: &[u8],
    ) {
        let mut record = self.record();
        if record.unfinished_turn().is_some() {
            return;
        }

        let length = bytes.len();
        let hash = xxh3_64(bytes);
        record.add_request(size_of::<A>(), move |real| {
            operation(real, &arguments, length).is_ok_and(|bytes| xxh3_64(&bytes) == hash)
        });
    }

    /// Adds the opening of a System V segment. The kernel owns that, so a playback gets a copy of it at its first use.
    pub(super) fn add_segment(&self, thread: Handle, memory: &SharedMemory, access: c_int) {
        let mut record = self.record();
        let inode = memory.inode().unwrap_or_default();
        let is_new = !record.segments.contains_key(&inode);

        // A session counts its own handles from the other end.
        let unused = Handle::MAX - record.segments.len() as Handle;
        let handle = *record.segments.entry(inode).or_insert(unused);
        if is_new && let Ok(saved) = SavedMemory::save(memory) {
            record.add_request(saved.bytes(), move |real| {
                saved.restore().map(|copy| real.memories.insert(handle, copy)).is_ok()
            });
        }

        record.add_request(0, move |real| {
            let path = real.memories.get(&handle).map(SharedMemory::path);
            path.is_some_and(|path| real.thread(thread).open_for_mapping(&path, access).is_ok())
        });
    }

    /// Adds a turn that has just ended.
    pub(super) fn add_turn(
        &self,
        handle: Handle,
        first_instruction: u64,
        resumption: Resumption,
        trap: Trap,
        thread: &LiveThread,
    ) {
        let record = &mut *self.record();
        if record.unfinished_turn().is_some_and(|turn| turn.handle != handle) {
            record.truncation = Some("a thread was preempted at a random instruction");
        }
        if record.truncation.is_some() {
            return;
        }

        let call = thread.call();
        let shown_uptime = thread.shown_uptime();
        let spin = matches!(trap, Trap::Spin { .. }).then(|| SpinState::of(thread.thread).into());
        if let Some(turn) = record.unfinished_turn() {
            turn.trap = trap;
            turn.call = call;
            turn.shown_uptime = shown_uptime;
            turn.spin = spin;
        } else {
            let program = &mut record.programs[record.program];
            let label = program.threads.iter().find(|label| label.handle == handle);
            let pending = record.pending_instructions.get(&handle).copied().flatten();
            let turn = RecordedTurn {
                time: record.time,
                thread: label.expect("the context has the thread").id,
                threads: program.threads.clone(),
                is_continuation: pending == Some(first_instruction),
                trap,
                entry: record.entries.len(),
                handle,
                resumption: Resumption { watchlist: Watchlist::default(), ..resumption },
                call,
                shown_uptime,
                spin,
            };

            program.turns.push(record.turns.len());
            record.add(RecordedEntry::Turn(record.turns.len()), size_of_val(&turn));
            record.turns.push(turn);
        }

        let pending = record.turns.last().and_then(RecordedTurn::pending_instruction);
        record.pending_instructions.insert(handle, pending);
    }
}
