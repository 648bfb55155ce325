//! One end of a reliable byte stream: a state machine with retransmission, flow control and keepalive, modelled on the
//! TCP of Linux. The differential test of `sim/examples/async` compares it with real sockets.

mod timers;
mod urgent;

use std::{
    collections::{BTreeMap, VecDeque},
    io::ErrorKind,
    task::Waker,
    time::Duration,
};

use super::{
    header::OptionalHeader,
    options::{BUFFER_BYTES, StreamOptions},
    packet::{Ack, Body, Bytes, ResetCause, SEGMENT_BYTES},
};
use crate::{
    platform::{kernel::Platform, limits::count_traffic},
    util::random::Random,
};

/// The traffic for which a write counts by itself, so that a storm of tiny writes meets the limit as soon as one of large ones.
const WRITE_COST_BYTES: usize = 32;

/// Why a stream has failed.
#[derive(Clone, Copy)]
pub enum StreamError {
    Reset(ResetCause),
    /// The peer has not responded within the timeouts of Linux, or those that the stream has set.
    TimedOut,
    /// The same on a platform with the short timeout.
    TimedOutEarly,
    /// Something between the nodes has reset the stream, or their ordered link.
    Disconnected,
}

impl StreamError {
    pub fn explain(self) -> (ErrorKind, &'static str) {
        match self {
            Self::Reset(ResetCause::Refused) => {
                (ErrorKind::ConnectionRefused, "nothing listens on that port")
            }
            Self::Reset(ResetCause::Restarted) => {
                (ErrorKind::ConnectionReset, "the peer has crashed and restarted")
            }
            Self::Reset(ResetCause::Closed) => {
                (ErrorKind::ConnectionReset, "the peer has closed it")
            }
            Self::TimedOut => (ErrorKind::TimedOut, "the peer has crashed or is unreachable"),
            Self::TimedOutEarly => {
                (ErrorKind::TimedOut, "the peer has crashed or is unreachable, for 10 s")
            }
            Self::Disconnected => (ErrorKind::ConnectionReset, "the link to the peer was reset"),
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq)]
pub enum Phase {
    /// The client waits to be accepted.
    #[default]
    Connecting,
    /// The client has been accepted. The server keeps no state until the client's next segment, so that a duplicate of
    /// `Connect` opens nothing.
    Accepted,
    Established,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum WriteState {
    #[default]
    Open,
    /// The end of the stream has yet to be sent.
    Closing,
    Closed,
    /// A reset has yet to be sent, after the bytes that were written.
    Aborting,
    Aborted,
}

/// The offsets of the [marks of urgent data](urgent) in both directions.
#[derive(Default)]
struct Marks {
    sent: Option<u64>,
    /// A mark whose segment follows a gap.
    announced: Option<u64>,
    /// The mark that has arrived, until a read passes it.
    arrived: Option<u64>,
    is_taken: bool,
}

/// One end of a stream.
#[derive(Default)]
pub struct Connection {
    pub port: u16,
    /// The incarnation of the server.
    pub(crate) server: u32,
    pub phase: Phase,
    platform: Platform,
    /// The addresses with which a guest has opened it.
    pub header: OptionalHeader,
    options: StreamOptions,
    /// Whether a program holds it, to which `poll` shows every reset.
    is_polled: bool,
    pub has_stopped_reading: bool,
    pub error: Option<StreamError>,
    /// Whether an operation has returned the error.
    is_error_reported: bool,
    /// Whether the service has dropped its handle. The connection remains until its bytes are acknowledged.
    is_orphan: bool,
    is_muted: bool,
    /// The tasks that wait to read or connect, and to write.
    pub reader: Option<Waker>,
    pub writer: Option<Waker>,
    write_state: WriteState,
    unsent: Vec<u8>,
    /// The offset after the last segment that was sent.
    sent: u64,
    unacknowledged: VecDeque<(u64, Bytes)>,
    /// The offset up to which the peer has read.
    peer_read: u64,
    /// Segments that follow a gap.
    out_of_order: BTreeMap<u64, Bytes>,
    unread: VecDeque<u8>,
    marks: Marks,
    progress: Ack,
    /// The read offset in the last acknowledgement.
    advertised: u64,
    pub has_ended: bool,
    owes_ack: bool,
    /// The time of the last segment from the peer, from which the timeout counts.
    received_at: Duration,
    /// The time of the last transmission that requests a response. `None` makes the next one due at once.
    requested_at: Option<Duration>,
    /// The time since which it has waited for the peer without progress, and the retransmissions since then.
    waiting_since: Duration,
    retries: u32,
}

impl Connection {
    pub(crate) fn new(
        port: u16,
        server: u32,
        phase: Phase,
        platform: Platform,
        now: Duration,
    ) -> Self {
        let requested_at = (phase == Phase::Established).then_some(now);
        Self {
            port,
            server,
            phase,
            platform,
            received_at: now,
            requested_at,
            waiting_since: now,
            ..Self::default()
        }
    }

