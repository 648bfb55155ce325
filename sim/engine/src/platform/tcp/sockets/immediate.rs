//! The streams between the sockets of one guest. Linux handles a segment on loopback within the call that sends it, along with
//! the response. So these segments are never in flight, and nothing of a closed socket can reach a later one.
//!
//! Only a stream with a header is immediate. The others within a node take the [`Loopback`](super::super::loopback::Loopback)
//! interface: those of a service, whose saved scenarios depend on its latency, and those that stand for a client on another host.

use std::collections::VecDeque;

use super::{SocketTable, StreamKey};
use crate::platform::tcp::{
    connection::Connection,
    loopback::count_segment,
    packet::{Segment, Side},
};

impl SocketTable {
    fn is_immediate(&self, key: StreamKey, connection: &Connection) -> bool {
        key.peer == self.node && connection.header.is_some()
    }

    /// Delivers what is due at one end of an immediate stream, and the responses. Any other stream waits for the end of the step.
    pub fn deliver_at_once(&mut self, key: StreamKey) {
        let connection = self.connections.get(&key);
        if !connection.is_some_and(|connection| self.is_immediate(key, connection)) {
            return;
        }

        // The exchange ends, because an acknowledgement or a reset gets no response.
        let mut segments = VecDeque::new();
        self.transmit_end(key, &mut segments);
        while let Some(segment) = segments.pop_front() {
            count_segment(&segment);
            self.immediate_segments += 1;
            if let Some(captured) = &mut self.captured {
                captured.push(segment.clone());
            }

            let receiver = StreamKey { side: segment.to, ..key };
            let earlier_responses = self.responses.len();
            // No task waits on a guest's sockets.
            self.receive(self.node, segment, &mut Vec::new());
            segments
                .extend(self.responses.drain(earlier_responses..).map(|(_, response)| response));

            // One acknowledgement serves all segments of a write.
            if segments.front().is_none_or(|next| next.to != receiver.side) {
                self.transmit_end(receiver, &mut segments);
            }
        }
    }

    /// Delivers what the timers of all immediate streams have made due, such as the next attempt of a handshake.
    pub fn deliver_all_at_once(&mut self) {
        let immediate = self
            .connections
            .iter()
            .filter(|(key, connection)| self.is_immediate(**key, connection));
        for key in Vec::from_iter(immediate.map(|(key, _)| *key)) {
            self.deliver_at_once(key);
        }
    }

    /// Adds the segments that are due at one end to a queue, and removes that end if it has finished.
    fn transmit_end(&mut self, key: StreamKey, segments: &mut VecDeque<Segment>) {
        let has_backoff = self.has_backoff();
        let Some(connection) = self.connections.get_mut(&key) else { return };

        let wrap = key.envelope(connection);
        connection.transmit(self.now, has_backoff, None, |body| segments.push_back(wrap(body)));
        if connection.is_finished() {
            self.connections.remove(&key);

            // The client's next segment must not open the stream again.
            if key.side == Side::Server {
                self.closed.insert(key);
            }
        }
    }
}
