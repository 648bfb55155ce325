//! The requests of one start of a node, which either the tape or real processes answer.

use std::{
    cell::RefCell,
    hash::{Hash, Hasher},
    panic::resume_unwind,
    rc::Rc,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use harness::{
    Violation,
    guest::{CONFIGURATION, CpuAccount, PrefixCache},
};
use nix::errno::Errno;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    snapshot::Snapshot,
    tape::{Chunk, Tape, TapeEntry, TapePosition},
};
use crate::platform::{
    memory_watch::{MemoryLimit, MemoryWatch},
    processes::{Handle, Processes},
    recording::{Arguments, Recording},
    shared_memory::SharedMemory,
};

/// The size from which a chunk ends. It has about 200 system calls.
const CHUNK_BYTES: usize = 48 << 10;
/// The memory of an entry or of a deferred request, beside its values.
const OVERHEAD_BYTES: usize = 48;
/// The maximum size of the requests that one session defers.
const MAX_BACKLOG_BYTES: usize = 64 << 20;

/// The real time of catching up that is worth a snapshot: at its end, near which other runs leave the tape, and on the way.
/// Snapshots change only the speed of a run, so they may depend on a clock.
const LAST_SNAPSHOT_AFTER: Duration = Duration::from_millis(25);
const SNAPSHOT_INTERVAL: Duration = Duration::from_millis(150);

pub(crate) trait Answer: Clone + PartialEq + Send + Sync + 'static {}

impl<T: Clone + PartialEq + Send + Sync + 'static> Answer for T {}

/// The hash and the size of a session's requests.
#[derive(Default)]
struct RequestHasher {
    position: TapePosition,
    bytes: usize,
}

impl Hasher for RequestHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.position = xxh3_64_with_seed(bytes, self.position);
        self.bytes += bytes.len();
    }

    fn finish(&self) -> u64 {
        self.position
    }
}

/// A step that real processes must still take.
enum Deferred {
    /// It returns whether its answer is that of the tape.
    Request(Box<dyn FnOnce(&mut Processes) -> bool>),
    EndOf(Arc<Chunk>),
}

/// A session's place on the tape.
#[derive(Default)]
struct Playback {
    chunk: Arc<Chunk>,
    next: usize,
    /// The latest chunk with a snapshot, and the steps since then.
    base: Arc<Chunk>,
    backlog: Vec<Deferred>,
}

impl Playback {
    fn answer<T: Answer>(&mut self, position: TapePosition, tape: &Tape) -> Option<T> {
        if self.chunk.entries.get(self.next).is_none_or(|entry| entry.position != position) {
            self.chunk = tape.find(position)?;
            self.next = 0;
        }
        self.next += 1;
        self.chunk.entries[self.next - 1].answer.downcast_ref().cloned()
    }

    /// Returns real processes in the state that the tape has reached, unless they behave otherwise.
    fn catch_up(self, tape: &Tape) -> Option<Processes> {
        let mut real = self
            .base
            .snapshot
            .get()
            .map_or_else(|| Some(Processes::default()), Snapshot::restore)?;
        let last_end = self.backlog.iter().rposition(|step| matches!(step, Deferred::EndOf(_)));
        let mut since = Instant::now();

        for (index, step) in self.backlog.into_iter().enumerate() {
            let worth =
                if Some(index) == last_end { LAST_SNAPSHOT_AFTER } else { SNAPSHOT_INTERVAL };
            match step {
                Deferred::Request(repeat) => repeat(&mut real).then_some(())?,
                Deferred::EndOf(chunk) if since.elapsed() >= worth => {
                    if let Some(snapshot) = Snapshot::take(&real) {
                        let _ = chunk.snapshot.set(snapshot);
                        tape.store(chunk);
                    }
                    since = Instant::now();
                }
                Deferred::EndOf(_) => {}
            }
        }
        Some(real)
    }
}

/// A session's use of the tape. It plays that back, and then records.
struct Head {
    tape: Arc<Tape>,
    requests: RequestHasher,
    playback: Option<Playback>,
    recording: Chunk,
}

