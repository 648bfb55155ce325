//! SIGINT and SIGTERM, which request that a command end in good order.
//!
//! The first signal only sets a flag, which long work polls. A later one ends the process at once. Only a command line
//! catches signals, and only on Unix.

use std::{
    fmt,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

/// A shell adds this to the number of a fatal signal.
const EXIT_CODE_BASE: u8 = 128;

/// The number of the signal that has arrived, or 0.
static RECEIVED: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);
/// Whether the next signal ends the process.
static IS_FATAL: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);
/// Whether a debugger's session handles the signals.
static IS_YIELDED: AtomicBool = AtomicBool::new(false);

/// A signal that interrupts a command. It is displayed by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signal {
    number: u8,
    name: &'static str,
}

/// POSIX fixes these numbers.
const SIGNALS: [Signal; 2] =
    [Signal { number: 2, name: "SIGINT" }, Signal { number: 15, name: "SIGTERM" }];

impl Signal {
    /// Returns the exit code of a command that it has interrupted: 128 and its number.
    pub fn exit_code(self) -> u8 {
        EXIT_CODE_BASE + self.number
    }
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// While it exists, the first signal is only recorded. A process has at most one at a time.
#[must_use = "signals end the process again once it is dropped"]
#[non_exhaustive]
pub struct SignalGuard;

impl Drop for SignalGuard {
    fn drop(&mut self) {
        // A handler cannot be removed. After a signal, its duplicate must still not end the process.
        if RECEIVED.swap(0, Ordering::SeqCst) == 0 {
            IS_FATAL.store(true, Ordering::SeqCst);
        }
    }
}

/// Catches SIGINT and SIGTERM. If the system refuses that, they end the process as before.
pub fn catch_signals() -> SignalGuard {
    IS_FATAL.store(false, Ordering::SeqCst);
    #[cfg(unix)]
    {
        static INSTALLED: std::sync::Once = std::sync::Once::new();
        INSTALLED.call_once(|| {
            if install_handlers().is_err() {
                IS_FATAL.store(true, Ordering::SeqCst);
            }
        });
    }
    SignalGuard
}

/// While it exists, the handlers of [`catch_signals`] ignore both signals.
#[must_use = "signals interrupt the command again once it is dropped"]
pub struct DebuggerGuard {
    was_fatal: bool,
}

impl Drop for DebuggerGuard {
    fn drop(&mut self) {
        RECEIVED.store(0, Ordering::SeqCst);
        IS_FATAL.store(self.was_fatal, Ordering::SeqCst);
        IS_YIELDED.store(false, Ordering::SeqCst);
    }
}

/// Leaves the signals to a debugger's session, whose user sends SIGINT any number of times. It installs no handler.
pub fn yield_to_debugger() -> DebuggerGuard {
    IS_YIELDED.store(true, Ordering::SeqCst);
    DebuggerGuard { was_fatal: IS_FATAL.swap(false, Ordering::SeqCst) }
}

/// Returns the signal that has interrupted the command, if any.
pub fn received() -> Option<Signal> {
    let number = RECEIVED.load(Ordering::SeqCst);
    SIGNALS.into_iter().find(|signal| usize::from(signal.number) == number)
}

#[cfg(unix)]
fn install_handlers() -> std::io::Result<()> {
    use signal_hook::{flag, iterator::Signals};

    /// Signals within this time count as one. `timeout` sends its signal to the process, and then to the process group.
    const DUPLICATE_WINDOW: std::time::Duration = std::time::Duration::from_millis(250);

    for signal in SIGNALS {
        let number = signal.number.into();
        flag::register_conditional_shutdown(number, signal.exit_code().into(), IS_FATAL.clone())?;
        flag::register_usize(number, RECEIVED.clone(), signal.number.into())?;
    }

    let mut arrivals = Signals::new(SIGNALS.map(|signal| i32::from(signal.number)))?;
    std::thread::Builder::new().spawn(move || {
        for _ in arrivals.forever().filter(|_| !IS_YIELDED.load(Ordering::SeqCst)) {
            std::thread::sleep(DUPLICATE_WINDOW);
            if !IS_FATAL.swap(true, Ordering::SeqCst) {
                super::text::print_stderr(
                    "interrupted: saving the results so far; a second signal ends this at once",
                );
            }
        }
    })?;
    Ok(())
}
