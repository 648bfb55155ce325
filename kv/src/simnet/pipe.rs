//! One direction of a stream: the bytes in flight from one host to another.

use std::{
    collections::VecDeque,
    future::Future as _,
    io::{self, ErrorKind},
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard},
    task::{Context, Poll, Waker},
    time::Duration,
};

use madsim::time::{Instant, Sleep, sleep_until};
use tokio::io::ReadBuf;

use super::links::{Link, Links, Machine};

/// The maximum number of unread bytes. Beyond it, the writer waits for the reader, as with a real socket.
const WINDOW: usize = 64 * 1024;

/// One direction of a stream.
#[derive(Debug)]
pub struct Pipe {
    links: Arc<Links>,
    pub from: Machine,
    pub to: Machine,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The unread segments: arrival time, bytes, and the number of bytes already read.
    segments: VecDeque<(Instant, Vec<u8>, usize)>,
    buffered: usize,
    /// The arrival time of the last segment, which later segments cannot overtake.
    last: Option<Instant>,
    /// Whether the writer has closed the pipe. The reader sees end-of-file after all written data.
    is_ended: bool,
    /// The error that broke the pipe, if any.
    broken: Option<ErrorKind>,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Pipe {
    pub fn new(links: Arc<Links>, from: Machine, to: Machine) -> Self {
        Self { links, from, to, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock is not poisoned")
    }

    /// Writes a prefix of `bytes`, limited by the window and by the link's short writes.
    pub fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.links.count_write(self.from, self.to);

        let link = self.links.of(self.from, self.to);
        let mut state = self.state();
        if let Some(kind) = state.broken {
            return Poll::Ready(Err(kind.into()));
        }
        let available = WINDOW.saturating_sub(state.buffered);
        if available == 0 && !bytes.is_empty() {
            state.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let Some(transit_time) = link.transit_time() else {
            drop(state);
            self.break_down(ErrorKind::TimedOut);
            return Poll::Ready(Err(ErrorKind::TimedOut.into()));
        };
        let size = link.cut(bytes.len().min(available));
        self.links.wrote(self.from, self.to, &bytes[..size]);
        let arrives = state.last.max(Some(Instant::now() + transit_time));
        state.last = arrives;
        if let (Some(at), true) = (arrives, size > 0) {
            state.segments.push_back((at, bytes[..size].to_vec(), 0));
            state.buffered += size;
        }
        let reader = state.reader.take();
        drop(state);
        reader.into_iter().for_each(Waker::wake);
        Poll::Ready(Ok(size))
    }

    /// Reads data that has arrived. `until` holds the timer for the next arrival.
    pub fn poll_read(
        &self,
        cx: &mut Context<'_>,
        until: &mut Option<Pin<Box<Sleep>>>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            let link = self.links.of(self.from, self.to);
            let mut state = self.state();
            if let Some(kind) = state.broken {
                return Poll::Ready(Err(kind.into()));
            }
            state.reader = Some(cx.waker().clone());
            if link.is_cut {
                return Poll::Pending;
            }
            let first = state.segments.front().map(|(at, ..)| *at);
            let arrives = match first {
                Some(at) => at,
                None if state.is_ended => state.last.unwrap_or_else(Instant::now),
                None => return Poll::Pending,
            };
            if arrives <= Instant::now() {
                *until = None;
                if state.take(into, &link) {
                    let writer = state.writer.take();
                    drop(state);
                    writer.into_iter().for_each(Waker::wake);
                }
                return Poll::Ready(Ok(()));
            }
            drop(state);
            let mut sleep = Box::pin(sleep_until(arrives));
            if sleep.as_mut().poll(cx).is_pending() {
                *until = Some(sleep);
                return Poll::Pending;
            }
        }
    }

    /// Closes the write side.
    pub fn end(&self) {
        let latency = self.links.of(self.from, self.to).latency();
        let mut state = self.state();
        if !state.is_ended {
            state.is_ended = true;
            state.last = state.last.max(Some(Instant::now() + latency));
        }
        let reader = state.reader.take();
        drop(state);
        reader.into_iter().for_each(Waker::wake);
    }

    /// Closes the read side, so that further writes fail with `BrokenPipe`.
    pub fn abandon(&self) {
        self.break_down(ErrorKind::BrokenPipe);
    }

    /// Breaks the pipe: discards its data, and makes both ends fail with this error.
    pub fn break_down(&self, kind: ErrorKind) {
        let mut state = self.state();
        state.broken.get_or_insert(kind);
        state.segments.clear();
        state.buffered = 0;
        let wakers = [state.reader.take(), state.writer.take()];
        drop(state);
        wakers.into_iter().flatten().for_each(Waker::wake);
    }

    /// Ends the delays of faults: segments in flight arrive within the link's maximum latency.
    pub fn expedite(&self) {
        let (_, max_us) = self.links.of(self.from, self.to).latency_us;
        let latest = Instant::now() + Duration::from_micros(max_us);
        let mut state = self.state();
        for (at, ..) in state.segments.iter_mut() {
            *at = latest.min(*at);
        }
        state.last = state.last.min(Some(latest));
    }

    /// Wakes the reader after a link change.
    pub fn wake_reader(&self) {
        let waker = self.state().reader.take();
        waker.into_iter().for_each(Waker::wake);
    }
}

impl State {
    /// Copies bytes of the first segment into `into`, possibly as a short read. Returns whether it copied any.
    fn take(&mut self, into: &mut ReadBuf<'_>, link: &Link) -> bool {
        let Some((_, segment, read)) = self.segments.front_mut() else { return false };
        let rest = &segment[*read..];
        let size = link.cut(rest.len().min(into.remaining()));
        into.put_slice(&rest[..size]);
        *read += size;
        if *read == segment.len() {
            self.segments.pop_front();
        }
        self.buffered -= size;
        size > 0
    }
}
