//! Flow control on a peer link.
//!
//! The kernel's buffers hold megabytes, so a message that is written to a socket may not have left. The receiver therefore
//! acknowledges what it has run, and the sender keeps heavy messages back while a window of them is unacknowledged. Light ones,
//! such as heartbeats, wait behind at most that window.
//!
//! TCP loses nothing while the connection lasts. So a heavy message that a protocol resends is dropped here for as long as its
//! first copy is waiting or unacknowledged.
//!
//! A message is *heavy* if its size exceeds the threshold of `is_heavy`. It is first *waiting*, then *in flight*
//! until it is acknowledged, and *outstanding* throughout. An *offset* counts the bytes sent since the handshake.

use std::{
    collections::{BTreeMap, VecDeque},
    hash::{Hash as _, Hasher as _},
    sync::Arc,
    time::{Duration, Instant},
};

use xxhash_rust::xxh3::Xxh3Default;

use crate::{
    core::{
        message::{Body, KeyRequest, Message, batch::MAX_BATCH_ITEMS},
        types::OpId,
    },
    node::sync::queue::is_heavy,
    wire,
};

/// The limits of a window, in bytes.
const MIN_WINDOW_BYTES: usize = 256 * 1024;
const MAX_WINDOW_BYTES: usize = 8 * 1024 * 1024;
/// A window holds what the link delivers in two round trips and this time.
const TARGET_QUEUE_DELAY: Duration = Duration::from_millis(10);
/// A receiver acknowledges a heavy message after this time, or once half of the smallest window has arrived.
pub const ACK_DELAY: Duration = Duration::from_millis(5);
/// A message about conditional commands counts as bulk data above this size.
const MAX_REGISTER_BATCH_BYTES: usize = 16 * 1024;

/// Returns whether this many received bytes must be acknowledged at once.
pub fn is_ack_due(unacknowledged: u64) -> bool {
    unacknowledged >= knob!(MIN_WINDOW_BYTES) as u64 / 2
}

/// The kinds of heavy messages. Each has a window of its own, so that small requests do not wait behind large values.
#[derive(Clone, Copy)]
enum Lane {
    /// Batches of requests, their acknowledgements, and the smaller messages about conditional commands.
    Batches,
    /// Everything else, such as large values.
    Bulk,
}

/// The id by which a resend is recognized. Batches sort by operation id, on which `is_in_batch` relies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MessageId {
    /// The operation id of a batch's first item.
    Batch(OpId),
    /// The hash of any other message.
    Hash(u64),
}

/// An outstanding heavy message.
struct Heavy {
    id: MessageId,
    lane: Lane,
    bytes: usize,
    message: Arc<Message>,
}

/// The messages that wait in one lane, and the part of its window that is in use.
#[derive(Default)]
struct LaneState {
    waiting: VecDeque<Heavy>,
    waiting_bytes: usize,
    in_flight_bytes: usize,
}

/// One socket write with heavy messages, until it is acknowledged.
struct Flight {
    messages: Vec<Heavy>,
    /// The offset of its end in the stream.
    end: u64,
    sent_at: Instant,
    /// The offset that was acknowledged at that time.
    acknowledged_before: u64,
}

/// The sending side of one connection.
pub struct SendWindow {
    /// The light messages, which all leave with the next write.
    light: Vec<Message>,
    /// Indexed by [`Lane`].
    lanes: [LaneState; 2],
    /// The limit on the bytes that wait in one lane.
    max_waiting_bytes: usize,
    /// The heavy messages that are waiting or in flight.
    outstanding: BTreeMap<MessageId, Arc<Message>>,
    /// The unacknowledged writes, oldest first.
    flights: VecDeque<Flight>,
    /// The offset up to which messages have been encoded for sending.
    sent: u64,
    /// The offset up to which the peer has run them.
    acknowledged: u64,
    /// The bytes that each lane may have in flight.
    window: usize,
    /// The shortest time so far from a write to its acknowledgement.
    min_round_trip: Duration,
}

impl SendWindow {
    pub fn new(max_waiting_bytes: usize) -> Self {
        Self {
            light: Vec::new(),
            lanes: Default::default(),
            max_waiting_bytes,
            outstanding: BTreeMap::new(),
            flights: VecDeque::new(),
            sent: 0,
            acknowledged: 0,
            window: knob!(MIN_WINDOW_BYTES),
            min_round_trip: Duration::MAX,
        }
    }