impl Head {
    fn end_playback(&mut self, real: &mut Processes) {
        let Some(playback) = &mut self.playback else { return };

        // If this unwinds, the session stays without processes, and the run is repeated without the cache.
        *real = std::mem::take(playback).catch_up(&self.tape).unwrap_or_else(|| {
            resume_unwind(Box::new(Violation::new(
                CONFIGURATION,
                "a program differs from its cached run",
            )))
        });
        self.playback = None;
    }

    fn end_chunk(&mut self) {
        self.recording.entries.shrink_to_fit();
        self.tape.store(Arc::new(std::mem::take(&mut self.recording)));
    }
}

impl Drop for Head {
    fn drop(&mut self) {
        self.end_chunk();
    }
}

struct SessionState {
    real: Processes,
    memory_watch: MemoryWatch,
    head: Option<Head>,
    recording: Option<Recording>,
    last_handle: Handle,
    cpu_account: Option<CpuAccount>,
    /// The part of the processes' CPU time that has been charged.
    charged: Duration,
}

impl Drop for SessionState {
    fn drop(&mut self) {
        self.memory_watch.clear();
        self.real.kill_all();
        self.charge_cpu_time();
    }
}

impl SessionState {
    /// Answers a request from the tape, or else by `perform`.
    fn answer<T: Answer>(
        &mut self,
        request: impl Hash,
        perform: impl FnOnce(&mut Processes) -> T,
    ) -> T {
        // Processes that their limit has killed give wrong answers, which must reach neither the kernel nor the tape.
        let perform = |real: &mut Processes| {
            let answer = self.memory_watch.guard(real, perform);
            self.memory_watch.check();
            answer
        };

        let Some(head) = &mut self.head else { return perform(&mut self.real) };
        request.hash(&mut head.requests);
        head.requests.bytes += OVERHEAD_BYTES + size_of::<T>();
        let position = head.requests.position;

        let playback = head.playback.as_mut().filter(|_| head.requests.bytes < MAX_BACKLOG_BYTES);
        if let Some(answer) = playback.and_then(|it| it.answer(position, &head.tape)) {
            return answer;
        }

        head.end_playback(&mut self.real);
        let answer = perform(&mut self.real);
        head.recording.entries.push(TapeEntry { position, answer: Box::new(answer.clone()) });
        head.recording.bytes += OVERHEAD_BYTES + size_of::<T>();
        answer
    }

    fn charge_cpu_time(&mut self) {
        let used = self.real.cpu_time();
        if let Some(account) = &self.cpu_account {
            account.charge(used.saturating_sub(self.charged));
        }
        self.charged = used;
    }

    fn backlog(&mut self) -> Option<&mut Vec<Deferred>> {
        Some(&mut self.head.as_mut()?.playback.as_mut()?.backlog)
    }
}

/// The gate to the real resources of one start of a node.
///
/// An operation is a plain function, so it can capture nothing that the hash of its request would miss.
#[derive(Clone)]
pub(crate) struct Session(Rc<RefCell<SessionState>>);

impl Session {
    pub(crate) fn new(cache: Option<&PrefixCache>, memory_limit: MemoryLimit) -> Self {
        let head = cache.map(|cache| Head {
            tape: cache.contents(),
            requests: RequestHasher::default(),
            playback: Some(Playback::default()),
            recording: Chunk::default(),
        });
        Self(Rc::new(RefCell::new(SessionState {
            real: Processes::default(),
            memory_watch: MemoryWatch::new(memory_limit),
            head,
            recording: None,
            last_handle: 0,
            cpu_account: None,
            charged: Duration::ZERO,
        })))
    }

    /// Records all requests, for a debugger. There must have been none.
    pub(crate) fn begin_recording(&self) {
        self.leave_cache();
        self.0.borrow_mut().recording = Some(Recording::default());
    }

    pub(crate) fn recording(&self) -> Option<Recording> {
        self.0.borrow().recording.clone()
    }

