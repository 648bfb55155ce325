//! The main loop of a server process, which runs one membership after another.

mod data_dir;
mod startup;

use std::{
    collections::BTreeSet, convert::Infallible, net::SocketAddr, pin::Pin, sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use bytes::BytesMut;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use self::startup::{First, HeadStart, first};
use super::{
    member::{self, Over},
    watchdog,
};
use crate::{
    core::types::NodeId,
    server::{
        admin::{health, info},
        cluster::{advertise, bootstrap, clock_skew, join, transport},
        config::fatal::FatalError,
        config::{
            identity::{Identity, identity},
            options::Options,
            settings::{Ended, Settings, Start},
        },
        host::timers::Timers,
        net::framing::{HANDSHAKE, answer, read_frame},
        platform::{JoinSet, TcpListener, TcpStream, blocking, expect_many},
        state::{Door, Server},
        storage::data_dir::{Home, Kept},
    },
    wire::{self, Join, Refusal, Welcome},
};

/// Runs a server until `stop` completes, the node leaves its cluster, or its join is cancelled.
///
/// Calls `ready` with the client address and the member id when the node starts serving, and again each time that it
/// rejoins as a new member. Uses [`Settings::places`] as given, whatever the open-file limit. With [`Settings::data`],
/// the entire process exits if the disk fills up or fails.
///
/// # Errors
///
/// The settings are invalid, a port or the data directory is unusable, the cluster rejects the node, or the data
/// directory is lost. A node fenced as a duplicate fails with [`DuplicateMember`](crate::server::DuplicateMember).
pub async fn serve(
    settings: Settings,
    stop: impl Future<Output = ()>,
    ready: impl FnMut(SocketAddr, NodeId),
) -> Result<Ended> {
    serve_with(settings, Options::default(), stop, ready).await
}

/// Like [`serve`], with further options.
///
/// # Errors
///
/// As for [`serve`]. Also fails if [`Options::require_data`] is set and there is no journal.
pub async fn serve_with(
    settings: Settings,
    options: Options,
    stop: impl Future<Output = ()>,
    mut ready: impl FnMut(SocketAddr, NodeId),
) -> Result<Ended> {
    let mut stop = std::pin::pin!(stop);
    let formed = tokio::select! {
        biased;
        formed = first_ring(&settings, &options) => formed?,
        () = &mut stop => return Ok(Ended::Drained),
    };
    let peer_listener = TcpListener::bind(&settings.peer)
        .await
        .with_context(|| format!("cannot listen for peers at {} (see --peer)", settings.peer))?;
    let client_listener = TcpListener::bind(&settings.client).await.with_context(|| {
        format!("cannot listen for clients at {} (see --client)", settings.client)
    })?;
    expect_many(&peer_listener)?;
    expect_many(&client_listener)?;
    let client_address = client_listener.local_addr()?;
    // After the ports: a second start of a running node fails there, and does not move on to another directory.
    let (mut settings, of_options) = (settings, options.clone());
    let take = move || data_dir::take(&mut settings, &of_options).map(|home| (home, settings));
    let (home, settings) = blocking(take).await?;
    let peer_listener = Arc::new(peer_listener);
    let door = Arc::new(Door::new(settings, &options, client_address));
    let doorkeeper = tokio::spawn(door.clone().listen(client_listener));
    tokio::spawn(info::watch_rate(Arc::downgrade(&door)));
    tokio::spawn(watchdog::look(Arc::downgrade(&door)));
    let ended = async {
        let (settings, of_home) = (door.settings.clone(), home.clone());
        let first = move || first(&settings, of_home.as_ref(), options.require_data, formed);
        let first = blocking(first).await?;
        live(&door, home, first, peer_listener.clone(), stop, &mut ready).await
    };
    let ended = ended.await;
    door.close();
    // The last membership's tasks drop the listener a moment later. Wait, so that both ports are free on return.
    let _ = doorkeeper.await;
    for _ in 0..1_000 {
        if Arc::strong_count(&peer_listener) == 1 {
            break;
        }
        sleep(Duration::from_millis(1)).await;
    }
    ended
}

/// The ring that the flags describe, if they describe one. A former member goes by its journal instead, so for it an error
/// in that ring is kept until the ring is needed.
async fn first_ring(settings: &Settings, options: &Options) -> Result<Option<Result<Identity>>> {
    let (data, options) = (settings.data.clone(), options.clone());
    let was_member = blocking(move || data_dir::has_journal(data.as_deref(), &options)).await?;
    let Start::Form { members, replication, name } = &settings.start else { return Ok(None) };
    let formed = bootstrap::form(settings, members, *replication, name);
    if was_member {
        return Ok(Some(formed));
    }
    bootstrap::check_distinct(members).await?;
    Ok(Some(Ok(formed?)))
}

/// Runs memberships until one ends with an exit of the process.
async fn live(
    door: &Arc<Door>,
    home: Option<Home>,
    First { mut known, mut next, mut kept, mut head_start }: First,
    peer_listener: Arc<TcpListener>,
    stop: impl Future<Output = ()>,
    ready: &mut impl FnMut(SocketAddr, NodeId),
) -> Result<Ended> {
    let (settings, home) = (&door.settings, home.as_ref());
    let mut stop = std::pin::pin!(stop_or_loss(stop, home));
    // A process without records of that cluster may join any other.
    let mut cluster = head_start.cluster.filter(|_| head_start.records.counts().0 > 0);
    if let (Some(identity), None) = (&next, &kept) {
        tokio::select! {
            biased;
            checked = bootstrap::check(identity, &head_start.records) => checked?,
            () = &mut stop => return Ok(Ended::Drained),
        }
    }
    loop {
        let (came_back, records) = (kept.is_some(), std::mem::take(&mut head_start));
        let (identity, kept) = match next.take() {
            Some(identity) => {
                if let (Some(home), None) = (home, &kept) {
                    kept = Some(create_journal(home, identity.clone(), records).await?);
                }
                (identity, kept.take())
            }
            None => {
                let join = settings.join(settings.told_to_clients(door.client_address), cluster);
                let joined = join_anew(&join, &known, home, records, &peer_listener, stop.as_mut());
                let Some(joined) = joined.await? else { return Ok(Ended::Drained) };
                joined
            }
        };
        let (me, door) = (identity.me, door.clone());
        cluster = Some(identity.ring.cluster());
        let (server, timers, heard) = blocking(|| Server::new(door, identity, kept)).await?;
        spawn_tasks(&server, timers, peer_listener.clone());
        let over = member::attend(&server, came_back, heard, stop.as_mut(), ready).await;
        server.end().await;
        home.iter().try_for_each(|home| home.lock.check())?;
        known = whom_to_ask(&server, known);
        next = match over? {
            Over::Ended(ended) => return Ok(ended),
            Over::Refused => {
                // Records that are only in memory are lost in any case.
                check_may_join_anew(me, home.map_or(0, |_| server.node.counts().0))?;
                None
            }
            Over::JoinsAnew { brings_records } => {
                // Otherwise its records would be in memory twice.
                drop(server);
                head_start = read_again(home.filter(|_| brings_records), settings).await?;
                None
            }
            Over::Joined(identity) => Some(identity),
        };
    }
}

/// Completes when `stop` does, or when the loss of the data directory forces a stop.
async fn stop_or_loss(stop: impl Future<Output = ()>, home: Option<&Home>) {
    let Some(home) = home else { return stop.await };
    tokio::select! {
        biased;
        () = stop => {}
        () = home.lock.lost() => {}
    }
}

/// Creates the journal of a process that is already in a ring.
async fn create_journal(home: &Home, identity: Identity, records: HeadStart) -> Result<Kept> {
    let create = move |home: &Home| {
        let begun = home.begin(identity.instance, records.for_ring(&identity.ring))?;
        home.finish(begun, &identity)
    };
    home.blocking(create).await
}

/// Reads back the records of the membership that has just ended.
async fn read_again(home: Option<&Home>, settings: &Settings) -> Result<HeadStart> {
    let Some(home) = home else { return Ok(HeadStart::default()) };
    let config = settings.node.clone();
    home.blocking(move |home| home.find(&config).map(HeadStart::found)).await
}

/// Joins a cluster as a new member, with the records of the previous membership. Returns `None` if `stop` completes
/// first.
async fn join_anew(
    join: &Join,
    known: &[String],
    home: Option<&Home>,
    head_start: HeadStart,
    peers: &TcpListener,
    mut stop: Pin<&mut impl Future<Output = ()>>,
) -> Result<Option<(Identity, Option<Kept>)>> {
    // Write the journal before joining: that can take long, and the cluster cancels the join of a silent node.
    let (before, records) = head_start.for_others();
    let instance = join.instance;
    let begun = match home {
        Some(home) => Some(home.blocking(move |home| home.begin(instance, records)).await?),
        None => None,
    };
    let joined = tokio::select! {
        biased;
        () = &mut stop => None,
        joined = ask_for_a_place(join, known) => Some(joined),
        never = turn_away(peers) => match never {},
    };
    let is_ours = |identity: Identity| before.check(&identity.ring).map(|()| identity);
    match (joined.map(|joined| joined.and_then(is_ours)).transpose(), home.zip(begun)) {
        (Ok(Some(identity)), Some((home, begun))) => {
            let member = identity.clone();
            let kept = home.blocking(move |home| home.finish(begun, &member)).await?;
            Ok(Some((identity, Some(kept))))
        }
        (Ok(Some(identity)), None) => Ok(Some((identity, None))),
        (ended, begun) => {
            if let Some((home, begun)) = begun {
                home.blocking(|_| begun.remove()).await;
            }
            ended.map(|_| None)
        }
    }
}

/// Rejects all handshakes while this process is not in a ring. Members connect to check that it is reachable, and other
/// new processes may try to join through it.
async fn turn_away(peers: &TcpListener) -> Infallible {
    let mut greeted = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            Some(_) = greeted.join_next() => {}
            accepted = peers.accept() => match accepted {
                Ok((stream, _)) if greeted.len() < MOST_GREETED => {
                    greeted.spawn(timeout(HANDSHAKE, say_no(stream)));
                }
                Ok(_) => {}
                Err(_) => sleep(Duration::from_millis(100)).await,
            }
        }
    }
}

