//! The standard input that several runs share.

use std::{
    cell::RefCell,
    io::{
        Read, {self},
    },
    rc::Rc,
    sync::{Arc, Mutex, PoisonError},
};

use sim_linux::supervision::Input;

const MAX_INPUT_MEBIBYTES: usize = 64;

#[derive(Default)]
struct Recording {
    bytes: Vec<u8>,
    has_ended: bool,
}

/// The standard input, as far as any run has read it. A command that reads none never waits for it.
#[derive(Clone, Default)]
pub(crate) struct RecordedInput {
    recording: Arc<Mutex<Recording>>,
    position: usize,
}

impl RecordedInput {
    /// Creates an input that has these bytes, and never reads the standard input.
    pub(crate) fn of(bytes: &[u8]) -> Self {
        let recording = Recording { bytes: bytes.to_vec(), has_ended: true };
        Self { recording: Arc::new(Mutex::new(recording)), position: 0 }
    }

    /// Returns a reader at its start.
    pub(crate) fn open(&self) -> Input {
        Rc::new(RefCell::new(Self { recording: self.recording.clone(), position: 0 }))
    }
}

impl Read for RecordedInput {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut recording = self.recording.lock().unwrap_or_else(PoisonError::into_inner);
        if self.position == recording.bytes.len() && !recording.has_ended && !buffer.is_empty() {
            if recording.bytes.len() > MAX_INPUT_MEBIBYTES << 20 {
                let limit = format!("with --seeds it may have at most {MAX_INPUT_MEBIBYTES} MiB");
                return Err(io::Error::other(limit));
            }

            let count = io::stdin().read(buffer)?;
            recording.has_ended = count == 0;
            recording.bytes.extend(&buffer[..count]);
        }

        let count = (&recording.bytes[self.position..]).read(buffer)?;
        self.position += count;
        Ok(count)
    }
}
