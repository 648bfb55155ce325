//! Ports for the servers that unit tests start.

use std::net::{TcpListener, TcpStream};

/// Returns a loopback address on which a server can listen, stop and listen again.
///
/// It leaves a closed connection on the port. While that is in TIME_WAIT, the kernel assigns the port to no other socket, but
/// a listener that names it can still bind it.
pub(super) fn reserved_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();

    // The side that closes first enters TIME_WAIT.
    let _client = TcpStream::connect(address).unwrap();
    drop(listener.accept().unwrap());
    address.to_string()
}