/// Maximum number of handshakes being rejected at a time.
const MOST_GREETED: usize = 16;

async fn say_no(mut peer: TcpStream) {
    let greeting = read_frame(&mut peer, &mut BytesMut::new(), wire::MAX_GREETING).await;
    if let Ok(Some(_)) = greeting {
        let _ = answer(&mut peer, &Welcome::Refused(Refusal::NotAMember)).await;
    }
}

/// Spawns the background tasks of one membership.
fn spawn_tasks(server: &Arc<Server>, timers: Arc<Timers>, peer_listener: Arc<TcpListener>) {
    server.spawn(timers.run(server.node.clone()));
    server.spawn(clock_skew::watch(server.clone()));
    server.spawn(health::monitor(server.clone()));
    server.spawn(transport::listen(server.clone(), peer_listener));
    server.spawn(transport::manage(server.clone()));
    server.spawn(advertise::announce(server.clone()));
}

/// Checks that a process whose id was rejected may rejoin as a new member. It may not if its journal has records,
/// because they would be deleted. A process that was rejected, and killed before it rejoined, leaves a journal without
/// records.
fn check_may_join_anew(me: NodeId, records: usize) -> Result<()> {
    ensure!(records == 0, FatalError::IdTaken(me));
    warn!(node = %me, "peers rejected this id; rejoining as a new member");
    Ok(())
}

