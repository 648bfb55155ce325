//! The clocks and the randomness that std and other libraries take from the operating system, during a run with hooks.
//!
//! The crate `hooks` replaces the C library's functions, and calls the ones here. The state belongs to the run's
//! thread, so every other thread sees the real system. It has no destructor, because a hook may be called while a
//! thread ends.

use std::{
    cell::{Cell, RefCell},
    hash::{BuildHasher as _, RandomState},
    time::{Duration, SystemTime},
};

use super::random::derive_seed;

/// The monotonic clock at the start of a run. Code may subtract from an `Instant`, which panics below zero.
const MONOTONIC_ORIGIN: Duration = Duration::from_secs(1 << 24);

/// The proof that a test links the crate `hooks`. See `Sim::hooks`.
#[derive(Clone, Copy, Debug)]
pub struct Hooks(());

impl Hooks {
    #[doc(hidden)]
    pub const LINKED: Self = Self(());
}

/// A use of the real machine by a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Escape {
    /// It has changed the file at this path.
    FileChange(String),
    /// It has read the file at this path.
    FileRead(String),
    /// It has opened a socket.
    Socket,
    /// It has started a thread.
    Thread,
    /// It has started a process.
    Process,
}

/// What a run's thread sees of the system.
#[derive(Clone, Copy)]
pub struct Ambient {
    seed: u64,
    wall: Duration,
    monotonic: Duration,
    /// Each step has a stream of its own, so a library that draws once in a process disturbs no later step.
    steps: u64,
    draws: u64,
    /// Whether a node's code is running, and not the harness's or a callback.
    is_in_node: bool,
}

thread_local! {
    static AMBIENT: Cell<Option<Ambient>> = const { Cell::new(None) };
    static ESCAPES: RefCell<Vec<Escape>> = const { RefCell::new(Vec::new()) };
}

/// The maximum number of distinct escapes that one step records.
const MAX_ESCAPES: usize = 8;

fn update<T>(change: impl FnOnce(&mut Ambient) -> T) -> Option<T> {
    let mut ambient = AMBIENT.get()?;
    let result = change(&mut ambient);
    AMBIENT.set(Some(ambient));
    Some(result)
}

/// Returns the wall clock of the current node, as the time since the Unix epoch, or `None` outside a run with hooks.
#[inline]
pub fn wall_clock() -> Option<Duration> {
    Some(AMBIENT.get()?.wall)
}

/// Like [`wall_clock`], for the monotonic clock.
#[inline]
pub fn monotonic_clock() -> Option<Duration> {
    Some(MONOTONIC_ORIGIN + AMBIENT.get()?.monotonic)
}

/// Returns the next random bytes of the run, or `None` outside a run with hooks.
pub fn random_bytes() -> Option<[u8; 8]> {
    update(|ambient| {
        ambient.draws += 1;
        derive_seed([ambient.seed, ambient.steps, ambient.draws]).to_le_bytes()
    })
}

/// Returns whether this thread is in a run with hooks.
#[inline]
pub fn is_active() -> bool {
    AMBIENT.get().is_some()
}

/// Records a use of the real machine, if a node's code is making it.
pub fn report(escape: impl FnOnce() -> Option<Escape>) {
    if AMBIENT.get().is_some_and(|ambient| ambient.is_in_node) {
        record_escapes(escape());
    }
}

pub fn record_escapes(new: impl IntoIterator<Item = Escape>) {
    let _ = ESCAPES.try_with(|escapes| {
        let mut escapes = escapes.borrow_mut();
        for escape in new {
            let has_capacity =
                escapes.len() < MAX_ESCAPES || !matches!(escape, Escape::FileRead(_));
            if has_capacity && !escapes.contains(&escape) && escapes.len() < 2 * MAX_ESCAPES {
                escapes.push(escape);
            }
        }
    });
}

/// Makes this thread, which must be new, follow a seed.
pub fn begin_run(seed: u64, wall: Duration) {
    let ambient =
        Ambient { seed, wall, monotonic: Duration::ZERO, steps: 0, draws: 0, is_in_node: false };
    AMBIENT.set(Some(ambient));
    // std draws the keys of a thread's hash maps once.
    let _ = RandomState::new();
}

/// Replaces the state of this thread, and returns the previous one.
pub fn replace(ambient: Option<Ambient>) -> Option<Ambient> {
    AMBIENT.replace(ambient)
}

/// Begins a step of a node with these clocks.
pub fn begin_step(wall: Duration, monotonic: Duration) {
    update(|ambient| {
        let steps = ambient.steps + 1;
        *ambient = Ambient { wall, monotonic, steps, draws: 0, is_in_node: true, ..*ambient };
    });
}

/// Ends a step, and returns its escapes.
pub fn end_step() -> Vec<Escape> {
    update(|ambient| ambient.is_in_node = false);
    ESCAPES.take()
}

/// Runs the harness's own code in a step. Its use of the real machine is not an escape.
pub fn exempt<T>(action: impl FnOnce() -> T) -> T {
    let was_in_node = update(|ambient| std::mem::take(&mut ambient.is_in_node));
    let result = action();
    update(|ambient| ambient.is_in_node = was_in_node == Some(true));
    result
}

/// Returns whether std's clock and hash maps follow a seed in this program.
pub fn hooks_work() -> bool {
    const WALL: Duration = Duration::from_secs(1);
    let probe = || {
        begin_run(0, WALL);
        (SystemTime::now(), RandomState::new().hash_one(0))
    };
    let [first, second] = [(); 2].map(|()| std::thread::spawn(probe).join().ok());
    first == second && first.is_some_and(|(now, _)| now == SystemTime::UNIX_EPOCH + WALL)
}