    /// Counts a System V segment for the limit on its memory.
    pub(crate) fn watch_segment(&self, memory: &SharedMemory) {
        self.0.borrow().memory_watch.add_segment(memory);
    }

    /// Describes the use of memory for which its processes have been killed, if they have.
    pub(crate) fn memory_excess(&self) -> Option<String> {
        self.0.borrow().memory_watch.excess().cloned()
    }

    /// Sets where the CPU time of its processes goes from now on.
    pub(crate) fn set_cpu_account(&self, account: Option<CpuAccount>) {
        let mut state = self.0.borrow_mut();
        state.charge_cpu_time();
        state.cpu_account = account;
    }

    pub(in crate::platform) fn new_handle(&self) -> Handle {
        let mut state = self.0.borrow_mut();
        state.last_handle += 1;
        state.last_handle
    }

    /// Makes a request that has an effect and an answer.
    pub(in crate::platform) fn ask<A: Arguments, T: Answer>(
        &self,
        arguments: A,
        operation: fn(&mut Processes, &A) -> T,
    ) -> T {
        let mut state = self.0.borrow_mut();
        let answer = state.answer((operation, &arguments), |real| operation(real, &arguments));

        if let Some(recording) = &state.recording {
            recording.add_request(arguments, operation, answer.clone());
        } else if let Some(backlog) = state.backlog() {
            let expected = answer.clone();
            backlog.push(Deferred::Request(Box::new(move |real| {
                operation(real, &arguments) == expected
            })));
        }
        answer
    }

    /// Makes a request of a recorded session. The caller adds it to the recording, in another form.
    pub(in crate::platform) fn perform<T: Answer>(
        &self,
        operation: impl FnOnce(&mut Processes) -> T,
    ) -> T {
        let mut state = self.0.borrow_mut();
        assert!(state.head.is_none(), "a recorded session has no tape");
        state.answer((), operation)
    }

    /// Makes a request that has no effect. Real processes that catch up need not repeat it.
    pub(in crate::platform) fn peek<A: Hash, T: Answer>(
        &self,
        arguments: A,
        operation: fn(&Processes, &A) -> T,
    ) -> T {
        self.0.borrow_mut().answer((operation, &arguments), |real| operation(real, &arguments))
    }

    /// Like [`peek`](Self::peek), for a request that fills `bytes`.
    pub(in crate::platform) fn read<A: Arguments>(
        &self,
        arguments: A,
        bytes: &mut [u8],
        operation: fn(&Processes, &A, usize) -> Result<Vec<u8>, Errno>,
    ) -> Result<(), Errno> {
        let length = bytes.len();
        let answer = self
            .0
            .borrow_mut()
            .answer((operation, &arguments, length), |real| operation(real, &arguments, length))?;

        if let Some(recording) = &self.0.borrow().recording {
            recording.add_read(arguments, operation, &answer);
        }
        self.charge(length);
        bytes.copy_from_slice(&answer);
        Ok(())
    }

    /// Makes a request that has no answer. It needs no process, so a node that is killed on the tape never has one.
    pub(in crate::platform) fn post<A: Arguments>(
        &self,
        arguments: A,
        operation: fn(&mut Processes, &A),
    ) {
        let mut state = self.0.borrow_mut();
        if let Some(head) = &mut state.head {
            (operation, &arguments).hash(&mut head.requests);
        }

        let Some(backlog) = state.backlog() else {
            let SessionState { real, memory_watch, recording, .. } = &mut *state;
            memory_watch.guard(real, |real| operation(real, &arguments));
            if let Some(recording) = recording {
                recording.add_request(arguments, operation, ());
            }
            return;
        };
        backlog.push(Deferred::Request(Box::new(move |real| {
            operation(real, &arguments);
            true
        })));
    }

    /// Counts the heap memory of the latest answer.
    pub(in crate::platform) fn charge(&self, bytes: usize) {
        if let Some(head @ Head { playback: None, .. }) = &mut self.0.borrow_mut().head {
            head.recording.bytes += bytes;
        }
    }

