//! Who listens for connections.

use std::{
    future::poll_fn,
    io,
    net::SocketAddr,
    sync::Arc,
    task::{Context, Poll},
};

use super::{backlog::Backlog, network::Network, stream::TcpStream};

/// Listens for connections, as tokio's of the same name.
#[derive(Debug)]
pub struct TcpListener {
    network: Arc<Network>,
    address: SocketAddr,
    backlog: Arc<Backlog>,
}

impl TcpListener {
    /// Listens at a port of the machine that the caller runs on.
    ///
    /// # Errors
    ///
    /// The address is none, or somebody listens there.
    pub async fn bind(address: impl AsRef<str>) -> io::Result<Self> {
        let address: SocketAddr = address.as_ref().parse().map_err(io::Error::other)?;
        let (network, backlog) = (Network::current(), Arc::default());
        network.listen(address, &backlog)?;
        Ok(Self { network, address, backlog })
    }

    /// Where it listens.
    ///
    /// # Errors
    ///
    /// None.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }

    /// Takes a connection.
    ///
    /// # Errors
    ///
    /// None.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        poll_fn(|cx| self.poll_accept(cx)).await
    }

    /// The same.
    pub fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        self.backlog.poll_take(cx).map(Ok)
    }

    /// Closes all connections that wait to be taken.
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
