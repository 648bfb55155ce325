//! The addresses of nodes, and the resolution of host names.

use std::{
    io::{self, ErrorKind},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6},
};

use sim_engine::platform::{
    tcp::sockets::{SocketTable, Sockets},
    topology::NodeId,
};

/// The first three bytes of every node's address. The last is its number.
const SUBNET: [u8; 3] = [10, 0, 0];

/// A value that names socket addresses, as for tokio's trait of this name. It is sealed.
pub trait ToSocketAddrs: sealed::Sealed {}

mod sealed {
    use std::{io, net::SocketAddr};

    pub trait Sealed {
        fn resolve(&self) -> io::Result<Vec<SocketAddr>>;
    }
}

use sealed::Sealed;

macro_rules! resolves {
    ($($type:ty),+ => |$value:ident| $addresses:expr) => {$(
        impl ToSocketAddrs for $type {}

        impl Sealed for $type {
            fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
                let $value = self;
                $addresses
            }
        }
    )+};
}

resolves!(SocketAddr => |address| Ok(vec![*address]));
resolves!(SocketAddrV4, SocketAddrV6, (IpAddr, u16), (Ipv4Addr, u16), (Ipv6Addr, u16) => |address| Ok(vec![(*address).into()]));
resolves!([SocketAddr] => |addresses| Ok(addresses.to_vec()));
resolves!((&str, u16) => |pair| resolve_host(pair.0, pair.1));
resolves!((String, u16) => |pair| resolve_host(&pair.0, pair.1));
resolves!(str, String => |text| resolve_text(text));

impl<T: ToSocketAddrs + ?Sized> ToSocketAddrs for &T {}

impl<T: ToSocketAddrs + ?Sized> Sealed for &T {
    fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        T::resolve(self)
    }
}

/// Resolves a host name of the simulated cluster. It takes no time.
///
/// # Errors
///
/// Fails with `NotFound`, and the names of the hosts, if there is no such host.
#[allow(clippy::unused_async, reason = "tokio's function is async")]
pub async fn lookup_host<T: ToSocketAddrs>(
    host: T,
) -> io::Result<impl Iterator<Item = SocketAddr>> {
    Ok(host.resolve()?.into_iter())
}

pub(super) fn resolve(addresses: &impl ToSocketAddrs) -> io::Result<Vec<SocketAddr>> {
    addresses.resolve()
}

pub(super) fn resolve_first(addresses: &impl ToSocketAddrs) -> io::Result<SocketAddr> {
    addresses.resolve()?.first().copied().ok_or_else(no_address)
}

pub(super) fn no_address() -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, "the list of addresses is empty")
}

fn resolve_text(text: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = text.parse() {
        return Ok(vec![address]);
    }

    let parts = text.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let invalid =
        || io::Error::new(ErrorKind::InvalidInput, format!("{text:?} is not a host with a port"));
    let (host, port) = parts.ok_or_else(invalid)?;
    resolve_host(host, port)
}

fn resolve_host(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![(ip, port).into()]);
    }
    if host.eq_ignore_ascii_case("localhost") {
        return Ok(vec![(Ipv4Addr::LOCALHOST, port).into()]);
    }

    let nodes = Sockets::current()?.lock().site.topology.resolve(host);
    let nodes = nodes.map_err(|error| io::Error::new(ErrorKind::NotFound, error))?;
    Ok(nodes.map(|node| (ip_of(node), port).into()).collect())
}

pub(super) fn ip_of(node: NodeId) -> IpAddr {
    let [first, second, third] = SUBNET;
    Ipv4Addr::new(first, second, third, u8::try_from(node).expect("a run has at most 100 hosts"))
        .into()
}

/// Returns the address by which `node` knows `peer`.
pub(super) fn address_of(peer: NodeId, port: u16, node: NodeId) -> SocketAddr {
    (if peer == node { Ipv4Addr::LOCALHOST.into() } else { ip_of(peer) }, port).into()
}

/// Returns the node that has an address, as the owner of `table` sees it.
pub(super) fn node_at(ip: IpAddr, table: &SocketTable) -> io::Result<NodeId> {
    if ip.is_loopback() || ip.is_unspecified() {
        return Ok(table.node);
    }
    let IpAddr::V4(address) = ip else { return Err(unreachable_host(ip)) };
    let [subnet @ .., node] = address.octets();

    let exists = subnet == SUBNET && table.site.topology.role_of(node.into()).is_some();
    if exists { Ok(node.into()) } else { Err(unreachable_host(ip)) }
}

fn unreachable_host(ip: IpAddr) -> io::Error {
    io::Error::new(
        ErrorKind::HostUnreachable,
        format!("no simulated host has the address {ip}; node 1 has 10.0.0.1"),
    )
}

/// Checks that a node can bind an address, and chooses a port that `is_free` if it names none.
pub(super) fn address_to_bind(
    mut address: SocketAddr,
    table: &mut SocketTable,
    is_free: fn(&SocketTable, u16) -> bool,
) -> io::Result<SocketAddr> {
    if node_at(address.ip(), table).ok() != Some(table.node) {
        let message =
            format!("{} is not an address of n{}; bind 0.0.0.0", address.ip(), table.node);
        return Err(io::Error::new(ErrorKind::AddrNotAvailable, message));
    }

    if address.port() == 0 {
        address.set_port(table.choose_port(is_free).unwrap_or_default());
    }
    if address.port() == 0 || !is_free(table, address.port()) {
        return Err(io::Error::new(
            ErrorKind::AddrInUse,
            format!("n{} already uses {address}", table.node),
        ));
    }
    Ok(address)
}