    /// Notes that a snapshot could capture the state after the latest answer.
    pub(in crate::platform) fn allow_snapshot(&self) {
        let Some(head) = &mut self.0.borrow_mut().head else { return };
        match &mut head.playback {
            None if head.recording.bytes >= CHUNK_BYTES => head.end_chunk(),
            Some(playback) if playback.next == playback.chunk.entries.len() => {
                if playback.chunk.snapshot.get().is_some() {
                    playback.base = playback.chunk.clone();
                    playback.backlog.clear();
                    head.requests.bytes = 0;
                } else {
                    playback.backlog.push(Deferred::EndOf(playback.chunk.clone()));
                }
            }
            _ => {}
        }
    }

    /// Marks a point between two steps from which many runs go on, and takes its snapshot at once.
    pub(crate) fn checkpoint(&self) {
        self.ask((), |_, ()| ());

        if let SessionState { real, head: Some(head @ Head { playback: None, .. }), .. } =
            &mut *self.0.borrow_mut()
        {
            head.recording.snapshot = Snapshot::take(real).map(OnceLock::from).unwrap_or_default();
            head.end_chunk();
        }
        self.allow_snapshot();
    }

    /// Marks a checkpoint after which no two runs are alike, and leaves the cache. Returns whether that has restored a snapshot.
    pub(crate) fn branch(&self) -> bool {
        self.checkpoint();
        let has_snapshot = |head: &Head| {
            head.playback.as_ref().is_some_and(|playback| playback.base.snapshot.get().is_some())
        };
        let is_restored = self.0.borrow().head.as_ref().is_some_and(has_snapshot);

        self.leave_cache();
        is_restored
    }

    /// Leaves the cache, and lends the real processes to an operation that is not part of the run.
    pub(in crate::platform) fn inspect<T>(&self, operation: impl FnOnce(&Processes) -> T) -> T {
        self.leave_cache();
        operation(&self.0.borrow().real)
    }

    /// Like [`inspect`](Self::inspect), for an operation that makes real calls. It must leave no trace in the processes.
    pub(in crate::platform) fn inspect_mut<T>(
        &self,
        operation: impl FnOnce(&mut Processes) -> T,
    ) -> T {
        self.leave_cache();
        operation(&mut self.0.borrow_mut().real)
    }

    /// Goes on with real processes, and records nothing more.
    pub(crate) fn leave_cache(&self) {
        let SessionState { real, head, .. } = &mut *self.0.borrow_mut();
        if let Some(head) = head {
            head.end_playback(real);
        }
        *head = None;
    }
}

#[cfg(test)]
mod tests {
    use std::{
        cell::Cell,
        panic::{AssertUnwindSafe, catch_unwind},
    };

    use super::*;

    thread_local! {
        static PERFORMED: Cell<u32> = const { Cell::new(0) };
    }

    /// Its answer differs each time that it is really performed.
    static COUNT: fn(&mut Processes, &char) -> u32 = |_, _| PERFORMED.replace(PERFORMED.get() + 1);

    fn session_of(cache: &PrefixCache) -> Session {
        let limit = MemoryLimit { bytes: u64::MAX, subject: String::new(), remedy: String::new() };
        Session::new(Some(cache), limit)
    }

    #[test]
    fn session_goes_on_from_the_checkpoint_of_another() {
        let cache = PrefixCache::default();
        let answers = ['b', 'b', 'c'].map(|last| {
            let session = session_of(&cache);
            let first = session.ask('a', COUNT);
            session.checkpoint();
            [first, session.ask(last, COUNT)]
        });
        assert_eq!(answers, [[0, 1], [0, 1], [0, 2]]);
    }

    #[test]
    fn answer_that_differs_while_catching_up_ends_the_run() {
        let cache = PrefixCache::default();
        session_of(&cache).ask('a', COUNT);
        let session = session_of(&cache);
        session.ask('a', COUNT);

        let error = catch_unwind(AssertUnwindSafe(|| session.ask('b', COUNT))).unwrap_err();
        assert_eq!(error.downcast_ref::<Violation>().unwrap().property, CONFIGURATION);
    }
}
