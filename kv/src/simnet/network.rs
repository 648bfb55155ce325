//! The machines, and what runs and listens on them.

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
};

/// The machine of whoever runs in no process: clients.
pub const OUTSIDE: Machine = IpAddr::V4(Ipv4Addr::new(10, 255, 0, 1));

/// A machine that hears nothing for so long of what it sent gives the connection up.
const UNCONFIRMED: Duration = Duration::from_secs(5);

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
    /// The processes that run, and where.
    machines: BTreeMap<NodeId, Machine>,
    disks: BTreeMap<Machine, Disk>,
    /// How far ahead of the runtime's its wall clock is, in microseconds.
    clocks: BTreeMap<Machine, i64>,
    listeners: BTreeMap<SocketAddr, Arc<Backlog>>,
    /// Ports whose connections go to another machine.
    redirects: BTreeMap<SocketAddr, Machine>,
    /// Counts what was done to links: who gives up a connection looks whether it was cut all the time.
    changes: u64,
    pipes: Vec<Weak<Pipe>>,
    /// Those who wait for a link to be healed.
    waiting: Vec<Waker>,
}

impl Network {
    /// A network for the run of this thread, in place of the one before.
    pub fn install(usual: Link) -> Arc<Self> {
        let links = Arc::new(Links::new(usual));
        let network = Arc::new(Self { links, ..Self::default() });
        CURRENT.set(Some(network.clone()));
        network
    }

    /// The network of the run.
    pub(crate) fn current() -> Arc<Self> {
        CURRENT.with_borrow(|current| current.clone().expect("a network was installed"))
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("nobody panics while it is held")
    }

    /// Starts a process on a machine: what it spawns there belongs to it, and ends with it.
    pub fn start(&self, machine: Machine) -> NodeHandle {
        let process = Handle::current().create_node().build();
        self.inner().machines.insert(process.id(), machine);
        process
    }

    /// Kills a process. Whoever starts on its machine now finds its ports free, though the runtime drops its tasks a
    /// moment later.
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
        closed.iter().for_each(|backlog| backlog.close());
    }

    /// Whether a process was neither killed nor ended.
    pub fn runs(&self, process: &NodeHandle) -> bool {
        self.inner().machines.contains_key(&process.id())
    }

    /// Changes the disk of a machine.
    pub fn change_disk(&self, machine: Machine, change: impl FnOnce(&mut Disk)) {
        change(self.inner().disks.entry(machine).or_default());
    }

    /// Moves the wall clock of a machine, by microseconds.
    pub fn move_clock(&self, machine: Machine, by_us: i64) {
        *self.inner().clocks.entry(machine).or_default() += by_us;
    }

    /// The machine that the caller runs on.
    fn here(&self) -> Machine {
        self.inner().machines.get(&madsim::plugin::node()).copied().unwrap_or(OUTSIDE)
    }

    /// What a link does in one direction.
    pub fn link(&self, from: Machine, to: Machine) -> Link {
        self.links.of(from, to)
    }

    /// Changes what a link does in one direction.
    pub fn change(&self, from: Machine, to: Machine, change: impl FnOnce(&mut Link)) {
        let link = self.links.change(from, to, change);
        let number = {
            let mut inner = self.inner();
            inner.changes += 1;
            inner.changes
        };
        self.look_again();
        if link.is_cut {
            madsim::task::spawn(Self::current().give_up(from, to, number));
        }
    }

    /// All links are as they usually are, also for the segments in flight.
    pub fn heal(&self) {
        self.links.heal();
        self.pipes().iter().for_each(|pipe| pipe.expedite());
        let mut inner = self.inner();
        inner.clocks.clear();
        inner.changes += 1;
        drop(inner);
        self.look_again();
    }

    /// Breaks the streams over a link that stays cut for too long.
    async fn give_up(self: Arc<Self>, from: Machine, to: Machine, number: u64) {
        sleep(UNCONFIRMED).await;
        if self.inner().changes == number || self.links.of(from, to).is_cut {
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

    fn look_again(&self) {
        let waiting = std::mem::take(&mut self.inner().waiting);
        waiting.into_iter().for_each(Waker::wake);
        self.pipes().iter().for_each(|pipe| pipe.look_again());
    }

    /// A hash of all that was ever written, when, and from where to where: equal runs have equal ones.
    pub fn digest(&self) -> u64 {
        self.links.digest()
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
        // Another process may listen there by now.
        if inner.listeners.get(&address).is_some_and(|listens| Arc::ptr_eq(listens, backlog)) {
            inner.listeners.remove(&address);
        }
    }

    pub(crate) async fn connect(self: Arc<Self>, address: SocketAddr) -> io::Result<TcpStream> {
        let there = self.inner().redirects.get(&address).copied().unwrap_or(address.ip());
        let (here, address) = (self.here(), SocketAddr::new(there, address.port()));
        for (from, to) in [(here, there), (there, here)] {
            sleep(self.links.of(from, to).latency()).await;
            poll_fn(|cx| match self.links.of(from, to).is_cut {
                true => {
                    self.inner().waiting.push(cx.waker().clone());
                    Poll::Pending
                }
                false => Poll::Ready(()),
            })
            .await;
        }
        let backlog = self.inner().listeners.get(&address).cloned();
        let backlog = backlog.ok_or(ErrorKind::ConnectionRefused)?;
        let (there_to_here, here_to_there) = (self.pipe(there, here), self.pipe(here, there));
        let port = 40_000 + thread_rng().gen_range(0..20_000);
        let theirs = TcpStream::new(here_to_there.clone(), there_to_here.clone());
        backlog.push(theirs, SocketAddr::new(here, port));
        Ok(TcpStream::new(there_to_here, here_to_there))
    }
}

/// The machine that the caller runs on.
pub fn machine() -> Machine {
    Network::current().here()
}

/// The disk of the machine that the caller runs on.
pub fn disk() -> Disk {
    let network = Network::current();
    let here = network.here();
    network.inner().disks.get(&here).copied().unwrap_or_default()
}

/// Whether a sync of the disk of the caller's machine fails: one of many does, until as many have as will.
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

/// The wall clock of the machine that the caller runs on.
pub fn wall_clock() -> SystemTime {
    let network = Network::current();
    let here = network.here();
    let ahead_us = network.inner().clocks.get(&here).copied().unwrap_or_default();
    let by = Duration::from_micros(ahead_us.unsigned_abs());
    let now = SystemTime::now();
    if ahead_us < 0 { now - by } else { now + by }
}

/// Ends the caller's process. What called this does nothing more once it waits for something.
pub fn end_process() {
    Network::current().end(madsim::plugin::node());
}

/// What an address stands for: itself.
///
/// # Errors
///
/// It is a name.
pub async fn lookup_host(address: String) -> io::Result<impl Iterator<Item = SocketAddr>> {
    let address: SocketAddr = address.parse().map_err(io::Error::other)?;
    Ok([address].into_iter())
}

impl TcpStream {
    /// Connects to who listens there.
    ///
    /// # Errors
    ///
    /// The address is none, or nobody listens.
    pub async fn connect(address: impl AsRef<str>) -> io::Result<Self> {
        let address: SocketAddr = address.as_ref().parse().map_err(io::Error::other)?;
        Network::current().connect(address).await
    }
}
