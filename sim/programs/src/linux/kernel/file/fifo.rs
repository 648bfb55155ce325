//! Named pipes. Each is one pipe that stays open, with counts of its readers and writers.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::{Rc, Weak},
};

use nix::errno::Errno;

use super::{
    interface::{Context, File},
    pipe::Pipe,
};
use crate::linux::{
    abi::{EpollFlags, OFlag, SignalSet, allows_writes},
    kernel::{
        fs::{
            namespace::{FileKey, OwnFile},
            status::Status,
        },
        readiness::Readiness,
    },
};

#[derive(Default)]
struct Openers {
    present: Cell<u64>,
    total: Cell<u64>,
}

impl Openers {
    fn add(&self) {
        self.present.update(|count| count + 1);
        self.total.update(|count| count + 1);
    }

    fn is_empty(&self) -> bool {
        self.present.get() == 0
    }

    /// Returns the number of those that have closed it.
    fn departed(&self) -> u64 {
        self.total.get() - self.present.get()
    }
}

struct Shared {
    output: RefCell<Pipe>,
    input: RefCell<Pipe>,
    readers: Openers,
    writers: Openers,
}

/// The named pipes that are open.
#[derive(Default)]
pub(crate) struct Fifos(BTreeMap<FileKey, Weak<Shared>>);

impl Fifos {
    pub(crate) fn open(&mut self, file: OwnFile, flags: OFlag) -> Result<Fifo, Errno> {
        self.0.retain(|_, shared| shared.strong_count() > 0);
        let shared = self.0.get(&file.key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let [output, input] = Pipe::pair().map(RefCell::new);
            Rc::new(Shared {
                output,
                input,
                readers: Openers::default(),
                writers: Openers::default(),
            })
        });
        self.0.insert(file.key, Rc::downgrade(&shared));

        let reads = flags & OFlag::O_ACCMODE != OFlag::O_WRONLY;
        if !reads && flags.contains(OFlag::O_NONBLOCK) && shared.readers.is_empty() {
            return Err(Errno::ENXIO);
        }

        let mut fifo = Fifo { file, shared, reads, writes: allows_writes(flags), earlier_peers: 0 };
        fifo.earlier_peers = fifo.peers().departed();
        for side in fifo.sides() {
            side.add();
        }
        Ok(fifo)
    }
}

/// An open named pipe.
pub(crate) struct Fifo {
    file: OwnFile,
    shared: Rc<Shared>,
    reads: bool,
    writes: bool,
    /// The number of peers that had left before it was opened.
    earlier_peers: u64,
}

impl Fifo {
    fn sides(&self) -> impl Iterator<Item = &Openers> {
        let readers = self.reads.then_some(&self.shared.readers);
        readers.into_iter().chain(self.writes.then_some(&self.shared.writers))
    }

    fn peers(&self) -> &Openers {
        if self.reads { &self.shared.writers } else { &self.shared.readers }
    }

    /// Returns whether the other end has been open at any time since this one.
    pub(crate) fn has_met_peer(&self) -> bool {
        self.peers().total.get() > self.earlier_peers
    }
}

impl File for Fifo {
    fn is_seekable(&self) -> bool {
        false
    }

    fn status(&self, _: u64) -> Result<Status, Errno> {
        Status::of(&self.file)
    }

    fn readiness(&self, pending: SignalSet) -> Readiness {
        let output = self.shared.output.borrow().readiness(pending);
        let input = self.shared.input.borrow().readiness(pending);
        let is_alone = self.has_met_peer() && self.peers().is_empty();

        Readiness::new(output.edges + self.peers().departed())
            .with(output.events, self.reads)
            .with(input.events, self.writes)
            .with(if self.reads { EpollFlags::EPOLLHUP } else { EpollFlags::EPOLLERR }, is_alone)
    }

    fn read(&mut self, context: &mut Context<'_>, _: u64, limit: usize) -> Result<Vec<u8>, Errno> {
        match self.shared.output.borrow_mut().read(context, 0, limit) {
            Err(Errno::EAGAIN) if self.shared.writers.is_empty() => Ok(Vec::new()),
            bytes => bytes,
        }
    }

    fn write(&mut self, context: &mut Context<'_>, _: u64, bytes: Vec<u8>) -> Result<usize, Errno> {
        if self.shared.readers.is_empty() && !bytes.is_empty() {
            return Err(Errno::EPIPE);
        }
        self.shared.input.borrow_mut().write(context, 0, bytes)
    }

    fn unread(&self) -> usize {
        self.shared.output.borrow().unread()
    }
}

impl Drop for Fifo {
    fn drop(&mut self) {
        for side in self.sides() {
            side.present.update(|count| count - 1);
        }
    }
}
