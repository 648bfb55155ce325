//! The watchdog: detects process pauses and hung disks, and discards connections that predate a pause.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use tracing::warn;

use crate::{
    core::time::Micros,
    server::{
        platform::{Beside, TcpListener, close_waiting, rest},
        state::Door,
    },
};

/// Polls of the clocks per pause threshold, so that an idle process does not look paused.
const LOOKS: u32 = 10;

/// A disk that does not respond for this long is reported as hung.
const HANGS: Duration = Duration::from_secs(5);

/// Polls the clocks for as long as the process state exists.
///
/// The polling has its own thread, so a busy worker is not mistaken for a paused process.
pub async fn look(door: Weak<Door>) {
    let Some(after) = door.upgrade().map(|door| door.settings.node.pause_after) else { return };
    let period = (after.duration() / LOOKS).max(Duration::from_millis(1));
    let on_thread = door.clone();
    let detector = async move {
        while poll(&on_thread) {
            rest(period).await;
        }
    };
    if let Err(error) = Beside::start("pause detector", detector) {
        warn!(
            error = format!("{error:#}"),
            "failed to start the pause detector thread; polling on a worker"
        );
        while poll(&door) {
            tokio::time::sleep(period).await;
        }
    }
}

/// Checks for a pause and for a hung disk. Returns false once the process state is gone.
fn poll(door: &Weak<Door>) -> bool {
    let Some(door) = door.upgrade() else { return false };
    door.look();
    if let Some(server) = door.node() {
        server.node.look();
        server.node.give_up_if_stuck();
        warn_if_stuck(server.node.waits_for_journal());
    }
    true
}

/// Warns about a hung disk. The journal writer cannot, because it is the one that is blocked.
fn warn_if_stuck(waits: Option<Micros>) {
    if let Some(waits) = waits.filter(|waits| waits.duration() >= HANGS) {
        warn!(
            cause = "disk hung",
            seconds = waits.duration().as_secs(),
            "disk is not responding; acknowledging nothing until it does"
        );
    }
}

/// Discards connections that may predate the end of a pause. The kernel completes connections and buffers their
/// requests even while the process is paused, so one that is accepted after a pause may be older.
pub struct Taking {
    listener: Arc<TcpListener>,
    /// The pause count at which the listen backlog was last emptied. `None` if that failed.
    since: Option<u64>,
}

impl Taking {
    /// Creates the filter of a process that has not been paused yet.
    pub fn new(listener: Arc<TcpListener>) -> Self {
        Self { listener, since: Some(0) }
    }

    /// Closes the connections in the backlog, if there was a pause since the last call.
    pub fn close_old(&mut self, door: &Door) {
        let pauses = Some(door.look());
        if self.since != pauses {
            // Any connection made from here on is newer than the pause.
            self.since = if close_waiting(&self.listener) { pauses } else { None };
        }
    }

    /// Returns the number of pauses before a connection that was just accepted. Returns `None` if it may predate the
    /// end of the last pause: the caller must close it, as this does with the rest of the backlog.
    pub fn pauses_before(&mut self, door: &Door) -> Option<u64> {
        let before = self.since;
        self.close_old(door);
        self.since.filter(|_| self.since == before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{node::config::NodeConfig, server::lifecycle::socketless};

    #[tokio::test]
    async fn blocked_worker_is_not_mistaken_for_a_paused_process() {
        let config = NodeConfig::default();
        let blocked_for = config.pause_after.duration() * 3 / 2;
        let (server, _) = socketless::first_of(1, 1, config).unwrap();
        let before = (server.door.look(), server.node.look());
        tokio::spawn(look(Arc::downgrade(&server.door)));
        tokio::task::yield_now().await;
        std::thread::sleep(blocked_for);
        assert_eq!((server.door.look(), server.node.look()), before);
    }
}
