//! What a server does so that it notices when it stood still, and so that nothing is run that clients sent before.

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

/// So often within the shortest pause the clocks are looked at, also when nothing else happens.
const LOOKS: u32 = 10;

/// A disk that does not answer for so long hangs.
const HANGS: Duration = Duration::from_secs(5);

/// Polls the clocks for as long as the door exists.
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

/// Checks for a pause and for a hanging disk. Returns false once the door is gone.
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

/// Says when the disk hangs: the thread that writes the journal cannot.
fn warn_if_stuck(waits: Option<Micros>) {
    if let Some(waits) = waits.filter(|waits| waits.duration() >= HANGS) {
        warn!(
            cause = "the disk hangs",
            "the disk has not answered for {} s; until it does, this node acknowledges nothing",
            waits.duration().as_secs()
        );
    }
}

/// Knows since which pause there are the connections that clients made. The system takes them also for a process
/// that stands still, with what is sent over them: those that are accepted after a pause may be of before its end.
pub struct Taking {
    listener: Arc<TcpListener>,
    /// What is accepted was made after so many pauses. None: that is not known.
    since: Option<u64>,
}

impl Taking {
    /// A process that has just started had no pause.
    pub fn new(listener: Arc<TcpListener>) -> Self {
        Self { listener, since: Some(0) }
    }

    /// Closes what waits, if there was a pause since this was last called.
    pub fn close_old(&mut self, door: &Door) {
        let pauses = Some(door.look());
        if self.since != pauses {
            // What is made from now on, after the look, is new.
            self.since = if close_waiting(&self.listener) { pauses } else { None };
        }
    }

    /// After how many pauses a connection was made that has just been accepted. None: perhaps before the last
    /// one ended, and it is to be closed; so are all that waited with it.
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
