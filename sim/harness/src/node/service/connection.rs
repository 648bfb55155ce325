//! One end of a reliable byte stream: a state machine with retransmission, flow control and keepalive, modelled on TCP.

use std::{
    collections::{BTreeMap, VecDeque},
    io::ErrorKind,
    task::Waker,
    time::Duration,
};

use super::packet::{Ack, Body, Bytes, ResetCause};

/// The maximum number of bytes that one end has written and the other has not read.
const WINDOW_BYTES: u64 = 64 << 10;
const SEGMENT_BYTES: usize = 4 << 10;
const RETRANSMIT_INTERVAL: Duration = Duration::from_millis(200);
/// The silence after which an idle end probes its peer. Probes detect a crash, and repair a lost window update.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The silence after which a stream fails.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Why a stream has failed.
#[derive(Clone, Copy)]
pub(super) enum StreamError {
    Reset(ResetCause),
    TimedOut,
    /// The link was reset, under `Sim::ordered_links`.
    Disconnected,
}

impl StreamError {
    pub(super) fn explain(self) -> (ErrorKind, &'static str) {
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
            Self::TimedOut => {
                (ErrorKind::TimedOut, "the peer has crashed or is unreachable, for 10 s")
            }
            Self::Disconnected => (ErrorKind::ConnectionReset, "the link to the peer was reset"),
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Phase {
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
}

/// One end of a stream.
#[derive(Default)]
pub(super) struct Connection {
    pub(super) port: u16,
    /// The incarnation of the server.
    pub(super) server: u32,
    pub(super) phase: Phase,
    pub(super) error: Option<StreamError>,
    /// Whether the service has dropped its handle. The connection remains until its bytes are acknowledged.
    is_orphan: bool,
    /// The tasks that wait to read or connect, and to write.
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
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
    progress: Ack,
    /// The read offset in the last acknowledgement.
    advertised: u64,
    pub(super) has_ended: bool,
    owes_ack: bool,
    heard_at: Duration,
    /// The time of the last transmission that asks for a response. `None` makes the next one due at once.
    asked_at: Option<Duration>,
}

impl Connection {
    pub(super) fn new(port: u16, server: u32, phase: Phase, now: Duration) -> Self {
        let asked_at = (phase == Phase::Established).then_some(now);
        Self { port, server, phase, heard_at: now, asked_at, ..Self::default() }
    }

    /// Buffers as many bytes as the window allows, and returns their number.
    pub(super) fn write(&mut self, bytes: &[u8]) -> usize {
        let buffered = self.sent + self.unsent.len() as u64 - self.peer_read;
        let count = bytes.len().min((WINDOW_BYTES - buffered) as usize);
        self.unsent.extend(&bytes[..count]);
        count
    }

    pub(super) fn is_writable(&self) -> bool {
        self.write_state == WriteState::Open
    }

    /// Removes up to `limit` received bytes.
    pub(super) fn read(&mut self, limit: usize) -> Vec<u8> {
        let count = limit.min(self.unread.len());
        self.progress.read += count as u64;
        self.owes_ack |= self.progress.read - self.advertised >= WINDOW_BYTES / 2;
        self.unread.drain(..count).collect()
    }

    pub(super) fn shut_down(&mut self) {
        if self.is_writable() {
            self.write_state = WriteState::Closing;
        }
    }

    /// Handles the drop of the service's handle.
    pub(super) fn close(&mut self) {
        self.is_orphan = true;
        self.shut_down();
    }

    /// Returns whether the connection can be removed.
    pub(super) fn is_finished(&self) -> bool {
        let is_delivered = self.write_state == WriteState::Closed && self.unacknowledged.is_empty();
        self.is_orphan && (is_delivered || self.error.is_some() || self.phase == Phase::Connecting)
    }

    pub(super) fn fail(&mut self, error: StreamError, wakers: &mut Vec<Waker>) {
        self.error.get_or_insert(error);
        wakers.extend([self.reader.take(), self.writer.take()].into_iter().flatten());
    }

    /// Handles a segment, and adds the tasks that can continue to `wakers`.
    pub(super) fn receive(
        &mut self,
        server: u32,
        body: Body,
        now: Duration,
        wakers: &mut Vec<Waker>,
    ) {
        let ack = match body {
            Body::Reset(cause) => return self.fail(StreamError::Reset(cause), wakers),
            Body::Accept if self.phase == Phase::Connecting => {
                (self.phase, self.server) = (Phase::Accepted, server);
                (self.heard_at, self.asked_at) = (now, None);
                return wakers.extend(self.reader.take());
            }
            Body::Connect | Body::Accept => return,
            Body::Ack(ack) => ack,
            Body::Probe(ack) => {
                self.owes_ack = true;
                ack
            }
            Body::Data(ack, offset, bytes) => {
                self.owes_ack = true;
                self.reassemble(offset, bytes, wakers);
                ack
            }
        };
        (self.phase, self.heard_at) = (Phase::Established, now);
        self.unacknowledged.retain(|(offset, _)| *offset >= ack.received);
        if ack.read > self.peer_read {
            self.peer_read = ack.read;
            wakers.extend(self.writer.take());
        }
    }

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
    }

    /// Returns when a retransmission or a probe is due.
    fn retry_at(&self) -> Duration {
        let Some(asked_at) = self.asked_at else { return Duration::ZERO };
        if self.phase == Phase::Established && self.unacknowledged.is_empty() {
            asked_at.max(self.heard_at) + PROBE_INTERVAL
        } else {
            asked_at + RETRANSMIT_INTERVAL
        }
    }

    /// Sends what is due, and returns when to call this again.
    pub(super) fn transmit(
        &mut self,
        now: Duration,
        mut send: impl FnMut(Body),
    ) -> Option<Duration> {
        if self.error.is_some() {
            return None;
        }
        let is_due = now >= self.retry_at();
        let first = if is_due { 0 } else { self.unacknowledged.len() };
        if self.phase != Phase::Connecting {
            self.segment();
        }
        let (ack, has_data) = (self.progress, self.unacknowledged.len() > first);
        if has_data {
            let segments = self.unacknowledged.iter().skip(first);
            segments.for_each(|(offset, bytes)| send(Body::Data(ack, *offset, bytes.clone())));
        } else if is_due {
            send(if self.phase == Phase::Connecting { Body::Connect } else { Body::Probe(ack) });
        } else if self.owes_ack {
            send(Body::Ack(ack));
        }
        if has_data || is_due || self.owes_ack {
            (self.advertised, self.owes_ack) = (ack.read, false);
        }
        if is_due || (has_data && first == 0) {
            self.asked_at = Some(now);
        }
        Some(self.retry_at().min(self.heard_at + TIMEOUT))
    }

    /// Returns whether the peer has been silent for too long.
    pub(super) fn has_timed_out(&self, now: Duration) -> bool {
        self.error.is_none() && now >= self.heard_at + TIMEOUT
    }

    /// Cuts the bytes that were written since the last step into segments.
    fn segment(&mut self) {
        let unsent = std::mem::take(&mut self.unsent);
        let end = (self.write_state == WriteState::Closing).then_some(&[][..]);
        for bytes in unsent.chunks(SEGMENT_BYTES).chain(end) {
            self.unacknowledged.push_back((self.sent, Bytes(bytes.to_vec())));
            self.sent += bytes.len().max(1) as u64;
        }
        if end.is_some() {
            self.write_state = WriteState::Closed;
        }
    }
}
