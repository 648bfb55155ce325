//! The standard input that several runs share.

use std::{
    cell::RefCell,
    io::{self, Read},
    rc::Rc,
    sync::{
        Arc, Condvar, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use sim_linux::supervision::Input;

use crate::pool::lock;

const MAX_INPUT_MEBIBYTES: usize = 64;
/// The capacity of a pipe.
const PIECE_BYTES: usize = 64 << 10;
/// The interval at which a run that waits for input polls for its cancellation.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Default)]
enum Supply {
    #[default]
    Open,
    /// A thread waits for the next piece.
    Reading,
    Ended,
    Failed(io::Error),
}

#[derive(Default)]
struct Received {
    bytes: Vec<u8>,
    supply: Supply,
}

/// The standard input, as far as any run has read it. A command that reads none never waits for it.
#[derive(Clone, Default)]
pub(crate) struct RecordedInput {
    received: Arc<Mutex<Received>>,
    has_changed: Arc<Condvar>,
}

impl RecordedInput {
    /// Creates an input that has these bytes, and never reads the standard input.
    pub(crate) fn of(bytes: &[u8]) -> Self {
        let received = Received { bytes: bytes.to_vec(), supply: Supply::Ended };
        Self { received: Arc::new(Mutex::new(received)), has_changed: Arc::default() }
    }

    /// Returns a reader at its start. That fails instead of waiting, once its run is cancelled.
    pub(crate) fn open(&self, is_cancelled: &Arc<AtomicBool>) -> Input {
        let is_cancelled = is_cancelled.clone();
        Rc::new(RefCell::new(InputReader { input: self.clone(), position: 0, is_cancelled }))
    }

    /// Nothing can end a read of the standard input, so it gets a thread for which nobody waits.
    fn request_piece(&self) -> io::Result<()> {
        let input = self.clone();
        let read_piece = move || {
            let mut piece = vec![0; PIECE_BYTES];
            let result = io::stdin().read(&mut piece);

            let mut received = lock(&input.received);
            received.supply = match result {
                Ok(0) => Supply::Ended,
                Ok(count) => {
                    received.bytes.extend(&piece[..count]);
                    Supply::Open
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => Supply::Open,
                Err(error) => Supply::Failed(error),
            };
            input.has_changed.notify_all();
        };
        thread::Builder::new().spawn(read_piece).map(drop)
    }
}

struct InputReader {
    input: RecordedInput,
    position: usize,
    is_cancelled: Arc<AtomicBool>,
}

impl Read for InputReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut received = lock(&self.input.received);
        while self.position == received.bytes.len() && !buffer.is_empty() {
            match &received.supply {
                Supply::Ended => break,
                Supply::Failed(error) => return Err(io::Error::other(error.to_string())),
                _ if self.is_cancelled.load(Ordering::Relaxed) => {
                    return Err(io::Error::other("the run was cancelled"));
                }
                Supply::Open if received.bytes.len() > MAX_INPUT_MEBIBYTES << 20 => {
                    let limit =
                        format!("with --seeds it may have at most {MAX_INPUT_MEBIBYTES} MiB");
                    return Err(io::Error::other(limit));
                }
                Supply::Open => {
                    self.input.request_piece()?;
                    received.supply = Supply::Reading;
                }
                Supply::Reading => {
                    let woken = self.input.has_changed.wait_timeout(received, POLL_INTERVAL);
                    received = woken.unwrap_or_else(PoisonError::into_inner).0;
                }
            }
        }

        let count = (&received.bytes[self.position..]).read(buffer)?;
        self.position += count;
        Ok(count)
    }
}
