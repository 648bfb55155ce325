//! The simulated TCP listener.

use std::{
    future::poll_fn,
    io,
    net::SocketAddr,
    sync::Arc,
    task::{Context, Poll},
};

use super::{backlog::Backlog, network::Network, stream::TcpStream};

/// A listening socket, like tokio's `TcpListener`.
#[derive(Debug)]
pub struct TcpListener {
    network: Arc<Network>,
    address: SocketAddr,
    backlog: Arc<Backlog>,
}

impl TcpListener {
    /// Listens on `address`, which belongs to the caller's host.
    ///
    /// # Errors
    ///
    /// Fails if the address is invalid or in use.
    pub async fn bind(address: impl AsRef<str>) -> io::Result<Self> {
        let address: SocketAddr = address.as_ref().parse().map_err(io::Error::other)?;
        let network = Network::current();
        let backlog = Arc::default();
        network.listen(address, &backlog)?;
        Ok(Self { network, address, backlog })
    }

    /// Returns the listening address.
    ///
    /// # Errors
    ///
    /// Never fails.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }

    /// Accepts a connection.
    ///
    /// # Errors
    ///
    /// Never fails.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        poll_fn(|cx| self.poll_accept(cx)).await
    }

    /// Polls to accept a connection.
    pub fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        self.backlog.poll_take(cx).map(Ok)
    }

    /// Closes all connections in the accept queue.
    pub fn close_waiting(&self) {
        self.backlog.close();
    }
}

impl Drop for TcpListener {
    fn drop(&mut self) {
        self.network.stop_listening(self.address, &self.backlog);
        self.close_waiting();
    }
}
