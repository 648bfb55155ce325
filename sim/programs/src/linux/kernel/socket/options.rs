//! The options of sockets. Most only tune a real kernel, so they are stored and have no effect.

use libc::{
    IP_OPTIONS, IPPROTO_IP, IPPROTO_TCP, SO_ACCEPTCONN, SO_DOMAIN, SO_ERROR, SO_LINGER,
    SO_PEERCRED, SO_RCVBUF, SO_RCVTIMEO, SO_SNDBUF, SO_SNDTIMEO, SO_TYPE, SOL_SOCKET, TCP_INFO,
    TCP_MAXSEG, c_int,
};
use nix::errno::Errno;
use zerocopy::{FromBytes, FromZeros as _, IntoBytes as _};

use super::state::{Link, Socket};
use crate::linux::abi::{Credentials, Id, Linger, TcpInfo, Timeval, USER_ID, errno_of};

const MAX_OPTIONS: usize = 64;
const BUFFER_BYTES: c_int = 208 << 10;
const SEGMENT_BYTES: c_int = 1_460;
const TCP_ESTABLISHED: u8 = 1;

impl Socket {
    pub(crate) fn set_option(
        &mut self,
        level: c_int,
        name: c_int,
        value: Vec<u8>,
    ) -> Result<(), Errno> {
        if self.options.len() >= MAX_OPTIONS {
            return Err(Errno::ENOPROTOOPT);
        }
        self.options.insert((level, name), value);
        Ok(())
    }

    /// Returns the value of an option, as this process sees it.
    pub(crate) fn option(&self, level: c_int, name: c_int, process: Id) -> Vec<u8> {
        if let Some(value) = self.options.get(&(level, name)) {
            return value.clone();
        }

        match (level, name) {
            (SOL_SOCKET, SO_LINGER) => vec![0; size_of::<Linger>()],
            (SOL_SOCKET, SO_RCVTIMEO | SO_SNDTIMEO) => vec![0; size_of::<Timeval>()],
            (SOL_SOCKET, SO_PEERCRED) => {
                Credentials { process, user: USER_ID, group: USER_ID }.as_bytes().to_vec()
            }
            (IPPROTO_IP, IP_OPTIONS) => Vec::new(),
            (IPPROTO_TCP, TCP_INFO) => {
                TcpInfo { state: TCP_ESTABLISHED, ..TcpInfo::new_zeroed() }.as_bytes().to_vec()
            }
            _ => self.default_number(level, name).as_bytes().to_vec(),
        }
    }

    /// Returns the value of a numeric option that has not been set.
    fn default_number(&self, level: c_int, name: c_int) -> c_int {
        match (level, name) {
            (SOL_SOCKET, SO_TYPE) => self.kind,
            (SOL_SOCKET, SO_DOMAIN) => self.family,
            (SOL_SOCKET, SO_SNDBUF | SO_RCVBUF) => BUFFER_BYTES,
            (SOL_SOCKET, SO_ACCEPTCONN) => self.is_listening().into(),
            (SOL_SOCKET, SO_ERROR) => match &self.link {
                Link::Stream(stream) => {
                    stream.take_error().map_or(0, |error| errno_of(error) as c_int)
                }
                _ => 0,
            },
            (IPPROTO_TCP, TCP_MAXSEG) => SEGMENT_BYTES,
            _ => 0,
        }
    }

    pub(super) fn has_option(&self, level: c_int, name: c_int) -> bool {
        self.options.get(&(level, name)).is_some_and(|value| value.iter().any(|byte| *byte != 0))
    }

    /// Returns an option that has been set to a value of this type's size.
    pub(super) fn typed_option<T: FromBytes>(&self, level: c_int, name: c_int) -> Option<T> {
        T::read_from_bytes(self.options.get(&(level, name))?).ok()
    }
}
