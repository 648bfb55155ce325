//! The options of sockets. Most only tune a real kernel, so they are stored and have no effect.

use libc::*;
use nix::errno::Errno;

use super::{
    namespace::errno_of,
    socket::{Link, Socket},
    state::{OK, Outcome, Supervisor, USER_ID},
};

const MAX_OPTION_BYTES: u32 = 256;
const MAX_OPTIONS: usize = 64;
const BUFFER_BYTES: c_int = 208 << 10;
const SEGMENT_BYTES: c_int = 1_460;

/// Returns the value of an option that has not been set.
fn default_of(socket: &Socket, option: (c_int, c_int), process: u32) -> Vec<u8> {
    let number = match option {
        (SOL_SOCKET, SO_LINGER) => return vec![0; size_of::<linger>()],
        (SOL_SOCKET, SO_RCVTIMEO | SO_SNDTIMEO) => return vec![0; size_of::<timeval>()],
        (SOL_SOCKET, SO_PEERCRED) => {
            return [process, USER_ID as u32, USER_ID as u32].map(u32::to_le_bytes).concat();
        }
        (IPPROTO_IP, IP_OPTIONS) => return Vec::new(),
        // The first field is the state, and 1 is ESTABLISHED.
        (IPPROTO_TCP, TCP_INFO) => return [&[1][..], &[0; 231]].concat(),

        (SOL_SOCKET, SO_TYPE) => socket.kind,
        (SOL_SOCKET, SO_DOMAIN) => socket.family,
        (SOL_SOCKET, SO_SNDBUF | SO_RCVBUF) => BUFFER_BYTES,
        (SOL_SOCKET, SO_ACCEPTCONN) => {
            matches!(socket.link, Link::Listener(_) | Link::UnixListener(_)).into()
        }
        (SOL_SOCKET, SO_ERROR) => match &socket.link {
            Link::Stream(stream) => stream.take_error().map_or(0, |error| errno_of(error) as c_int),
            _ => 0,
        },
        (IPPROTO_TCP, TCP_MAXSEG) => SEGMENT_BYTES,
        _ => 0,
    };
    number.to_le_bytes().to_vec()
}

impl Supervisor {
    pub(super) fn get_option(
        &mut self,
        fd: c_int,
        option: (c_int, c_int),
        address: u64,
        length_address: u64,
    ) -> Outcome {
        let process = self.process_id();
        let mut value = self.with_socket(fd, |_, socket| {
            Ok(socket
                .options
                .get(&option)
                .cloned()
                .unwrap_or_else(|| default_of(socket, option, process)))
        })?;

        value.truncate(usize::try_from(self.load_int(length_address)?).map_err(|_| Errno::EINVAL)?);
        self.store_sized(address, length_address, &value)
    }

    pub(super) fn set_option(
        &mut self,
        fd: c_int,
        option: (c_int, c_int),
        address: u64,
        length: u32,
    ) -> Outcome {
        match option {
            (IPPROTO_IP, IP_ADD_MEMBERSHIP) | (IPPROTO_IPV6, IPV6_ADD_MEMBERSHIP) => {
                return self.refuse("multicast", Errno::ENODEV);
            }
            (IPPROTO_TCP, TCP_ULP) | (SOL_SOCKET, SO_ZEROCOPY) | (IPPROTO_UDP, _) => {
                return Err(Errno::ENOPROTOOPT);
            }
            (IPPROTO_TCP, TCP_USER_TIMEOUT | TCP_KEEPIDLE) => {
                self.report("sets timeouts of TCP, which keep the simulation's values")
            }
            _ => {}
        }

        let value = self.load_bytes(address, length.min(MAX_OPTION_BYTES) as usize)?;
        self.with_socket(fd, |_, socket| {
            if socket.options.len() >= MAX_OPTIONS {
                return Err(Errno::ENOPROTOOPT);
            }
            socket.options.insert(option, value);
            OK
        })
    }
}
