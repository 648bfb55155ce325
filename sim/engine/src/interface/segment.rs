//! What the engine knows of a message that is a segment of a byte stream.

/// The number of a segment's bytes that its summary holds: those in which the words of a site begin, and the rest of the last word.
const START_BYTES: usize = 48;

/// The first bytes of a segment.
#[derive(Clone, Copy)]
pub struct SegmentStart {
    bytes: [u8; START_BYTES],
    length: usize,
}

impl SegmentStart {
    pub(crate) fn of(segment: &[u8]) -> Self {
        let length = segment.len().min(START_BYTES);
        let mut bytes = [0; START_BYTES];
        bytes[..length].copy_from_slice(&segment[..length]);
        Self { bytes, length }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

/// The summary of a segment, for aimed faults and stories.
#[derive(Clone, Copy)]
pub struct SegmentSummary {
    /// A hash that is equal for segments that probably carry the same kind of message.
    pub kind: u64,
    /// Like `kind`, but regardless of any letters.
    pub(crate) form: u64,
    pub start: SegmentStart,
    /// The port of the stream's server.
    pub port: u16,
    /// A hash that is equal for a segment and its retransmissions.
    pub id: u64,
    /// A hash that is equal for the segments of one stream, among those between two nodes.
    pub stream: u64,
    /// Whether it is an acknowledgement or a probe, which no service sees.
    pub is_control: bool,
    pub(crate) has_data: bool,
    /// Whether it has as many bytes as a segment can.
    pub(crate) is_full: bool,
    /// Whether it goes to the end that has opened the stream.
    pub(crate) is_from_server: bool,
}
