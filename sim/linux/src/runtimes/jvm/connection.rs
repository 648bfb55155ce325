//! The two streams between a debugger and its agent.

use litemap::LiteMap;

use super::jdwp::{AgentPacket, Command, HANDSHAKE, take_packet};

pub(super) struct AgentConnection {
    has_handshake: bool,
    input: Vec<u8>,
    pub(super) output: Vec<u8>,
    last_id: u32,
    /// The commands without a reply. The agent executes them in order.
    in_flight: LiteMap<u32, Command>,
}

impl AgentConnection {
    pub(super) fn new() -> Self {
        Self {
            has_handshake: false,
            input: Vec::new(),
            output: HANDSHAKE.into(),
            last_id: 0,
            in_flight: LiteMap::new(),
        }
    }

    pub(super) fn send(&mut self, command: Command) {
        self.last_id = self.last_id.wrapping_add(1);
        self.output.extend(command.encode(self.last_id));
        self.in_flight.insert(self.last_id, command);
    }

    /// Returns the packets that some further bytes complete.
    pub(super) fn receive(&mut self, bytes: &[u8]) -> Vec<AgentPacket> {
        self.input.extend(bytes);
        if !self.has_handshake {
            if self.input.len() < HANDSHAKE.len() {
                return Vec::new();
            }
            self.input.drain(..HANDSHAKE.len());
            self.has_handshake = true;
        }
        std::iter::from_fn(|| take_packet(&mut self.input)).collect()
    }

    /// Removes the command that a reply answers.
    pub(super) fn complete(&mut self, id: u32) -> Option<Command> {
        self.in_flight.remove(&id)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }
}
