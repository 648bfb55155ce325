//! The machine as it is: sockets of the system, and threads.

use std::{
    fs::File,
    future::{Ready, pending, ready},
    pin::pin,
    sync::mpsc::sync_channel,
    task::{Context, Waker},
    thread,
    time::{Duration, SystemTime},
};

use anyhow::{Context as _, Result};
use rustix::{
    io::Errno,
    net::{SocketFlags, accept_with, listen, sockopt},
};
pub use tokio::{
    net::{TcpListener, TcpStream, lookup_host},
    sync::watch,
    task::JoinSet,
};
use tracing::error;

pub use crate::journal::directory::Folder;
use crate::{
    core::record::RecordRef,
    journal::{directory::is_at, format::Pending, log::Settings},
    node::durability::group_commit::{Commit, Taken, Wait},
};

/// What was sent and is not confirmed for so long breaks a link. The system alone would try for a quarter of an
/// hour, more and more seldom, also when the network has healed long since.
const UNCONFIRMED: Duration = Duration::from_secs(5);
/// When a link has been silent for so long, the system asks whether the other side is there.
const SILENT: Duration = Duration::from_secs(5);
/// Between two such questions, and how many are asked.
const ASK_EVERY: Duration = Duration::from_secs(2);
const ASKED: u32 = 3;
/// Connections that wait to be accepted. The system may allow fewer (`net.core.somaxconn`).
const MOST_WAITING: i32 = 4_096;
/// Connections that are closed at a time.
const MOST_AT_ONCE: usize = 10_000;

/// Sees to it that a link which the network broke is not taken for one that stands.
///
/// # Errors
///
/// The system has no such options.
pub fn notice_silence(stream: &TcpStream) -> std::io::Result<()> {
    let unconfirmed_ms = u32::try_from(UNCONFIRMED.as_millis()).expect("it is short");
    sockopt::set_tcp_user_timeout(stream, unconfirmed_ms)?;
    sockopt::set_tcp_keepidle(stream, SILENT)?;
    sockopt::set_tcp_keepintvl(stream, ASK_EVERY)?;
    sockopt::set_tcp_keepcnt(stream, ASKED)?;
    sockopt::set_socket_keepalive(stream, true)?;
    Ok(())
}

/// When a client has been silent for so long, the system asks whether it is there, and so often then: as redis-server does.
const IDLE: Duration = Duration::from_secs(300);
const IDLE_ASK_EVERY: Duration = Duration::from_secs(100);

/// Sees to it that the connection of a client that is gone without a word ends. One that only does not read is left alone.
///
/// # Errors
///
/// The system has no such options.
pub fn notice_absence(stream: &TcpStream) -> std::io::Result<()> {
    sockopt::set_tcp_keepidle(stream, IDLE)?;
    sockopt::set_tcp_keepintvl(stream, IDLE_ASK_EVERY)?;
    sockopt::set_tcp_keepcnt(stream, ASKED)?;
    sockopt::set_socket_keepalive(stream, true)?;
    Ok(())
}

/// Lets many connections wait to be accepted: all clients of a member that ended may come at once. Of what comes beyond, the
/// system drops the first packet, and the client tries again only after a second.
///
/// # Errors
///
/// The system refuses.
pub fn expect_many(listener: &TcpListener) -> std::io::Result<()> {
    Ok(listen(listener, MOST_WAITING)?)
}

/// Closes all connections that wait to be accepted. Whether none is left.
pub fn close_waiting(listener: &TcpListener) -> bool {
    for _ in 0..MOST_AT_ONCE {
        match accept_with(listener, SocketFlags::CLOEXEC) {
            Ok(connection) => drop(connection),
            Err(Errno::INTR | Errno::CONNABORTED) => {}
            Err(why) => return why == Errno::WOULDBLOCK,
        }
    }
    false
}

/// Runs two things beside each other: one makes parts, the other takes them.
pub fn piped<T: Send, R>(
    make: impl FnOnce(&mut dyn FnMut(T)) -> R,
    mut take: impl FnMut(T) + Send,
) -> R {
    let (send, receive) = sync_channel::<T>(16);
    thread::scope(|scope| {
        let taker = scope.spawn(move || receive.into_iter().for_each(&mut take));
        let made = make(&mut |part| {
            send.send(part).expect("the other thread takes until this one ends");
        });
        drop(send);
        taker.join().expect("taking parts does not panic");
        made
    })
}

/// Runs work that blocks, such as file I/O, off the runtime's workers. It runs to its end even if the future is dropped.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(|error| error.try_into_panic()) {
        Ok(done) => done,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and is about to drop the caller.
        Err(Err(_)) => pending().await,
    }
}

/// Whether an open file still has this name in the directory.
pub fn is_in_place(folder: &Folder, name: &str, file: &File) -> bool {
    is_at(file, &folder.path().join(name))
}

/// What runs in a thread of its own.
#[derive(Debug)]
pub struct Beside(thread::JoinHandle<()>);

impl Beside {
    /// Starts it. What it waits for it waits for with [`take`] and [`rest`] only: they block this thread.
    ///
    /// # Errors
    ///
    /// There can be no thread.
    pub fn start(name: &str, run: impl Future<Output = ()> + Send + 'static) -> Result<Self> {
        let run = move || {
            let ended = pin!(run).poll(&mut Context::from_waker(Waker::noop()));
            assert!(ended.is_ready(), "it waits for something else");
        };
        let thread = thread::Builder::new().name(name.into()).spawn(run);
        Ok(Self(thread.with_context(|| format!("there can be no thread for the {name}"))?))
    }

    /// Waits until it is done.
    pub async fn ended(self) {
        let joined = tokio::task::spawn_blocking(|| self.0.join()).await;
        if !matches!(joined, Ok(Ok(()))) {
            error!("a thread panicked");
        }
    }
}

/// Takes what waits for the journal. Blocks the thread while it has to wait.
pub fn take(commit: &Commit, into: &mut Pending, wait: Wait) -> Ready<Taken> {
    ready(commit.take(into, wait))
}

/// The disk says itself how long it takes.
pub fn disk_works() -> Ready<()> {
    ready(())
}

/// The text of a file under `/proc`, or an empty one.
pub fn read_proc(name: &str) -> String {
    std::fs::read_to_string(format!("/proc/{name}")).unwrap_or_default()
}

/// The wall clock.
pub fn wall_clock() -> SystemTime {
    SystemTime::now()
}

/// Waits. Blocks the thread.
pub fn rest(time: Duration) -> Ready<()> {
    thread::sleep(time);
    ready(())
}

/// A node writes a record into its journal: nobody looks.
pub fn appended(_: &RecordRef<'_>) {}

/// What a journal is like.
pub fn journal() -> Settings {
    Settings::default()
}

/// Ends the process at once.
pub async fn exit() {
    std::process::exit(1)
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn many_clients_may_come_before_one_is_taken() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        expect_many(&listener).unwrap();
        let allowed = std::fs::read_to_string("/proc/sys/net/core/somaxconn");
        let allowed = allowed.map_or(128, |text| text.trim().parse().unwrap());
        let address = listener.local_addr().unwrap();
        // Nobody takes them: one that is dropped never gets through.
        let come = |_| TcpStream::connect_timeout(&address, Duration::from_secs(10)).unwrap();
        let clients: Vec<TcpStream> = (0..allowed.min(500)).map(come).collect();
        drop(clients);
    }
}
