//! Named pipes. Each is the buffer of a pipe, with counts of its readers and writers.

use std::{
    cell::Cell,
    rc::{Rc, Weak},
};

use litemap::LiteMap;
use nix::errno::Errno;

use super::interface::{Context, File};
use crate::{
    abi::{EpollFlags, OFlag, SignalSet, allows_writes},
    kernel::{
        channel::{Channel, SharedChannel},
        fs::{
            location::{FileKey, OwnFile},
            status::Status,
        },
        readiness::FileReadiness,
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
    channel: SharedChannel,
    readers: Openers,
    writers: Openers,
}

impl Shared {
    fn update_channel(&self) {
        let mut channel = self.channel.borrow_mut();
        channel.has_reader = !self.readers.is_empty();
        channel.has_writer = !self.writers.is_empty();
    }
}

/// The named pipes that are open.
#[derive(Default)]
pub(crate) struct Fifos(LiteMap<FileKey, Weak<Shared>>);

impl Fifos {
    pub(crate) fn open(&mut self, file: OwnFile, flags: OFlag) -> Result<Fifo, Errno> {
        self.0.retain(|_, shared| shared.strong_count() > 0);
        let shared = self.0.get(&file.key).and_then(Weak::upgrade).unwrap_or_else(|| {
            Rc::new(Shared {
                channel: Channel::shared(),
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
        fifo.shared.update_channel();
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

    fn readiness(&self, _: SignalSet) -> FileReadiness {
        // A reader gets no hang-up before its first writer.
        let channel = self.shared.channel.borrow();
        let FileReadiness { mut events, edges } = channel.reader_readiness();
        if !self.has_met_peer() {
            events -= EpollFlags::EPOLLHUP;
        }

        FileReadiness::new(edges + self.peers().departed())
            .with(events, self.reads)
            .with(channel.writer_readiness().events, self.writes)
    }

    fn read(&mut self, context: &mut Context<'_>, _: u64, limit: usize) -> Result<Vec<u8>, Errno> {
        let mut channel = self.shared.channel.borrow_mut();
        let bytes = channel.peek(limit)?;
        channel.consume(bytes.len());
        context.wakes_waiters = true;
        Ok(bytes)
    }

    fn write(&mut self, context: &mut Context<'_>, _: u64, bytes: Vec<u8>) -> Result<usize, Errno> {
        self.shared.channel.borrow_mut().write(&bytes).inspect(|_| context.wakes_waiters = true)
    }

    fn unread(&self) -> usize {
        self.shared.channel.borrow().unread()
    }

    fn channel(&self) -> Option<SharedChannel> {
        Some(self.shared.channel.clone())
    }
}

impl Drop for Fifo {
    fn drop(&mut self) {
        for side in self.sides() {
            side.present.update(|count| count - 1);
        }
        self.shared.update_channel();
    }
}
