//! The buffer of a pipe. As on Linux it is a ring of pages, so a page that is partly used takes a whole slot.

use std::{cell::RefCell, collections::VecDeque, rc::Rc};

use libc::PIPE_BUF;
use nix::errno::Errno;

use super::readiness::FileReadiness;
use crate::abi::EpollFlags;

/// The default capacity, and the largest that a user may set.
pub(crate) const PIPE_BYTES: usize = 64 << 10;
const MAX_PIPE_BYTES: usize = 1 << 20;

struct Page {
    bytes: Vec<u8>,
    /// The number of its bytes that have been read.
    taken: usize,
    /// Whether a write may append to it. Linux shares a spliced page with its origin.
    can_grow: bool,
}

impl Page {
    fn new(bytes: &[u8], can_grow: bool) -> Self {
        Self { bytes: bytes.to_vec(), taken: 0, can_grow }
    }

    /// Returns up to `limit` of its unread bytes.
    fn unread(&self, limit: usize) -> &[u8] {
        let rest = &self.bytes[self.taken..];
        &rest[..rest.len().min(limit)]
    }
}

pub(crate) struct Channel {
    pages: VecDeque<Page>,
    max_pages: usize,
    pub(crate) has_reader: bool,
    pub(crate) has_writer: bool,
    /// Each write is an edge for the reader, and each read that ends a full ring is one for the writer.
    reader_edges: u64,
    writer_edges: u64,
}

pub(crate) type SharedChannel = Rc<RefCell<Channel>>;

impl Channel {
    pub(crate) fn shared() -> SharedChannel {
        Rc::new(RefCell::new(Self {
            pages: VecDeque::new(),
            max_pages: PIPE_BYTES / PIPE_BUF,
            has_reader: true,
            has_writer: true,
            reader_edges: 0,
            writer_edges: 0,
        }))
    }

    pub(crate) fn capacity(&self) -> usize {
        self.max_pages * PIPE_BUF
    }

    /// Sets the capacity to the next power of two.
    pub(crate) fn resize(&mut self, bytes: u32) -> Result<(), Errno> {
        let bytes = bytes.checked_next_power_of_two().ok_or(Errno::EINVAL)? as usize;
        if bytes > MAX_PIPE_BYTES {
            return Err(Errno::EPERM);
        }
        let max_pages = bytes.div_ceil(PIPE_BUF);
        if max_pages < self.pages.len() {
            return Err(Errno::EBUSY);
        }

        self.max_pages = max_pages;
        self.writer_edges += 1;
        Ok(())
    }

    pub(crate) fn unread(&self) -> usize {
        self.pages.iter().map(|page| page.unread(PIPE_BUF).len()).sum()
    }

    fn free_pages(&self) -> usize {
        self.max_pages - self.pages.len()
    }

    /// Returns the number of bytes that fit in the free pages, or the error of a writer that cannot go on.
    pub(crate) fn space(&self) -> Result<usize, Errno> {
        match self.free_pages() {
            _ if !self.has_reader => Err(Errno::EPIPE),
            0 => Err(Errno::EAGAIN),
            pages => Ok(pages * PIPE_BUF),
        }
    }

    fn check_readable(&self) -> Result<(), Errno> {
        if self.pages.is_empty() && self.has_writer { Err(Errno::EAGAIN) } else { Ok(()) }
    }

    /// Returns up to `limit` bytes, and keeps them. No bytes are the end.
    pub(crate) fn peek(&self, limit: usize) -> Result<Vec<u8>, Errno> {
        if limit > 0 {
            self.check_readable()?;
        }

        let mut bytes = Vec::new();
        for page in &self.pages {
            bytes.extend_from_slice(page.unread(limit - bytes.len()));
        }
        Ok(bytes)
    }

    /// Removes the first bytes.
    pub(crate) fn consume(&mut self, mut count: usize) {
        let was_full = self.free_pages() == 0;
        while count > 0
            && let Some(page) = self.pages.front_mut()
        {
            let length = page.unread(count).len();
            page.taken += length;
            count -= length;
            self.pages.pop_front_if(|page| page.taken == page.bytes.len());
        }
        self.writer_edges += u64::from(was_full && self.free_pages() > 0);
    }

    /// Writes the bytes that fit, and returns their number. A write of at most `PIPE_BUF` bytes is not split.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<usize, Errno> {
        if bytes.is_empty() {
            return Ok(0);
        }
        if !self.has_reader {
            return Err(Errno::EPIPE);
        }

        // The bytes beyond a number of whole pages join the last page, if all of them fit.
        let excess = bytes.len() % PIPE_BUF;
        let merged = match self.pages.back_mut() {
            Some(last) if excess > 0 && last.can_grow && last.bytes.len() + excess <= PIPE_BUF => {
                last.bytes.extend_from_slice(&bytes[..excess]);
                excess
            }
            _ => self.space().and(Ok(0))?,
        };
        Ok(merged + self.append(&bytes[merged..], true))
    }

    /// Fills free pages, and returns the number of bytes that fit.
    pub(crate) fn append(&mut self, bytes: &[u8], can_grow: bool) -> usize {
        let count = bytes.len().min(self.free_pages() * PIPE_BUF);
        self.pages.extend(bytes[..count].chunks(PIPE_BUF).map(|part| Page::new(part, can_grow)));
        self.reader_edges += 1;
        count
    }

    /// Copies or moves up to `limit` bytes to another pipe, page by page, and returns their number.
    pub(crate) fn transfer(
        &mut self,
        target: &mut Self,
        limit: usize,
        moves: bool,
    ) -> Result<usize, Errno> {
        self.check_readable()?;
        target.space()?;

        let mut count = 0;
        for page in self.pages.iter().take(target.free_pages()) {
            let part = page.unread(limit - count);
            if part.is_empty() {
                break;
            }

            let end = page.taken + part.len();
            let can_grow = page.can_grow && moves && end == page.bytes.len();
            target.pages.push_back(Page {
                bytes: page.bytes[..end].to_vec(),
                taken: page.taken,
                can_grow,
            });
            target.reader_edges += 1;
            count += part.len();
        }

        if moves {
            self.consume(count);
        }
        Ok(count)
    }

    pub(crate) fn reader_readiness(&self) -> FileReadiness {
        FileReadiness::new(self.reader_edges)
            .with(EpollFlags::EPOLLIN, !self.pages.is_empty())
            .with(EpollFlags::EPOLLHUP, !self.has_writer)
    }

    pub(crate) fn writer_readiness(&self) -> FileReadiness {
        FileReadiness::new(self.writer_edges)
            .with(EpollFlags::EPOLLOUT, self.free_pages() > 0)
            .with(EpollFlags::EPOLLERR, !self.has_reader)
    }
}
