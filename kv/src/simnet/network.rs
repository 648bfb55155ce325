//! The simulated hosts, with their processes, listeners, clocks and disks.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    future::poll_fn,
    io::{self, ErrorKind},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, Weak},
    task::{Poll, Waker},
    time::{Duration, SystemTime},
};

use madsim::{
    rand::{Rng as _, thread_rng},
    runtime::{Handle, NodeHandle},
    task::NodeId,
    time::sleep,
};

use super::{
    backlog::Backlog,
    disk::Disk,
    links::{Link, Links, Machine},
    pipe::Pipe,
    stream::TcpStream,
    tap::taps_for,
};

/// The host of tasks that belong to no simulated process, such as clients.
pub const OUTSIDE: Machine = IpAddr::V4(Ipv4Addr::new(10, 255, 0, 1));

/// The time after which connections over a cut link are reset, as with `TCP_USER_TIMEOUT`.
const USER_TIMEOUT: Duration = Duration::from_secs(5);

thread_local! {
    static CURRENT: RefCell<Option<Arc<Network>>> = const { RefCell::new(None) };
}

/// The network of a run.
#[derive(Debug, Default)]
pub struct Network {
    links: Arc<Links>,
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// The host of each running process.
    machines: BTreeMap<NodeId, Machine>,
    disks: BTreeMap<Machine, Disk>,
    /// The offset of each host's wall clock from the runtime's, in microseconds.
    clocks: BTreeMap<Machine, i64>,
    listeners: BTreeMap<SocketAddr, Arc<Backlog>>,
    /// Addresses whose connections are redirected to another host.
    redirects: BTreeMap<SocketAddr, Machine>,
    /// How often each link has been cut, with which a timeout detects that it stayed so throughout.
    cuts: BTreeMap<(Machine, Machine), u64>,
    pipes: Vec<Weak<Pipe>>,
    /// The connection attempts that wait for a link to heal.
    waiting: Vec<Waker>,
}

impl Network {
    /// Creates a network with `usual` as its default link, and makes it this thread's current network.
    pub fn install(usual: Link) -> Arc<Self> {
        let links = Arc::new(Links::new(usual));
        let network = Arc::new(Self { links, ..Self::default() });
        CURRENT.set(Some(network.clone()));
        network
    }

    /// Returns this thread's current network.
    pub(crate) fn current() -> Arc<Self> {
        CURRENT.with_borrow(|current| current.clone().expect("a network was installed"))
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("lock is not poisoned")
    }

    /// Starts a process on a host. Tasks that the process spawns belong to it, and end with it.
    pub fn start(&self, machine: Machine) -> NodeHandle {
        let process = Handle::current().create_node().build();
        self.inner().machines.insert(process.id(), machine);
        process
    }

    /// Kills a process. Its ports are free immediately, although the runtime drops its tasks slightly later.
    pub fn kill(&self, process: &NodeHandle) {
        self.end(process.id());
    }

    fn end(&self, process: NodeId) {
        Handle::current().kill(process);
        let mut inner = self.inner();
        let Some(machine) = inner.machines.remove(&process) else { return };
        let closed = inner.listeners.extract_if(.., |address, _| address.ip() == machine);
        let closed: Vec<Arc<Backlog>> = closed.map(|(_, backlog)| backlog).collect();
        drop(inner);
        for backlog in closed.iter() {
            backlog.close();
        }
    }

    /// Returns whether a process is still running.
    pub fn runs(&self, process: &NodeHandle) -> bool {
        self.inner().machines.contains_key(&process.id())
    }

    /// Changes the disk settings of a host.
    pub fn change_disk(&self, machine: Machine, change: impl FnOnce(&mut Disk)) {
        change(self.inner().disks.entry(machine).or_default());
    }

    /// Steps a host's wall clock by `by_us` microseconds.
    pub fn move_clock(&self, machine: Machine, by_us: i64) {
        *self.inner().clocks.entry(machine).or_default() += by_us;
    }

    /// Returns the caller's host.
    fn here(&self) -> Machine {
        self.inner().machines.get(&madsim::plugin::node()).copied().unwrap_or(OUTSIDE)
    }

    /// Returns the link from `from` to `to`.
    pub fn link(&self, from: Machine, to: Machine) -> Link {
        self.links.of(from, to)
    }

    /// Changes a link in one direction.
    pub fn change(&self, from: Machine, to: Machine, change: impl FnOnce(&mut Link)) {
        let was_cut = self.links.of(from, to).is_cut;
        let link = self.links.change(from, to, change);
        self.wake_all();

        if link.is_cut && !was_cut {
            let number =
                *self.inner().cuts.entry((from, to)).and_modify(|cuts| *cuts += 1).or_insert(1);
            madsim::task::spawn(Self::current().reset_after_timeout(from, to, number));
        }
    }

    /// Resets all links and wall clocks to their defaults. Segments in flight lose their extra delay.
    pub fn heal(&self) {
        self.links.heal();
        for pipe in self.pipes().iter() {
            pipe.expedite();
        }
        self.inner().clocks.clear();
        self.wake_all();
    }

    /// Resets the streams over a link that stays cut for too long.
    async fn reset_after_timeout(self: Arc<Self>, from: Machine, to: Machine, number: u64) {
        sleep(USER_TIMEOUT).await;
        if self.inner().cuts[&(from, to)] == number && self.links.of(from, to).is_cut {
            self.break_streams(from, to);
        }
    }

    /// Sends new connections for an address to the same port of another machine, as a changed DNS name or port mapping
    /// does. Established streams stay.
    pub fn redirect(&self, address: SocketAddr, to: Machine) {
        self.inner().redirects.insert(address, to);
    }

