//! A TCP relay whose connections a test can cut.

use std::{
    io,
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex, Weak},
    thread,
};

/// Forwards the connections to a free loopback port. Dropping it closes the port.
pub(crate) struct Relay {
    address: SocketAddr,
    accepted: Arc<Mutex<Vec<Weak<TcpStream>>>>,
}

impl Relay {
    pub(crate) fn start(target: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("an address");
        let relay = Self { address, accepted: Arc::default() };
        let accepted = Arc::downgrade(&relay.accepted);
        thread::spawn(move || {
            for inbound in listener.incoming() {
                let Some(accepted) = accepted.upgrade() else { return };
                if let (Ok(inbound), Ok(outbound)) = (inbound, TcpStream::connect(target)) {
                    let inbound = Arc::new(inbound);
                    let outbound = Arc::new(outbound);
                    accepted.lock().unwrap().push(Arc::downgrade(&inbound));
                    forward(inbound.clone(), outbound.clone());
                    forward(outbound, inbound);
                }
            }
        });
        relay
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Closes all open connections, and returns their number.
    pub(crate) fn cut(&self) -> usize {
        let accepted = std::mem::take(&mut *self.accepted.lock().unwrap());
        let open = accepted.iter().filter_map(Weak::upgrade);
        open.filter(|stream| stream.shutdown(Shutdown::Both).is_ok()).count()
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        // The listener's thread ends at the first connection after its list is gone.
        self.accepted = Arc::default();
        let _ = TcpStream::connect(self.address);
    }
}

fn forward(from: Arc<TcpStream>, to: Arc<TcpStream>) {
    thread::spawn(move || {
        let _ = to.set_nodelay(true);
        let _ = io::copy(&mut &*from, &mut &*to);
        let _ = to.shutdown(Shutdown::Both);
    });
}
