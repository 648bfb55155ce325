//! Stops a thread between its last panic and the abort of the process.
//!
//! The thread cannot wait in the panic hook, because std holds a lock there, which the test runner takes before it
//! exits. After the hook, std only writes a line to the standard error, and aborts. So the standard error becomes a
//! full socket until that write has blocked. The write keeps its socket, and never returns.

use std::{
    fs,
    io::{self, Write as _},
    mem::forget,
    os::{fd::AsFd as _, unix::net::UnixStream},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use rustix::stdio::dup2_stderr;

/// The time that the thread gets to reach its write, on a system that does not show the state of a thread.
const GRACE_PERIOD: Duration = Duration::from_secs(1);

/// The progress of a thread toward its last write, and of its supervisor.
#[derive(Default)]
struct Handshake {
    is_redirected: AtomicBool,
    /// Whether the thread has seen that, and goes on to its write.
    is_released: AtomicBool,
}

/// Makes the current thread block forever at its next write to the standard error, which must follow at once. Another
/// thread then calls `on_blocked`.
pub(super) fn block_before_abort(on_blocked: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let socket = full_socket()?;
    let this_thread = fs::canonicalize("/proc/thread-self").ok();
    let handshake = Arc::<Handshake>::default();

    let shared = handshake.clone();
    let supervisor = thread::Builder::new().spawn(move || {
        if redirect_until_blocked(&socket, this_thread.as_deref(), &shared).is_ok() {
            on_blocked();
        }
    })?;

    // From here on, this thread must not sleep before its write.
    while !handshake.is_redirected.load(Ordering::SeqCst) && !supervisor.is_finished() {
        thread::yield_now();
    }
    handshake.is_released.store(true, Ordering::SeqCst);

    // Detaching may take a lock.
    forget(supervisor);
    Ok(())
}

/// Redirects the standard error to `socket` until the thread with this directory in `/proc` has blocked on it.
fn redirect_until_blocked(
    socket: &UnixStream,
    thread: Option<&Path>,
    handshake: &Handshake,
) -> io::Result<()> {
    // Other threads take this lock to write, and the last line before an abort does not. It also keeps two redirections
    // apart, so that neither takes the other's socket for the original.
    let stderr = io::stderr().lock();
    let original = stderr.as_fd().try_clone_to_owned()?;
    dup2_stderr(socket)?;

    handshake.is_redirected.store(true, Ordering::SeqCst);
    while !handshake.is_released.load(Ordering::SeqCst) {
        thread::yield_now();
    }
    match thread {
        Some(directory) => wait_until_asleep(directory),
        None => thread::sleep(GRACE_PERIOD),
    }
    Ok(dup2_stderr(&original)?)
}

/// Returns a socket on which every write blocks.
fn full_socket() -> io::Result<UnixStream> {
    let (mut socket, peer) = UnixStream::pair()?;
    forget(peer);

    socket.set_nonblocking(true)?;
    while socket.write(&[0; 4_096]).is_ok() {}
    while socket.write(&[0]).is_ok() {}
    socket.set_nonblocking(false)?;
    Ok(socket)
}

/// Waits until the thread with this directory in `/proc` is in an interruptible sleep.
fn wait_until_asleep(directory: &Path) {
    let is_awake = |status: String| !status.lines().any(|line| line.starts_with("State:\tS"));
    while fs::read_to_string(directory.join("status")).is_ok_and(is_awake) {
        thread::yield_now();
    }
}
