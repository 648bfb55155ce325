//! One direction of a stream: bytes that are under way from one machine to another.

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

/// So many bytes may be under way: who writes more waits for the reader, as with a real socket.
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
    /// What was written at a time, when it arrives, and how much of it was read.
    segments: VecDeque<(Instant, Vec<u8>, usize)>,
    held: usize,
    /// When the last one arrives: nothing overtakes it.
    last: Option<Instant>,
    /// The writer closed it. The reader hears so after all that was written.
    is_ended: bool,
    /// Why nothing goes through any more.
    broken: Option<ErrorKind>,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Pipe {
    pub fn new(links: Arc<Links>, from: Machine, to: Machine) -> Self {
        Self { links, from, to, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nobody panics while it is held")
    }

    /// Writes some of it, as much as there is room for or as the network takes at a time.
    pub fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let link = self.links.of(self.from, self.to);
        let mut state = self.state();
        if let Some(why) = state.broken {
            return Poll::Ready(Err(why.into()));
        }
        let room = WINDOW.saturating_sub(state.held);
        if room == 0 && !bytes.is_empty() {
            state.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let Some(transit_time) = link.transit_time() else {
            drop(state);
            self.break_down(ErrorKind::TimedOut);
            return Poll::Ready(Err(ErrorKind::TimedOut.into()));
        };
        let size = link.cut(bytes.len().min(room));
        self.links.wrote(self.from, self.to, &bytes[..size]);
        let arrives = state.last.max(Some(Instant::now() + transit_time));
        state.last = arrives;
        if let (Some(at), true) = (arrives, size > 0) {
            state.segments.push_back((at, bytes[..size].to_vec(), 0));
            state.held += size;
        }
        let reader = state.reader.take();
        drop(state);
        reader.into_iter().for_each(Waker::wake);
        Poll::Ready(Ok(size))
    }

    /// Reads what has arrived. `until` sleeps until there is more.
    pub fn poll_read(
        &self,
        cx: &mut Context<'_>,
        until: &mut Option<Pin<Box<Sleep>>>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            let link = self.links.of(self.from, self.to);
            let mut state = self.state();
            if let Some(why) = state.broken {
                return Poll::Ready(Err(why.into()));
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

    /// Nothing more is written.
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

    /// The reader is gone: who writes on is told so.
    pub fn abandon(&self) {
        self.break_down(ErrorKind::BrokenPipe);
    }

    /// Nothing goes through any more, and both ends are told why.
    pub fn break_down(&self, why: ErrorKind) {
        let mut state = self.state();
        state.broken.get_or_insert(why);
        state.segments.clear();
        state.held = 0;
        let wakers = [state.reader.take(), state.writer.take()];
        drop(state);
        wakers.into_iter().flatten().for_each(Waker::wake);
    }

    /// Ends the delays of faults: segments in flight arrive within the link's maximum latency.
    pub fn expedite(&self) {
        let (_, max_us) = self.links.of(self.from, self.to).latency_us;
        let latest = Instant::now() + Duration::from_micros(max_us);
        let mut state = self.state();
        state.segments.iter_mut().for_each(|(at, ..)| *at = latest.min(*at));
        state.last = state.last.min(Some(latest));
    }

    /// Something has changed on the way.
    pub fn look_again(&self) {
        let waker = self.state().reader.take();
        waker.into_iter().for_each(Waker::wake);
    }
}

impl State {
    /// Moves what has arrived, in pieces as the network likes. Whether there was anything.
    fn take(&mut self, into: &mut ReadBuf<'_>, link: &Link) -> bool {
        let Some((_, segment, read)) = self.segments.front_mut() else { return false };
        let rest = &segment[*read..];
        let size = link.cut(rest.len().min(into.remaining()));
        into.put_slice(&rest[..size]);
        *read += size;
        if *read == segment.len() {
            self.segments.pop_front();
        }
        self.held -= size;
        size > 0
    }
}