    /// Adds a message, unless it repeats an outstanding one. Returns false if it is lost, because too many are waiting.
    pub fn push(&mut self, message: Message) -> bool {
        let bytes = message.body.bytes();
        if self.is_in_batch(&message) {
            return true;
        }
        if !is_heavy(bytes) {
            self.light.push(message);
            return true;
        }

        let (id, lane) = classify(&message);
        // Different messages can share an id, so the contents are compared too.
        if self.outstanding.get(&id).is_some_and(|first| **first == message) {
            return true;
        }

        // An empty lane takes a message of any size, or a large one could never be sent.
        let state = &mut self.lanes[lane as usize];
        if !state.waiting.is_empty() && state.waiting_bytes + bytes > self.max_waiting_bytes {
            return false;
        }

        let message = Arc::new(message);
        self.outstanding.insert(id, message.clone());
        state.waiting_bytes += bytes;
        state.waiting.push_back(Heavy { id, lane, bytes, message });
        true
    }

    /// Returns whether a message is a write that an outstanding batch contains. A coordinator resends items one by one.
    fn is_in_batch(&self, message: &Message) -> bool {
        let Body::KeyRequest(write @ KeyRequest::Write { op, .. }) = &message.body else {
            return false;
        };

        // Items are numbered from their batch's id, so the candidate is the nearest batch at or below `op`.
        let nearest = self.outstanding.range(..=MessageId::Batch(*op)).next_back();
        let Some((MessageId::Batch(first), batch)) = nearest else { return false };
        let Body::Batch(encoded) = &batch.body else { return false };

        // These cheap checks avoid decoding the batch.
        if batch.epoch != message.epoch || *op >= first.plus(MAX_BATCH_ITEMS) {
            return false;
        }

        let Some((_, mut items)) = encoded.decode() else { return false };
        let item = items.find(|item| first.plus(item.index.into()) == *op);
        item.is_some_and(|item| item.to_request(*first) == *write)
    }

    /// Appends the frames of the messages that may be sent now. The caller must write them.
    pub fn encode(&mut self, out: &mut Vec<u8>, now: impl FnOnce() -> Instant) {
        let mut messages = Vec::new();
        let start = out.len();

        // The last message of a lane may overshoot the window.
        for lane in &mut self.lanes {
            while lane.in_flight_bytes < self.window
                && let Some(heavy) = lane.waiting.pop_front()
            {
                lane.waiting_bytes -= heavy.bytes;
                lane.in_flight_bytes += heavy.bytes;
                messages.push(heavy);
            }
        }

        // The heavy ones come last, because only their frames are certain to be acknowledged.
        let heavy_messages = messages.iter().map(|heavy| &*heavy.message);
        wire::encode_messages(self.light.iter().chain(heavy_messages), out);
        self.light.clear();
        self.sent += (out.len() - start) as u64;

        if !messages.is_empty() {
            let end = self.sent;
            let acknowledged_before = self.acknowledged;
            self.flights.push_back(Flight { messages, end, sent_at: now(), acknowledged_before });
            self.assert_bounds();
        }
    }

    /// Asserts the limits on each lane's bytes in flight and waiting.
    fn assert_bounds(&self) {
        for (index, lane) in self.lanes.iter().enumerate() {
            let sent = self.flights.iter().flat_map(|flight| &flight.messages);
            let in_flight = sent.filter(|heavy| heavy.lane as usize == index);
            assert_budget!(
                MAX_WINDOW_BYTES,
                in_flight.map(|heavy| heavy.bytes),
                knob!(MAX_WINDOW_BYTES)
            );

            assert_budget!(
                QUEUE_BYTES,
                lane.waiting.iter().map(|heavy| heavy.bytes),
                self.max_waiting_bytes
            );
        }
    }

    /// Records that the peer has run the messages up to an offset, and adapts the window to the rate at which it did.
    pub fn acknowledge(&mut self, offset: u64, now: Instant) {
        // The offset never moves back, nor beyond what was sent.
        self.acknowledged = offset.clamp(self.acknowledged, self.sent);

        // The newest flight that has ended gives the sample of the link's rate.
        let mut sample = None;
        while let Some(flight) = self.flights.pop_front_if(|it| it.end <= self.acknowledged) {
            for Heavy { id, lane, bytes, .. } in flight.messages {
                self.outstanding.remove(&id);
                self.lanes[lane as usize].in_flight_bytes -= bytes;
            }
            let delivered = self.acknowledged - flight.acknowledged_before;
            let round_trip = now - flight.sent_at;
            sample = Some((delivered, round_trip));
        }

        if let Some((delivered, round_trip)) = sample {
            self.resize(delivered, round_trip);
        }
    }

    /// Sizes the window for a link that has delivered this many bytes in one round trip.
    fn resize(&mut self, delivered: u64, round_trip: Duration) {
        self.min_round_trip = self.min_round_trip.min(round_trip);

        // Scale the measured rate to the period that a window must cover. The `max` avoids a division by zero.
        let period = 2 * self.min_round_trip + TARGET_QUEUE_DELAY;
        let bytes_per_period =
            u128::from(delivered) * period.as_micros() / round_trip.as_micros().max(1);
        let bytes_per_period = usize::try_from(bytes_per_period).unwrap_or(usize::MAX);

        // An idle link delivers little, so the window shrinks by at most an eighth at a time.
        let target = bytes_per_period.max(self.window / 8 * 7);
        self.window = target.clamp(knob!(MIN_WINDOW_BYTES), knob!(MAX_WINDOW_BYTES));
    }
}

