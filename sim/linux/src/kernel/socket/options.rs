//! The options that a program sets on a socket.

use libc::{
    IP_ADD_MEMBERSHIP, IP_OPTIONS, IPPROTO_IP, IPPROTO_IPV6, IPPROTO_TCP, IPPROTO_UDP,
    IPV6_ADD_MEMBERSHIP, MCAST_JOIN_GROUP, SO_ACCEPTCONN, SO_DOMAIN, SO_ERROR, SO_LINGER,
    SO_PASSCRED, SO_PEERCRED, SO_PROTOCOL, SO_RCVBUF, SO_RCVBUFFORCE, SO_RCVTIMEO, SO_SNDBUF,
    SO_SNDBUFFORCE, SO_SNDLOWAT, SO_SNDTIMEO, SO_TYPE, SO_ZEROCOPY, SOL_SOCKET, TCP_CONGESTION,
    TCP_ULP, UDP_GRO, UDP_SEGMENT, c_int,
};
use litemap::LiteMap;
use nix::errno::Errno;
use zerocopy::{FromBytes, IntoBytes as _};

use super::option_table::Definition;
use crate::{
    abi::{Linger, Timeval, padded, split_structure},
    kernel::recorder::Recorder,
};

const MAX_OPTIONS: usize = 128;
/// The default size of a buffer, which is also the most that a program can request. Linux doubles a request.
const BUFFER_BYTES: u32 = 208 << 10;
const MIN_SEND_BYTES: u32 = 4_608;
const MIN_RECEIVE_BYTES: u32 = 2_304;
/// The default sizes for TCP. Unlike those of Linux, they do not grow with the traffic.
const TCP_SEND_BYTES: u32 = 32 << 10;
const TCP_RECEIVE_BYTES: u32 = 128 << 10;
const ALGORITHM_NAME_BYTES: usize = 16;

#[derive(Clone, Default)]
pub(crate) struct Options {
    is_tcp: bool,
    /// The values that have been set, by level and name, as they read back.
    values: LiteMap<(c_int, c_int), Vec<u8>>,
}

/// Returns whether an option turns on an offload, which programs try first and can do without.
pub(super) fn is_offload(level: c_int, name: c_int) -> bool {
    matches!(
        (level, name),
        (SOL_SOCKET, SO_ZEROCOPY) | (IPPROTO_TCP, TCP_ULP) | (IPPROTO_UDP, UDP_SEGMENT | UDP_GRO)
    )
}

/// Checks a setting, reports one that will have no effect, and returns it as it reads back.
fn parse(
    level: c_int,
    name: c_int,
    bytes: &[u8],
    recorder: &mut Recorder,
) -> Result<Vec<u8>, Errno> {
    match (level, name) {
        _ if is_offload(level, name) => Err(Errno::ENOPROTOOPT),
        (
            SOL_SOCKET,
            SO_TYPE | SO_DOMAIN | SO_PROTOCOL | SO_ERROR | SO_ACCEPTCONN | SO_PEERCRED
            | SO_SNDLOWAT,
        ) => Err(Errno::ENOPROTOOPT),
        (SOL_SOCKET, SO_SNDBUFFORCE | SO_RCVBUFFORCE) => Err(Errno::EPERM),
        (IPPROTO_IP, IP_ADD_MEMBERSHIP | MCAST_JOIN_GROUP)
        | (IPPROTO_IPV6, IPV6_ADD_MEMBERSHIP | MCAST_JOIN_GROUP) => {
            recorder.refuse("multicast", Errno::ENODEV)
        }

        (SOL_SOCKET, SO_SNDBUF | SO_RCVBUF) => {
            let (request, _) = split_structure::<u32>(bytes)?;
            let least = if name == SO_SNDBUF { MIN_SEND_BYTES } else { MIN_RECEIVE_BYTES };
            Ok((request.min(BUFFER_BYTES) * 2).max(least).as_bytes().to_vec())
        }
        (SOL_SOCKET, SO_RCVTIMEO | SO_SNDTIMEO) => {
            let (timeout, _) = split_structure::<Timeval>(bytes)?;
            if timeout.fraction < 1_000_000 {
                Ok(timeout.as_bytes().to_vec())
            } else {
                Err(Errno::EDOM)
            }
        }
        (SOL_SOCKET, SO_LINGER) => {
            let (Linger { is_enabled, seconds }, _) = split_structure(bytes)?;
            if is_enabled != 0 && seconds != 0 {
                recorder.report("sets a time for SO_LINGER, for which close does not wait");
            }
            Ok(Linger { is_enabled: (is_enabled != 0).into(), seconds }.as_bytes().to_vec())
        }

        // The network has no congestion, so only the name matters. Which others exist depends on a kernel's modules.
        (IPPROTO_TCP, TCP_CONGESTION) => {
            let algorithm = bytes.split(|byte| *byte == 0).next().unwrap_or_default();
            if !matches!(algorithm, b"cubic" | b"reno") {
                recorder.report("sets TCP_CONGESTION to an algorithm that a kernel may lack");
            }
            Ok(padded::<ALGORITHM_NAME_BYTES>(algorithm).to_vec())
        }
        _ => parse_number(level, name, bytes, recorder),
    }
}