/// Returns the addresses through which to rejoin: the members of the last ring, all other peers that connected, and the
/// addresses known before. A node that was alone in its first ring knows the cluster only from the peers that rejected
/// it.
fn whom_to_ask(server: &Server, before: Vec<String>) -> Vec<String> {
    let (ring, peers) = (server.node.ring(), server.node.ports().directory().peers());
    let members = ring.members().values().map(|member| member.address.clone());
    let met = peers.values().map(|peer| peer.address.clone());
    let mut all: Vec<String> = members.chain(met).chain(before).collect();
    let mut seen = BTreeSet::new();
    all.retain(|address| seen.insert(address.clone()));
    all
}

/// Joins a cluster as a new member, through any of `members`.
async fn ask_for_a_place(join: &Join, members: &[String]) -> Result<Identity> {
    info!(members = %members.join(","), "requesting to join");
    let ring = join::ask_until_told(join, members).await?;
    identity(ring, join.instance)
}

#[cfg(test)]
mod tests {
    use std::{
        fs::{self, File},
        io::{Read as _, Write as _},
        net,
    };

    use rustix::fs::{CWD, Mode, mkfifoat};

    use super::*;
    use crate::server::Running;

    /// The test's runtime has one thread, so a reply proves that opening the journal does not occupy it.
    #[tokio::test]
    async fn runtime_answers_clients_while_opening_the_journal_blocks() {
        let free = [(); 2].map(|()| net::TcpListener::bind("127.0.0.1:0").unwrap());
        let [client, peer] = free.map(|listener| listener.local_addr().unwrap().to_string());
        let data = tempfile::tempdir().unwrap();
        let settings = Settings { data: Some(data.path().into()), ..Settings::new(&client, peer) };
        let mut node = Running::start(settings.clone());
        node.ready().await.unwrap();
        node.stop().await.unwrap();

        // Reading a named pipe blocks until its writer closes it.
        let pipe = data.path().join("member-0001/address");
        let address = fs::read(&pipe).unwrap();
        fs::remove_file(&pipe).unwrap();
        mkfifoat(CWD, &pipe, Mode::RUSR | Mode::WUSR).unwrap();
        let probe = std::thread::spawn(move || {
            let mut writer = File::options().write(true).open(pipe).unwrap();
            writer.write_all(&address).unwrap();
            let mut stream = net::TcpStream::connect(client).unwrap();
            stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
            stream.write_all(b"INFO\r\n").unwrap();
            stream.read_exact(&mut [0])
        });
        let mut node = Running::start(settings);
        node.ready().await.unwrap();
        probe.join().unwrap().expect("a reply while the journal is being opened");
        node.stop().await.unwrap();
    }
}
