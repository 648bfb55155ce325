//! The socket to the debugger. It splits the input into packets, because `gdbstub` lacks two: `qGetTLSAddr`, and output while a target runs.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    fs::File,
    io::{
        ErrorKind, Read as _, Write as _, {self},
    },
    os::fd::{AsRawFd as _, OwnedFd},
    rc::Rc,
};

use data_encoding::HEXLOWER;
use nix::{
    errno::Errno,
    sys::socket::{MsgFlags, recv},
};

/// The size of the longest packet, which the handshake announces.
pub(super) const MAX_PACKET_BYTES: usize = 16 << 10;
/// The byte that gdb sends for Ctrl-C, outside any packet.
const INTERRUPT: u8 = 3;
const CHECKSUM_BYTES: usize = 2;

struct GdbSocket {
    file: File,
    input: RefCell<VecDeque<u8>>,
    output: RefCell<Vec<u8>>,
    /// Whether an interrupt has arrived between two movements, such as those of one `next`.
    has_pending_interrupt: Cell<bool>,
}

#[derive(Clone)]
pub(super) struct GdbConnection(Rc<GdbSocket>);

impl GdbConnection {
    pub(super) fn new(socket: OwnedFd) -> Self {
        Self(Rc::new(GdbSocket {
            file: socket.into(),
            input: RefCell::default(),
            output: RefCell::default(),
            has_pending_interrupt: Cell::new(false),
        }))
    }

    /// Returns `None` once the debugger has closed the connection.
    fn read_byte(&self) -> Option<u8> {
        let mut input = self.0.input.borrow_mut();
        while input.is_empty() {
            let mut buffer = [0; MAX_PACKET_BYTES];
            match (&self.0.file).read(&mut buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Ok(0) | Err(_) => return None,
                Ok(count) => input.extend(&buffer[..count]),
            }
        }
        input.pop_front()
    }

    /// Returns the next packet, from its `$` to its checksum, unless the debugger has closed the connection.
    pub(super) fn read_packet(&self) -> Result<Option<Vec<u8>>, String> {
        let mut packet = Vec::new();
        while packet.len() < 1 + CHECKSUM_BYTES || packet[packet.len() - 1 - CHECKSUM_BYTES] != b'#'
        {
            let Some(byte) = self.read_byte() else { return Ok(None) };
            match byte {
                _ if packet.len() == MAX_PACKET_BYTES => {
                    return Err(format!("a packet has more than {MAX_PACKET_BYTES} bytes"));
                }
                _ if !packet.is_empty() => packet.push(byte),
                b'$' => packet.push(byte),
                INTERRUPT => self.0.has_pending_interrupt.set(true),
                // A stream needs no acknowledgements.
                b'+' | b'-' => {}
                _ => return Err("its bytes are not gdb's remote protocol".into()),
            }
        }
        Ok(Some(packet))
    }

    /// Returns whether the debugger has sent an interrupt, or has gone. It sends nothing else while it waits for a stop.
    pub(super) fn is_interrupted(&self) -> bool {
        let has_input = self.peek().is_none_or(|bytes| bytes.iter().any(|byte| *byte != b'+'));
        has_input
            || self.0.has_pending_interrupt.get()
            || self.0.input.borrow().contains(&INTERRUPT)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.peek().is_none()
    }

    /// Returns the first bytes that have arrived and have not been read, unless the debugger has closed the connection.
    fn peek(&self) -> Option<Vec<u8>> {
        let mut bytes = [0; 8];
        match recv(self.0.file.as_raw_fd(), &mut bytes, MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_PEEK)
        {
            Err(Errno::EAGAIN | Errno::EINTR) => Some(Vec::new()),
            Ok(0) | Err(_) => None,
            Ok(count) => Some(bytes[..count].to_vec()),
        }
    }

    /// Drops the interrupts that have arrived, because a stop answers them.
    pub(super) fn clear_interrupts(&self) {
        let mut bytes = [0; 64];
        let count = recv(self.0.file.as_raw_fd(), &mut bytes, MsgFlags::MSG_DONTWAIT).unwrap_or(0);

        let mut input = self.0.input.borrow_mut();
        input.extend(&bytes[..count]);
        input.retain(|byte| *byte != INTERRUPT);
        self.0.has_pending_interrupt.set(false);
    }

    /// Sends a packet whose contents need no escapes.
    pub(super) fn send(&self, contents: &str) -> io::Result<()> {
        let checksum = contents.bytes().fold(0, u8::wrapping_add);
        (&self.0.file).write_all(format!("${contents}#{checksum:02x}").as_bytes())
    }

    pub(super) fn acknowledge(&self) -> io::Result<()> {
        (&self.0.file).write_all(b"+")
    }

    /// Prints a line on the debugger's console. That must be waiting for a stop.
    pub(super) fn print(&self, line: &str) -> io::Result<()> {
        self.send(&format!("O{}", HEXLOWER.encode(format!("{line}\n").as_bytes())))
    }

    fn write_output(&self) -> io::Result<()> {
        let mut output = self.0.output.borrow_mut();
        let result = (&self.0.file).write_all(&output);
        output.clear();
        result
    }
}

impl gdbstub::conn::Connection for GdbConnection {
    type Error = io::Error;

    fn write(&mut self, byte: u8) -> io::Result<()> {
        self.0.output.borrow_mut().push(byte);
        let is_full = self.0.output.borrow().len() >= MAX_PACKET_BYTES;
        if is_full { self.write_output() } else { Ok(()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.write_output()
    }
}