/// Returns the id by which a resend of a heavy message is recognized, and its lane.
fn classify(message: &Message) -> (MessageId, Lane) {
    if let Body::Batch(batch) = &message.body
        && let Some((header, _)) = batch.decode()
    {
        return (MessageId::Batch(header.first), Lane::Batches);
    }

    let lane = match message.body {
        Body::Batch(_) | Body::BatchAck(_) | Body::RegisterBundle(_) => Lane::Batches,
        Body::Register(_) if message.body.bytes() <= MAX_REGISTER_BATCH_BYTES => Lane::Batches,
        _ => Lane::Bulk,
    };

    let mut hasher = Xxh3Default::new();
    message.hash(&mut hasher);
    (MessageId::Hash(hasher.finish()), lane)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{
        message::MessageTag,
        message::{
            Body,
            batch::{BatchHeader, BatchItem},
        },
        record::{Record, RecordRef, Version},
        time::Timestamp,
        types::{Epoch, Key, NodeId, Value},
    };

    fn record(bytes: usize) -> Record {
        let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
        Record { version, value: Some(Value::trusted(&vec![7; bytes])) }
    }

    fn write(sequence: u64, bytes: usize) -> Message {
        let op = OpId { shard: 0, sequence };
        let key = Key::trusted("k");
        let record = record(bytes);
        let write = KeyRequest::Write { op, again: false, key, record, sure_upto: Timestamp(0) };
        Message { epoch: Epoch(1), body: write.into() }
    }

    /// Returns the batch that stands for `write(sequence, 600)` and the next one.
    fn batch(sequence: u64) -> Message {
        let header = BatchHeader { first: OpId { shard: 0, sequence }, shards: 1 };
        let mut items = Vec::new();
        for index in 0..2 {
            BatchItem::write(index, RecordRef::of(b"k", &record(600))).encode(&mut items);
        }
        Message {
            epoch: Epoch(1),
            body: Body::tagged_with(MessageTag::Batch, &header, [&items[..]]),
        }
    }

    fn send(
        window: &mut SendWindow,
        messages: impl IntoIterator<Item = Message>,
        now: Instant,
    ) -> Vec<Message> {
        for message in messages {
            assert!(window.push(message));
        }

        let mut out = Vec::new();
        let mut sent = Vec::new();
        let mut at = 0;
        window.encode(&mut out, || now);
        while let Some((frame, used)) = wire::frame(&out[at..]).unwrap() {
            sent.extend(wire::decode_messages(frame).unwrap());
            at += used;
        }
        sent
    }

    #[test]
    fn resend_is_dropped_until_the_first_copy_is_acknowledged() {
        let mut window = SendWindow::new(1 << 20);
        let now = Instant::now();
        assert_eq!(send(&mut window, [write(1, 5_000), batch(10)], now).len(), 2);

        let resends = || [write(1, 5_000), write(11, 600)];
        assert_eq!(send(&mut window, resends(), now), []);

        let others =
            [write(12, 600), Message { epoch: Epoch(2), ..write(11, 600) }, write(2, 5_000)];
        assert_eq!(send(&mut window, others.clone(), now), others);

        window.acknowledge(u64::MAX, now);
        assert_eq!(send(&mut window, resends(), now).len(), 2);
    }

    #[test]
    fn full_window_holds_bulk_data_but_no_small_request() {
        let mut window = SendWindow::new(300_000);
        let now = Instant::now();
        assert_eq!(send(&mut window, [write(1, 300_000)], now).len(), 1);

        let sent = send(&mut window, [write(2, 300_000), batch(10), write(3, 10)], now);
        assert_eq!(sent, [write(3, 10), batch(10)]);
        assert!(!window.push(write(4, 5_000)), "the backlog is bounded");

        window.acknowledge(u64::MAX, now);
        assert_eq!(send(&mut window, [], now), [write(2, 300_000)]);
    }

    #[test]
    fn window_grows_on_a_long_link_and_shrinks_when_it_slows() {
        let mut window = SendWindow::new(usize::MAX);
        let mut now = Instant::now();
        let mut round = |window: &mut SendWindow, round_trip_ms| {
            let count = window.window.div_ceil(100_000) as u64;
            send(window, (0..count).map(|sequence| write(sequence, 100_000)), now);
            now += Duration::from_millis(round_trip_ms);
            window.acknowledge(u64::MAX, now);
        };

        for _ in 0..5 {
            round(&mut window, 50);
        }
        assert_eq!(window.window, MAX_WINDOW_BYTES);

        for _ in 0..30 {
            round(&mut window, 1_000);
        }
        assert_eq!(window.window, MIN_WINDOW_BYTES);
    }
}
