//! What a descriptor refers to.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::{Rc, Weak},
};

use harness::guest::Inode;
use libc::*;

use super::{
    namespace::{Entry, FileKey, Location, OwnFile},
    pipe::Endpoint,
    readiness::Readiness,
    socket::Socket,
};

#[derive(Clone)]
pub(super) struct Descriptor {
    pub(super) description: Rc<Description>,
    pub(super) closes_on_exec: bool,
}

/// An open file description, which duplicated and inherited descriptors share.
pub(super) struct Description {
    pub(super) number: u64,
    pub(super) object: RefCell<Object>,
    /// The access mode and the status flags.
    pub(super) flags: Cell<c_int>,
    pub(super) offset: Cell<u64>,
    /// The number of writes that have found too little space. The space that follows each is an edge.
    pub(super) short_writes: Cell<u64>,
}

impl Description {
    pub(super) fn has_flag(&self, flag: c_int) -> bool {
        self.flags.get() & flag != 0
    }

    pub(super) fn is_readable(&self) -> bool {
        self.flags.get() & O_ACCMODE != O_WRONLY
    }

    pub(super) fn is_writable(&self) -> bool {
        self.flags.get() & O_ACCMODE != O_RDONLY
    }

    /// Returns the file of the node's own that it refers to.
    pub(super) fn own_file(&self) -> Option<OwnFile> {
        match &*self.object.borrow() {
            Object::File(file) => Some(file.clone()),
            Object::Directory(directory) => directory.own.clone(),
            _ => None,
        }
    }
}

pub(super) enum Object {
    Device(Device),
    Pipe(Endpoint),
    Socket(Socket),
    File(OwnFile),
    HostFile {
        file: std::fs::File,
        path: String,
    },
    /// A file of `/proc` or `/etc` that the supervisor has made up.
    Text(Vec<u8>),
    Directory(Directory),
    /// An eventfd.
    Counter {
        count: u64,
        is_semaphore: bool,
        edges: u64,
    },
    Timer(Timer),
    /// A signalfd, with the number of signals that have been read.
    Signals {
        set: u64,
        taken: u64,
    },
    /// An epoll, with its members by their descriptors and the numbers of their descriptions.
    Epoll(BTreeMap<(c_int, u64), Interest>),
    /// An inotify instance with the number of its watches. It has no events.
    Watcher(c_int),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Device {
    Null,
    Zero,
    Random,
    /// The program's standard output and standard error.
    Log,
}

pub(super) struct Directory {
    pub(super) location: Location,
    pub(super) own: Option<OwnFile>,
    /// Its entries as they were when it was last read from its start.
    pub(super) entries: Vec<Entry>,
}

/// A description in the set of an epoll.
pub(super) struct Interest {
    pub(super) description: Weak<Description>,
    /// The wanted events and the flags, or `None` once a one-shot has fired.
    pub(super) events: Option<c_int>,
    pub(super) data: u64,
    /// The readiness at its last report, with which an edge-triggered wait compares.
    pub(super) reported: Readiness,
}

#[derive(Default)]
pub(super) struct Timer {
    pub(super) clock: clockid_t,
    pub(super) interval: Option<Interval>,
    pub(super) expirations: u64,
    pub(super) edges: u64,
}

/// The next expiry of a timer, and its period if that is not zero.
#[derive(Clone, Copy)]
pub(super) struct Interval {
    pub(super) deadline: u64,
    pub(super) period: u64,
}

impl Interval {
    pub(super) fn remaining(self, now: u64) -> u64 {
        self.deadline.saturating_sub(now)
    }

    /// Moves a timer past `now`, and returns the number of its expiries.
    pub(super) fn fire(timer: &mut Option<Self>, now: u64) -> u64 {
        let Some(Self { deadline, period }) = timer.take_if(|interval| interval.deadline <= now)
        else {
            return 0;
        };
        // A timer without a period has fired for the last time.
        let Some(overruns) = (now - deadline).checked_div(period) else { return 1 };

        *timer = Some(Self { deadline: deadline + (overruns + 1) * period, period });
        overruns + 1
    }
}

/// A lock on a file.
#[derive(Clone)]
pub(super) struct Lock {
    pub(super) file: FileKey,
    pub(super) owner: LockOwner,
    /// The bytes that it covers. A lock of `flock` has none, and conflicts only with its like.
    pub(super) range: Option<std::ops::Range<u64>>,
    pub(super) is_exclusive: bool,
}

#[derive(Clone)]
pub(super) enum LockOwner {
    Process(u32),
    Description(Weak<Description>),
}

/// The real memory behind the mappings of one of the node's files. It holds the file's present contents.
pub(super) struct MappedFile {
    pub(super) memory: std::fs::File,
    pub(super) inode: Inode,
    /// Whether a mapping may have changed the memory, so that the inode lags behind it.
    pub(super) is_writable: bool,
}