fn parse_number(
    level: c_int,
    name: c_int,
    bytes: &[u8],
    recorder: &mut Recorder,
) -> Result<Vec<u8>, Errno> {
    let gap = || format!("sets the socket option {name} of level {level}, which has no effect");
    let Some(definition) = Definition::of(level, name) else {
        recorder.report(gap());
        return Ok(bytes.to_vec());
    };

    let number = definition.normalize(match bytes {
        [byte] if level == IPPROTO_IP => (*byte).into(),
        _ => split_structure(bytes)?.0,
    })?;
    if definition.is_reported && number != definition.default {
        recorder.report(gap());
    }
    Ok(number.as_bytes().to_vec())
}

impl Options {
    pub(super) fn new(is_tcp: bool) -> Self {
        Self { is_tcp, values: LiteMap::new() }
    }

    /// Returns the options that a connection inherits from this Unix listener. One of TCP inherits all.
    pub(super) fn of_unix_connection(&self) -> Self {
        let mut inherited = self.clone();
        inherited.values.retain(|option, _| *option == (SOL_SOCKET, SO_PASSCRED));
        inherited
    }

    pub(super) fn set(
        &mut self,
        level: c_int,
        name: c_int,
        bytes: &[u8],
        recorder: &mut Recorder,
    ) -> Result<(), Errno> {
        let value = parse(level, name, bytes, recorder)?;
        if self.values.len() >= MAX_OPTIONS && !self.values.contains_key(&(level, name)) {
            return Err(Errno::ENOPROTOOPT);
        }

        self.values.insert((level, name), value);
        Ok(())
    }

    /// Returns the value of an option, if it has been set or its default is known.
    pub(super) fn get(&self, level: c_int, name: c_int) -> Option<Vec<u8>> {
        if let Some(value) = self.values.get(&(level, name)) {
            return Some(value.clone());
        }

        Some(match (level, name) {
            (SOL_SOCKET, SO_SNDBUF) => self.send_buffer().as_bytes().to_vec(),
            (SOL_SOCKET, SO_RCVBUF) => self.receive_buffer().as_bytes().to_vec(),
            (SOL_SOCKET, SO_LINGER) => vec![0; size_of::<Linger>()],
            (SOL_SOCKET, SO_RCVTIMEO | SO_SNDTIMEO) => vec![0; size_of::<Timeval>()],
            (IPPROTO_IP, IP_OPTIONS) => Vec::new(),
            (IPPROTO_TCP, TCP_CONGESTION) => padded::<ALGORITHM_NAME_BYTES>(b"cubic").to_vec(),
            _ => Definition::of(level, name)?.default.as_bytes().to_vec(),
        })
    }

    /// Returns an option that has been set.
    pub(super) fn typed<T: FromBytes>(&self, level: c_int, name: c_int) -> Option<T> {
        T::read_from_bytes(self.values.get(&(level, name))?).ok()
    }

    pub(super) fn number(&self, level: c_int, name: c_int) -> c_int {
        self.typed(level, name)
            .unwrap_or_else(|| Definition::of(level, name).map_or(0, |it| it.default))
    }

    pub(super) fn is_on(&self, level: c_int, name: c_int) -> bool {
        self.number(level, name) != 0
    }

    pub(super) fn send_buffer(&self) -> u32 {
        let default = if self.is_tcp { TCP_SEND_BYTES } else { BUFFER_BYTES };
        self.typed(SOL_SOCKET, SO_SNDBUF).unwrap_or(default)
    }

    pub(super) fn receive_buffer(&self) -> u32 {
        let default = if self.is_tcp { TCP_RECEIVE_BYTES } else { BUFFER_BYTES };
        self.typed(SOL_SOCKET, SO_RCVBUF).unwrap_or(default)
    }
}
