//! The events that wait in an inotify instance.

use std::{collections::VecDeque, rc::Rc};

use libc::c_int;
use nix::errno::Errno;
use zerocopy::IntoBytes as _;

use crate::{
    abi::{EpollFlags, InotifyHeader, InotifyMask, MAX_INOTIFY_EVENTS, path_bytes},
    kernel::readiness::FileReadiness,
};

const HEADER_BYTES: usize = size_of::<InotifyHeader>();
/// The number that an overflow has in place of a watch's.
const NO_WATCH: c_int = -1;

/// Something that has happened to a watched file, or to an entry of a watched directory.
#[derive(Clone)]
pub(super) struct FileEvent {
    pub(super) mask: InotifyMask,
    /// The name of the entry.
    pub(super) name: Option<Rc<str>>,
    /// The number that the two halves of a rename share. Other events have zero.
    pub(super) cookie: u32,
}

impl FileEvent {
    /// Returns an event of the watched file itself.
    pub(super) fn new(mask: InotifyMask) -> Self {
        Self { mask, name: None, cookie: 0 }
    }

    pub(super) fn of_entry(mask: InotifyMask, name: &Rc<str>) -> Self {
        Self { mask, name: Some(name.clone()), cookie: 0 }
    }

    /// Returns the length of its record. A name has a zero byte, and padding up to the next header.
    fn record_bytes(&self) -> usize {
        let name_bytes = self.name.as_ref().map_or(0, |name| path_bytes(name).len() + 1);
        HEADER_BYTES + name_bytes.next_multiple_of(HEADER_BYTES)
    }

    fn record(&self, watch: c_int) -> Vec<u8> {
        let length = self.record_bytes();
        let header = InotifyHeader {
            watch,
            mask: self.mask.bits(),
            cookie: self.cookie,
            name_bytes: (length - HEADER_BYTES) as u32,
        };

        let name = path_bytes(self.name.as_deref().unwrap_or_default());
        let mut record = [header.as_bytes(), &name].concat();
        record.resize(length, 0);
        record
    }
}

#[derive(Default)]
pub(crate) struct EventQueue {
    /// Each event with the number of its watch, oldest first.
    events: VecDeque<(c_int, FileEvent)>,
    /// Whether one of them is an overflow. That stands for all that are dropped until it is read.
    has_overflow: bool,
    /// The number of events that it has ever held.
    edges: u64,
}

impl EventQueue {
    pub(super) fn push(&mut self, watch: c_int, event: FileEvent) {
        if self.events.len() >= MAX_INOTIFY_EVENTS {
            if !std::mem::replace(&mut self.has_overflow, true) {
                self.append(NO_WATCH, FileEvent::new(InotifyMask::Q_OVERFLOW));
            }
            return;
        }

        // An event merges with the latest one if they are alike. Linux does not compare their cookies.
        let is_repetition = self.events.back().is_some_and(|(last_watch, last)| {
            *last_watch == watch && last.mask == event.mask && last.name == event.name
        });
        if !is_repetition {
            self.append(watch, event);
        }
    }

    fn append(&mut self, watch: c_int, event: FileEvent) {
        self.events.push_back((watch, event));
        self.edges += 1;
    }

    /// Removes the events whose records fit in `limit` bytes, and returns those records.
    pub(crate) fn take(&mut self, limit: usize) -> Result<Vec<u8>, Errno> {
        if self.events.is_empty() {
            return Err(Errno::EAGAIN);
        }

        let mut records = Vec::new();
        while let Some((watch, event)) = self.events.front()
            && records.len() + event.record_bytes() <= limit
        {
            records.extend(event.record(*watch));
            self.has_overflow &= event.mask != InotifyMask::Q_OVERFLOW;
            self.events.pop_front();
        }
        if records.is_empty() { Err(Errno::EINVAL) } else { Ok(records) }
    }

    /// Returns the length of all records.
    pub(crate) fn unread(&self) -> usize {
        self.events.iter().map(|(_, event)| event.record_bytes()).sum()
    }

    pub(crate) fn readiness(&self) -> FileReadiness {
        FileReadiness::new(self.edges).with(EpollFlags::EPOLLIN, !self.events.is_empty())
    }
}
