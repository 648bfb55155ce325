//! A client of gdb's remote protocol, and the `orrery-sim --gdb=0` that it talks to.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{Shutdown, TcpStream},
    process::{Child, ChildStderr, Command, Stdio},
    time::Duration,
};

use data_encoding::HEXLOWER;

/// A server that hangs fails its test after this time.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The character after a `*` exceeds the number of repetitions by this.
const REPETITION_BIAS: u8 = 29;
/// The positions of registers in the reply to `g`.
pub(super) const R15: usize = 15;
pub(super) const RIP: usize = 16;

pub(super) struct Remote {
    simulator: Child,
    stderr: BufReader<ChildStderr>,
    socket: BufReader<TcpStream>,
    /// The text that the server has printed on the debugger's console.
    pub(super) console: String,
}

/// Returns one of the 64-bit words in a reply.
#[track_caller]
pub(super) fn word(reply: &str, index: usize) -> u64 {
    let digits = reply.get(16 * index..16 * (index + 1)).expect(reply);
    u64::from_str_radix(digits, 16).unwrap().swap_bytes()
}

impl Remote {
    pub(super) fn connect(mut command: Command) -> Self {
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut simulator = command.spawn().unwrap();
        let mut stderr = BufReader::new(simulator.stderr.take().unwrap());

        let mut log = String::new();
        while !log.contains("; connect with") {
            assert_ne!(stderr.read_line(&mut log).unwrap(), 0, "{log}");
        }
        let (_, rest) = log.split_once("listening on 127.0.0.1:").expect(&log);
        let port: u16 = rest.split(';').next().unwrap().parse().unwrap();

        let socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
        socket.set_nodelay(true).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        Self { simulator, stderr, socket: BufReader::new(socket), console: String::new() }
    }

    pub(super) fn process_id(&self) -> u32 {
        self.simulator.id()
    }

    pub(super) fn send_bytes(&mut self, bytes: &[u8]) {
        // A server that refuses the first bytes need not read the others.
        let _ = self.socket.get_mut().write_all(bytes);
    }

    pub(super) fn send(&mut self, contents: &str) {
        let checksum = contents.bytes().fold(0, u8::wrapping_add);
        self.send_bytes(format!("${contents}#{checksum:02x}").as_bytes());
    }

    fn read_packet(&mut self) -> String {
        let mut bytes = Vec::new();
        self.socket.skip_until(b'$').unwrap();
        self.socket.read_until(b'#', &mut bytes).unwrap();
        assert_eq!(bytes.pop(), Some(b'#'), "the server has gone: {}", self.console);
        self.socket.read_exact(&mut [0; 2]).unwrap();

        let mut contents = Vec::new();
        let mut bytes = bytes.into_iter();
        while let Some(byte) = bytes.next() {
            if byte == b'*' {
                let count = usize::from(bytes.next().unwrap() - REPETITION_BIAS);
                contents.resize(contents.len() + count, *contents.last().unwrap());
            } else {
                contents.push(byte);
            }
        }
        String::from_utf8(contents).unwrap()
    }

    /// Returns the next packet that is not output for the console.
    pub(super) fn receive(&mut self) -> String {
        loop {
            let packet = self.read_packet();
            let Some(text) = packet.strip_prefix('O').filter(|text| *text != "K") else {
                return packet;
            };
            self.console += &String::from_utf8(HEXLOWER.decode(text.as_bytes()).unwrap()).unwrap();
        }
    }

    pub(super) fn request(&mut self, contents: &str) -> String {
        self.send(contents);
        self.receive()
    }

    /// Returns a thread's registers, or an error if it does not exist. That thread is then the one that steps backward.
    pub(super) fn registers(&mut self, thread: u64) -> String {
        self.request(&format!("Hg{thread:x}"));
        self.request("g")
    }

    /// Disconnects without a farewell. Returns the exit code of `orrery-sim`, and its messages since the connection.
    pub(super) fn hang_up(mut self) -> (i32, String) {
        // The server may have closed the connection first.
        let _ = self.socket.get_ref().shutdown(Shutdown::Write);

        let mut messages = String::new();
        self.stderr.read_to_string(&mut messages).unwrap();
        let status = self.simulator.wait().unwrap();
        (status.code().unwrap_or_else(|| panic!("{status}: {messages}")), messages)
    }
}

impl Drop for Remote {
    fn drop(&mut self) {
        let _ = self.simulator.kill().and_then(|()| self.simulator.wait());
    }
}