    pub fn configure(&mut self, options: StreamOptions, now: Duration) {
        // A writer that has filled the old buffer sends nothing whose acknowledgement would announce the new one.
        let has_grown = options.receive_buffer > self.options.receive_buffer;
        self.owes_ack |= has_grown && self.unread.len() as u64 >= BUFFER_BYTES;

        // A shorter keepalive must not fail the stream for a silence in which it has sent no probe.
        if options.keepalive != self.options.keepalive && self.is_idle() {
            self.received_at = now;
        }

        self.options = options;
        self.is_polled = true;
    }

    /// Buffers as many bytes as the window allows, and returns their number.
    pub fn write(&mut self, bytes: &[u8]) -> usize {
        count_traffic(WRITE_COST_BYTES);
        let count = bytes.len().min(self.window() as usize);
        self.unsent.extend(&bytes[..count]);
        count
    }

    /// Returns the number of bytes that can be written.
    pub fn window(&self) -> u64 {
        let limit = self.peer_read + BUFFER_BYTES + u64::from(self.options.send_buffer);
        limit.saturating_sub(self.sent + self.unsent.len() as u64)
    }

    /// Returns the number of bytes that have been written, and not acknowledged.
    pub fn in_flight(&self) -> usize {
        let sent: usize = self.unacknowledged.iter().map(|(_, bytes)| bytes.0.len()).sum();
        sent + self.unsent.len()
    }

    /// Returns whether a segment brings new bytes to an end that has shut down both directions, which resets the stream.
    pub(crate) fn rejects(&self, body: &Body) -> bool {
        let Some((offset, bytes)) = body.data() else { return false };
        let is_new = !bytes.is_empty() && offset >= self.progress.received;
        is_new && self.has_stopped_reading && !self.is_writable()
    }

    /// Returns the error for a read or a write that cannot go on. Linux reports it once, and only if the peer has not ended
    /// the stream. Otherwise a read finds the end, and a write a broken pipe.
    pub fn take_error(&mut self) -> Option<StreamError> {
        let error = self.error?;
        let is_reported = std::mem::replace(&mut self.is_error_reported, true);
        (!is_reported && !self.has_ended).then_some(error)
    }

    pub fn has_unreported_error(&self) -> bool {
        self.error.is_some() && !self.is_error_reported && !self.has_ended
    }

    pub fn unread(&self) -> &VecDeque<u8> {
        &self.unread
    }

    /// Returns the offset up to which the stream has arrived.
    pub fn received(&self) -> u64 {
        self.progress.received
    }

    pub fn is_writable(&self) -> bool {
        self.write_state == WriteState::Open
    }

    /// Removes up to `limit` received bytes.
    pub fn read(&mut self, limit: usize) -> Vec<u8> {
        let count = limit.min(self.unread.len());
        self.progress.read += count as u64;
        // The writer learns of the free space once half of the default window has been read.
        self.owes_ack |= self.progress.read - self.advertised >= BUFFER_BYTES;
        self.unread.drain(..count).collect()
    }

    pub fn shut_down(&mut self) {
        if self.is_writable() {
            self.write_state = WriteState::Closing;
        }
    }

    /// Handles the drop of the service's handle. Bytes that nobody will read reset the stream.
    pub fn close(&mut self) {
        if self.unread.is_empty() && self.out_of_order.is_empty() && !self.options.resets_on_close {
            self.is_orphan = true;
            self.shut_down();
        } else {
            self.abort();
        }
    }

    /// Makes a stream that has yet to connect send nothing.
    pub(crate) fn mute(&mut self) {
        self.is_muted = true;
    }

    /// Closes the stream with a reset.
    pub fn abort(&mut self) {
        self.is_orphan = true;
        self.write_state = WriteState::Aborting;
    }

    /// Closes the stream of a process that dies, and makes all that the peer lacks due at once.
    pub(crate) fn close_at_exit(&mut self) {
        self.close();
        if !self.unacknowledged.is_empty() {
            self.requested_at = None;
        }
    }

    /// Returns whether the connection can be removed.
    pub(crate) fn is_finished(&self) -> bool {
        let is_flushed = match self.write_state {
            WriteState::Closed => self.unacknowledged.is_empty(),
            WriteState::Aborted => true,
            WriteState::Open | WriteState::Closing | WriteState::Aborting => false,
        };
        self.is_orphan && (is_flushed || self.error.is_some() || self.phase == Phase::Connecting)
    }

    pub fn fail(&mut self, error: StreamError, wakers: &mut Vec<Waker>) {
        self.error.get_or_insert(error);
        wakers.extend([self.reader.take(), self.writer.take()].into_iter().flatten());
    }

