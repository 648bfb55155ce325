//! UDP sockets with tokio's names.

use std::{
    fmt,
    future::poll_fn,
    io::{self, ErrorKind},
    net::SocketAddr,
    task::Poll,
};

use sim_engine::platform::{
    limits::{MAX_EFFECTS, too_many_effects},
    tcp::{
        datagrams::UdpPort,
        packet::{Bytes, Udp},
        sockets::Sockets,
    },
    topology::NodeId,
};

use super::address::{ToSocketAddrs, address_of, address_to_bind, node_at, resolve_first};
use crate::node::service::{
    executor::abort,
    stream::{add_waker, poll_cooperatively},
};

/// The largest payload of a datagram over IPv4.
const MAX_PAYLOAD_BYTES: usize = 65_507;

/// The counterpart of `tokio::net::UdpSocket`. The network may lose, duplicate, delay or reorder its datagrams. It holds 256 that
/// have not been read, and gets no error for one that finds no socket.
pub struct UdpSocket {
    sockets: Sockets,
    address: SocketAddr,
}

#[allow(clippy::unused_async, reason = "tokio's functions are async")]
impl UdpSocket {
    /// Binds an address of this node. Port 0 chooses a free one. Only the node itself reaches a loopback address.
    ///
    /// # Errors
    ///
    /// Fails with `AddrInUse` or `AddrNotAvailable`, and outside a simulated node.
    pub async fn bind<A: ToSocketAddrs>(address: A) -> io::Result<Self> {
        let address = resolve_first(&address)?;
        let sockets = Sockets::current()?;

        let mut table = sockets.lock();
        let address = address_to_bind(address, &mut table, |table, port| {
            !table.udp.ports.contains_key(&port)
        })?;
        table.udp.ports.insert(
            address.port(),
            UdpPort { is_local: address.ip().is_loopback(), ..UdpPort::default() },
        );
        drop(table);
        Ok(Self { sockets, address })
    }

    /// Returns the address that it is bound to.
    ///
    /// # Errors
    ///
    /// It never fails.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }

    /// Sets the address for [`send`](Self::send), and drops the datagrams from any other.
    ///
    /// # Errors
    ///
    /// Fails if no node has the address.
    pub async fn connect<A: ToSocketAddrs>(&self, address: A) -> io::Result<()> {
        let address = resolve_first(&address)?;
        let mut table = self.sockets.lock();
        let peer = node_at(address.ip(), &table)?;
        table.udp.ports.entry(self.address.port()).or_default().peer = Some((peer, address.port()));
        Ok(())
    }

    /// Returns the address that it is connected to.
    ///
    /// # Errors
    ///
    /// Fails with `NotConnected` if there is none.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        let (peer, port) = self.peer()?;
        Ok(address_of(peer, port, self.sockets.lock().node))
    }

    fn peer(&self) -> io::Result<(NodeId, u16)> {
        let peer =
            self.sockets.lock().udp.ports.get(&self.address.port()).and_then(|port| port.peer);
        peer.ok_or_else(|| io::Error::new(ErrorKind::NotConnected, "the socket is not connected"))
    }

    /// Sends a datagram, and returns its length.
    ///
    /// # Errors
    ///
    /// Fails if no node has the address, or if the datagram has more than 65,507 bytes.
    pub async fn send_to<A: ToSocketAddrs>(&self, bytes: &[u8], address: A) -> io::Result<usize> {
        let address = resolve_first(&address)?;
        let peer = node_at(address.ip(), &self.sockets.lock())?;
        self.transmit(bytes, peer, address.port()).await
    }

    /// Sends a datagram to the address that it is connected to.
    ///
    /// # Errors
    ///
    /// Fails if it is not connected, or if the datagram has more than 65,507 bytes.
    pub async fn send(&self, bytes: &[u8]) -> io::Result<usize> {
        let (peer, port) = self.peer()?;
        self.transmit(bytes, peer, port).await
    }

    async fn transmit(&self, bytes: &[u8], peer: NodeId, to_port: u16) -> io::Result<usize> {
        if bytes.len() > MAX_PAYLOAD_BYTES {
            let message = format!(
                "a datagram has at most {MAX_PAYLOAD_BYTES} bytes, and this has {}",
                bytes.len()
            );
            return Err(io::Error::new(ErrorKind::InvalidInput, message));
        }

        let weight = poll_fn(|context| {
            poll_cooperatively(&self.sockets, context, |table, _| {
                table.check_alive()?;
                if table.is_past_crash_point() {
                    return Poll::Pending;
                }
                let datagram = Udp::new(self.address.port(), to_port, bytes.to_vec());
                Poll::Ready(Ok(table.udp.send(peer, datagram)))
            })
        });

        if weight.await? > MAX_EFFECTS {
            let node = self.sockets.lock().node;
            abort(too_many_effects(node, MAX_EFFECTS));
        }
        Ok(bytes.len())
    }

    /// Waits for a datagram, and returns its length and its sender. What does not fit into `buffer` is dropped.
    ///
    /// # Errors
    ///
    /// Fails if this node has crashed.
    pub async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        poll_fn(|context| {
            poll_cooperatively(&self.sockets, context, |table, context| {
                table.check_alive()?;
                let port = table.udp.ports.entry(self.address.port()).or_default();
                let Some((from, Udp { from_port, bytes: Bytes(bytes), .. })) =
                    port.received.pop_front()
                else {
                    add_waker(&mut port.readers, context);
                    return Poll::Pending;
                };

                let length = bytes.len().min(buffer.len());
                buffer[..length].copy_from_slice(&bytes[..length]);
                Poll::Ready(Ok((length, address_of(from, from_port, table.node))))
            })
        })
        .await
    }

    /// Like [`recv_from`](Self::recv_from), without the sender.
    ///
    /// # Errors
    ///
    /// Fails if this node has crashed.
    pub async fn recv(&self, buffer: &mut [u8]) -> io::Result<usize> {
        self.recv_from(buffer).await.map(|(length, _)| length)
    }
}

impl Drop for UdpSocket {
    fn drop(&mut self) {
        // A waker may own another socket, so it is dropped after the lock.
        let port = self.sockets.lock().udp.ports.remove(&self.address.port());
        drop(port);
    }
}

impl fmt::Debug for UdpSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UdpSocket").field("address", &self.address).finish_non_exhaustive()
    }
}
