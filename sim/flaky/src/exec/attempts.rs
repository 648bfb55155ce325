//! The attempts at one run of a command. One that meets a new [wait loop](WaitLoops) is abandoned, and the next repeats it up to there.

use std::{
    cell::RefCell,
    io::{self, Read},
    rc::Rc,
};

use harness::guest::WaitLoops;
use sim_linux::supervision::Input;

/// The maximum size of the input that a further attempt can read again.
const MAX_KEPT_MEBIBYTES: usize = 16;

/// An input that keeps its start.
struct KeptInput {
    source: Input,
    kept: Vec<u8>,
    /// The number of bytes that the source has given, and that this attempt has read.
    length: usize,
    position: usize,
}

impl Read for KeptInput {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = if self.position < self.kept.len() {
            (&self.kept[self.position..]).read(buffer)?
        } else if self.position < self.length {
            return Err(io::Error::other(format!(
                "a loop without a system call makes it start again, and only {MAX_KEPT_MEBIBYTES} MiB are kept for that"
            )));
        } else {
            let count = self.source.borrow_mut().read(buffer)?;
            self.length += count;
            if self.length <= MAX_KEPT_MEBIBYTES << 20 {
                self.kept.extend(&buffer[..count]);
            }
            count
        };

        self.position += count;
        Ok(count)
    }
}

pub(super) struct Attempts {
    pub(super) loops: WaitLoops,
    input: Rc<RefCell<KeptInput>>,
}

impl Attempts {
    pub(super) fn new(source: Input) -> Self {
        let input = KeptInput { source, kept: Vec::new(), length: 0, position: 0 };
        Self { loops: WaitLoops::default(), input: Rc::new(RefCell::new(input)) }
    }

    /// Returns the input, at its start.
    pub(super) fn rewound_input(&self) -> Input {
        self.input.borrow_mut().position = 0;
        self.input.clone()
    }
}