    /// Handles a segment, and adds the tasks that can continue to `wakers`.
    pub fn receive(&mut self, server: u32, body: Body, now: Duration, wakers: &mut Vec<Waker>) {
        if let Body::Urgent(.., mark) = body {
            self.announce_mark(mark);
        }

        let ack = match body {
            // The response to an earlier attempt to connect.
            Body::Reset(ResetCause::Refused) if self.phase != Phase::Connecting => return,
            Body::Reset(cause) => return self.fail(StreamError::Reset(cause), wakers),
            Body::Accept if self.phase == Phase::Connecting => {
                self.phase = Phase::Accepted;
                self.server = server;
                self.received_at = now;
                self.note_progress(now);
                // The server opens its end only on the next segment, so that one is due at once.
                self.requested_at = None;
                return wakers.extend(self.reader.take());
            }
            Body::Connect | Body::Accept => return,
            Body::Ack(ack) => ack,
            Body::Probe(ack) => {
                self.owes_ack = true;
                ack
            }
            Body::Data(ack, offset, bytes) | Body::Urgent(ack, offset, bytes, _) => {
                self.owes_ack = true;
                self.reassemble(offset, bytes, wakers);
                // These bytes will never be read.
                if self.is_orphan && !self.unread.is_empty() {
                    self.abort();
                }
                ack
            }
        };

        if self.is_progress(ack) {
            self.note_progress(now);
        }

        // A segment with an acknowledgement shows that the peer holds its end of the stream.
        self.phase = Phase::Established;
        self.received_at = now;

        // What the peer has received needs no retransmission, and what it has read opens the window.
        self.unacknowledged.retain(|(offset, _)| *offset >= ack.received);
        if ack.read > self.peer_read {
            self.peer_read = ack.read;
            wakers.extend(self.writer.take());
        }
    }

    /// Stores a segment unless it has already been taken, and takes all that follow the received bytes without a gap.
    fn reassemble(&mut self, offset: u64, bytes: Bytes, wakers: &mut Vec<Waker>) {
        if offset >= self.progress.received {
            self.out_of_order.insert(offset, bytes);
        }

        while let Some(Bytes(bytes)) = self.out_of_order.remove(&self.progress.received) {
            self.progress.received += bytes.len().max(1) as u64;
            self.has_ended |= bytes.is_empty();
            self.unread.extend(bytes);
            wakers.extend(self.reader.take());
        }
        self.adopt_mark();
    }

    /// Sends what is due, and returns when to call this again. With `fragments`, new bytes are cut at random.
    pub fn transmit(
        &mut self,
        now: Duration,
        has_backoff: bool,
        fragments: Option<&mut Random>,
        mut send: impl FnMut(Body),
    ) -> Option<Duration> {
        if self.error.is_some() || self.is_muted {
            return None;
        }

        // A retransmission repeats all unacknowledged segments. Otherwise only the new ones go out.
        let is_due = now >= self.retry_at(has_backoff);
        if is_due && self.awaits_ack() && self.requested_at.is_some() {
            self.retries = self.retries.saturating_add(1);
        }
        let first_to_send = if is_due { 0 } else { self.unacknowledged.len() };
        if self.phase != Phase::Connecting {
            self.segment(fragments);
        }

        // Data and probes carry the acknowledgement, so it needs a segment of its own only if neither is sent.
        let extra_space = u64::from(self.options.receive_buffer).saturating_sub(BUFFER_BYTES);
        let ack = Ack { received: self.progress.received, read: self.progress.read + extra_space };
        let has_data = self.unacknowledged.len() > first_to_send;
        if has_data {
            for (offset, bytes) in self.unacknowledged.iter().skip(first_to_send) {
                send(self.data_body(ack, *offset, bytes.clone()));
            }
        } else if is_due {
            send(if self.phase == Phase::Connecting { Body::Connect } else { Body::Probe(ack) });
        } else if self.owes_ack {
            send(Body::Ack(ack));
        }
        if has_data || is_due || self.owes_ack {
            self.advertised = self.progress.read;
            self.owes_ack = false;
        }

        // The timer belongs to the oldest unacknowledged segment. If new data restarted it, a steady writer would never
        // retransmit.
        if is_due || (has_data && first_to_send == 0) {
            self.requested_at = Some(now);
        }

        if self.write_state == WriteState::Aborting {
            self.write_state = WriteState::Aborted;
            send(Body::Reset(ResetCause::Closed));
        }
        (!self.is_dormant()).then(|| self.retry_at(has_backoff).min(self.timeout_at()))
    }

    /// Cuts the bytes that were written since the last step into segments.
    fn segment(&mut self, mut fragments: Option<&mut Random>) {
        let unsent = std::mem::take(&mut self.unsent);
        for mut bytes in unsent.chunks(SEGMENT_BYTES) {
            while !bytes.is_empty() {
                let length = fragments.as_mut().map_or(bytes.len(), |it| piece(bytes.len(), it));
                self.push_segment(&bytes[..length]);
                bytes = &bytes[length..];
            }
        }

        if self.write_state == WriteState::Closing {
            self.push_segment(&[]);
            self.write_state = WriteState::Closed;
        }
    }

    fn push_segment(&mut self, bytes: &[u8]) {
        self.unacknowledged.push_back((self.sent, Bytes(bytes.to_vec())));
        self.sent += bytes.len().max(1) as u64;
    }
}

/// Returns the length of the first piece of `length` bytes. Most are not cut, so that messages keep their kinds and stay few.
pub(crate) fn piece(length: usize, random: &mut Random) -> usize {
    if length > 1 && random.random_bool(0.3) { random.random_range(1..length) } else { length }
}