    /// Breaks all streams between two machines.
    pub fn break_streams(&self, one: Machine, other: Machine) {
        for pipe in self.pipes() {
            if [(one, other), (other, one)].contains(&(pipe.from, pipe.to)) {
                pipe.break_down(ErrorKind::ConnectionReset);
            }
        }
    }

    fn pipes(&self) -> Vec<Arc<Pipe>> {
        let mut inner = self.inner();
        inner.pipes.retain(|pipe| pipe.strong_count() > 0);
        inner.pipes.iter().filter_map(Weak::upgrade).collect()
    }

    fn wake_all(&self) {
        let waiting = std::mem::take(&mut self.inner().waiting);
        waiting.into_iter().for_each(Waker::wake);
        for pipe in self.pipes().iter() {
            pipe.wake_reader();
        }
    }

    /// Returns a hash of all writes, with their times and endpoints. Identical runs have equal digests.
    pub fn digest(&self) -> u64 {
        self.links.digest()
    }

    /// Makes the write with this number panic, which ends a run whose processes never stop sending.
    pub fn limit_writes(&self, limit: u64) {
        self.links.limit_writes(limit);
    }

    fn pipe(&self, from: Machine, to: Machine) -> Arc<Pipe> {
        let pipe = Arc::new(Pipe::new(self.links.clone(), from, to));
        self.inner().pipes.push(Arc::downgrade(&pipe));
        pipe
    }

    pub(crate) fn listen(&self, address: SocketAddr, backlog: &Arc<Backlog>) -> io::Result<()> {
        let mut inner = self.inner();
        if inner.listeners.contains_key(&address) {
            return Err(ErrorKind::AddrInUse.into());
        }
        inner.listeners.insert(address, backlog.clone());
        Ok(())
    }

    pub(crate) fn stop_listening(&self, address: SocketAddr, backlog: &Arc<Backlog>) {
        let mut inner = self.inner();
        // Another process may have bound the address by now.
        if inner.listeners.get(&address).is_some_and(|listens| Arc::ptr_eq(listens, backlog)) {
            inner.listeners.remove(&address);
        }
    }

    pub(crate) async fn connect(self: Arc<Self>, address: SocketAddr) -> io::Result<TcpStream> {
        let there = self.inner().redirects.get(&address).copied().unwrap_or(address.ip());
        let here = self.here();
        let address = SocketAddr::new(there, address.port());
        for (from, to) in [(here, there), (there, here)] {
            sleep(self.links.of(from, to).latency()).await;
            poll_fn(|cx| {
                if self.links.of(from, to).is_cut {
                    self.inner().waiting.push(cx.waker().clone());
                    Poll::Pending
                } else {
                    Poll::Ready(())
                }
            })
            .await;
        }
        let backlog = self.inner().listeners.get(&address).cloned();
        let backlog = backlog.ok_or(ErrorKind::ConnectionRefused)?;
        let there_to_here = self.pipe(there, here);
        let here_to_there = self.pipe(here, there);
        let port = 40_000 + thread_rng().gen_range(0..20_000);
        let (our_tap, their_tap) = taps_for(address).unzip();
        let theirs = TcpStream::new(here_to_there.clone(), there_to_here.clone());
        backlog.push(theirs.with_tap(their_tap), SocketAddr::new(here, port));
        Ok(TcpStream::new(there_to_here, here_to_there).with_tap(our_tap))
    }
}

/// Returns the caller's host.
pub fn machine() -> Machine {
    Network::current().here()
}

/// Returns the disk settings of the caller's host.
pub fn disk() -> Disk {
    let network = Network::current();
    let here = network.here();
    network.inner().disks.get(&here).copied().unwrap_or_default()
}

/// Decides whether an fsync on the caller's host fails, according to [`Disk::failures`] and [`Disk::fails_one_in`].
pub fn sync_fails() -> bool {
    let network = Network::current();
    let here = network.here();
    let mut inner = network.inner();
    let disk = inner.disks.entry(here).or_default();
    let fails = disk.failures > 0 && thread_rng().gen_range(0..disk.fails_one_in.max(1)) == 0;
    if fails {
        disk.failures -= 1;
        disk.had_faults = true;
    }
    fails
}

/// Returns the wall clock of the caller's host.
pub fn wall_clock() -> SystemTime {
    let network = Network::current();
    let here = network.here();
    let ahead_us = network.inner().clocks.get(&here).copied().unwrap_or_default();
    let by = Duration::from_micros(ahead_us.unsigned_abs());
    let now = SystemTime::now();
    if ahead_us < 0 { now - by } else { now + by }
}

/// Exits the caller's process. The calling task stops at its next await.
pub fn end_process() {
    Network::current().end(madsim::plugin::node());
}

/// Parses a socket address. The simulation has no DNS.
///
/// # Errors
///
/// Fails if `address` is not a literal IP address and port.
pub async fn lookup_host(address: String) -> io::Result<impl Iterator<Item = SocketAddr>> {
    let address: SocketAddr = address.parse().map_err(io::Error::other)?;
    Ok([address].into_iter())
}

impl TcpStream {
    /// Connects to the listener at `address`.
    ///
    /// # Errors
    ///
    /// Fails if the address is invalid, or if nothing listens there.
    pub async fn connect(address: impl AsRef<str>) -> io::Result<Self> {
        let address: SocketAddr = address.as_ref().parse().map_err(io::Error::other)?;
        Network::current().connect(address).await
    }
}
