//! Taps: observers of the bytes that each end of a connection writes.

use std::{cell::RefCell, net::SocketAddr};

/// Receives the bytes of each write to a stream.
pub type Tap = Box<dyn Fn(&[u8]) + Send + Sync>;

type Factory = Box<dyn Fn(SocketAddr) -> Option<(Tap, Tap)>>;

thread_local! {
    static FACTORY: RefCell<Option<Factory>> = const { RefCell::new(None) };
}

/// Has each dialer on this thread call `factory` with the address that it has connected to. It may return a tap for the
/// dialer and one for the acceptor.
pub fn tap_connections(factory: impl Fn(SocketAddr) -> Option<(Tap, Tap)> + 'static) {
    FACTORY.set(Some(Box::new(factory)));
}

pub(super) fn taps_for(address: SocketAddr) -> Option<(Tap, Tap)> {
    FACTORY.with_borrow(|factory| factory.as_ref()?(address))
}
