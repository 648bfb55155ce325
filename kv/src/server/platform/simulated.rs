//! The machine in the simulation: pipes in place of sockets, and tasks in place of threads.

use std::{
    cell::{Cell, RefCell},
    future::{pending, poll_fn},
    time::{Duration, Instant},
};

use anyhow::Result;
use tokio::{
    task::JoinHandle,
    time::{sleep, timeout},
};

pub use super::simulated_disk::{Folder, is_in_place, lose_power};
pub use crate::simnet::{JoinSet, TcpListener, TcpStream, lookup_host, wall_clock, watch};
use crate::{
    core::{
        record::{Record, RecordRef},
        types::Key,
    },
    journal::{format::Pending, log::Settings},
    node::durability::group_commit::{Commit, Taken, Wait},
    simnet,
};

/// The simulated network always notices.
///
/// # Errors
///
/// None.
pub fn notice_silence(_: &TcpStream) -> std::io::Result<()> {
    Ok(())
}

/// The simulated network always notices.
///
/// # Errors
///
/// None.
pub fn notice_absence(_: &TcpStream) -> std::io::Result<()> {
    Ok(())
}

/// All that come may wait here.
///
/// # Errors
///
/// None.
pub fn expect_many(_: &TcpListener) -> std::io::Result<()> {
    Ok(())
}

/// Closes all connections that wait to be accepted. Whether none is left.
pub fn close_waiting(listener: &TcpListener) -> bool {
    listener.close_waiting();
    true
}

/// Makes parts and takes them, by turns.
pub fn piped<T: Send, R>(
    make: impl FnOnce(&mut dyn FnMut(T)) -> R,
    mut take: impl FnMut(T) + Send,
) -> R {
    make(&mut take)
}

/// Runs work that blocks. It takes no simulated time, so it runs in place.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    work()
}

/// What runs as a task of its own.
#[derive(Debug)]
pub struct Beside(JoinHandle<()>);

impl Beside {
    /// Starts it.
    ///
    /// # Errors
    ///
    /// None.
    pub fn start(_: &str, run: impl Future<Output = ()> + Send + 'static) -> Result<Self> {
        Ok(Self(tokio::spawn(run)))
    }

    /// Waits until it is done.
    pub async fn ended(self) {
        self.0.await.expect("the journal does not panic");
    }
}

/// Takes what waits for the journal.
pub async fn take(commit: &Commit, into: &mut Pending, wait: Wait) -> Taken {
    let is_due = || poll_fn(|cx| commit.poll_due(cx));
    let then = match wait {
        Wait::Not | Wait::TakeAll => wait,
        Wait::AtMost(most) => {
            // Where the time is over it takes what there is.
            _ = timeout(most, is_due()).await;
            Wait::TakeAll
        }
        Wait::ForEver => {
            is_due().await;
            Wait::Not
        }
    };
    commit.take(into, then)
}

/// A disk takes its time between a write and its sync: the power may fail there.
pub async fn disk_works() {
    sleep(simnet::disk().sync_time).await;
}

/// Waits.
pub async fn rest(time: Duration) {
    sleep(time).await;
}

thread_local! {
    static JOURNAL: Cell<Option<Settings>> = const { Cell::new(None) };
}

/// Says what journals are like that begin in this thread: with small segments they are soon used again.
pub fn set_journal(settings: Option<Settings>) {
    JOURNAL.set(settings);
}

/// What a journal is like.
pub fn journal() -> Settings {
    JOURNAL.get().unwrap_or_default()
}

/// A record that a node wrote into its journal.
#[derive(Clone, Debug)]
pub struct Written {
    /// When.
    pub at: Instant,
    /// Its key.
    pub key: Key,
    /// What was written.
    pub record: Record,
}

thread_local! {
    static WRITTEN: RefCell<Vec<Written>> = const { RefCell::new(Vec::new()) };
}

/// A node writes a record into its journal: it is kept for [`written`].
pub fn appended(record: &RecordRef<'_>) {
    let written = Written { at: Instant::now(), key: record.key(), record: record.record() };
    WRITTEN.with_borrow_mut(|all| all.push(written));
}

/// All records that nodes of this thread wrote into their journals, in order. They are forgotten then.
pub fn written() -> Vec<Written> {
    WRITTEN.take()
}

/// Ends the process at once.
pub async fn exit() {
    simnet::end_process();
    pending().await
}

/// A simulated machine has no `/proc`: the host's would make runs differ.
pub fn read_proc(_: &str) -> String {
    String::new()
}
