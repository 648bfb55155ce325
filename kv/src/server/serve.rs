//! A process from its start to its end: it lives as often as it takes.

use std::{
    collections::BTreeSet, convert::Infallible, net::SocketAddr, path::Path, pin::Pin, sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::BytesMut;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::{
    clients, clocks, forming,
    frames::{HANDSHAKE, answer, read_frame},
    health,
    home::{Found, Home, Kept, members_in},
    identity::{Identity, identity},
    info, join,
    life::{self, Over},
    machine::{JoinSet, TcpListener, TcpStream, expect_many},
    options::Options,
    pauses, peers,
    settings::{Ended, Settings, Start, USUAL_REPLICATION},
    state::{Door, Server},
    timers::Timers,
};
use crate::{
    core::{
        ring::{ClusterId, Ring},
        types::{Limits, NodeId},
    },
    node::recover::Recovered,
    wire::{self, Join, Refusal, Welcome},
};

/// Runs a server until `stop` is done, or until it left. `ready` is called once clients can connect, in
/// each life.
pub async fn serve(
    settings: Settings,
    stop: impl Future<Output = ()>,
    ready: impl FnMut(SocketAddr, NodeId),
) -> Result<Ended> {
    serve_with(settings, Options::default(), stop, ready).await
}

/// Like [`serve`], with further options.
pub async fn serve_with(
    settings: Settings,
    options: Options,
    stop: impl Future<Output = ()>,
    mut ready: impl FnMut(SocketAddr, NodeId),
) -> Result<Ended> {
    let formed = match &settings.start {
        Start::Form { members, replication, name } => {
            let formed = forming::form(&settings, members, *replication, name).await;
            // A member of before goes by its journal, whatever it is told now.
            match settings.data.as_deref().is_some_and(was_member) {
                true => Some(formed),
                false => Some(Ok(formed?)),
            }
        }
        Start::Join { .. } => None,
    };
    let peer_listener = TcpListener::bind(&settings.peer)
        .await
        .with_context(|| format!("cannot listen for peers at {} (see --peer)", settings.peer))?;
    let client_listener = TcpListener::bind(&settings.client).await.with_context(|| {
        format!("cannot listen for clients at {} (see --client)", settings.client)
    })?;
    expect_many(&client_listener)?;
    let client_address = client_listener.local_addr()?;
    let peer_listener = Arc::new(peer_listener);
    let door = Arc::new(Door::new(settings.clone(), &options, client_address));
    let doorkeeper = tokio::spawn(door.clone().listen(client_listener));
    tokio::spawn(info::watch_rate(Arc::downgrade(&door)));
    tokio::spawn(pauses::look(Arc::downgrade(&door)));
    let ended = live(&door, settings, peer_listener.clone(), formed, stop, &mut ready).await;
    door.close();
    // The tasks of the last life drop the listener a moment after it: when this returns, both ports are free.
    let _ = doorkeeper.await;
    for _ in 0..1_000 {
        if Arc::strong_count(&peer_listener) == 1 {
            break;
        }
        sleep(Duration::from_millis(1)).await;
    }
    ended
}

/// What a process begins with.
struct First {
    /// Members that it may ask.
    known: Vec<String>,
    /// Who it is. None: it has to join.
    next: Option<Identity>,
    kept: Option<Kept>,
    head_start: HeadStart,
}

/// Records of an earlier member that the process was.
#[derive(Default)]
struct HeadStart {
    records: Recovered,
    /// Where they belong, if that is certain: members that are damaged may begin a cluster anew.
    cluster: Option<ClusterId>,
}

impl HeadStart {
    /// What a member that was whole held.
    fn whole(records: Recovered) -> Self {
        Self { cluster: records.ring().map(|ring| ring.cluster()), records }
    }

    /// What a folder has of the member that it was last.
    fn found(found: Found) -> Self {
        match found {
            Found::Member(_, kept) => Self::whole(kept.recovered),
            Found::Damaged(found) => Self::whole(found.recovered),
            Found::Nothing => Self::default(),
        }
    }

    /// What of it the first member of a ring may begin with.
    fn for_ring(self, ring: &Ring) -> Recovered {
        let is_alone = |ring: &Ring| ring.members().len() == 1;
        let was_alone = self.records.ring().is_some_and(|ring| is_alone(ring));
        self.records.without_identity(was_alone && is_alone(ring))
    }

    /// What of it one may begin with that joins others, and where that belongs.
    fn for_others(self) -> (Belongs, Recovered) {
        let belongs = Belongs { cluster: self.cluster, records: self.records.counts().0 };
        (belongs, self.records.without_identity(false))
    }
}

/// So many records belong to a cluster, if that is certain.
struct Belongs {
    cluster: Option<ClusterId>,
    records: usize,
}

impl Belongs {
    /// Whether a member of this ring may begin with them.
    ///
    /// # Errors
    ///
    /// They are of another cluster.
    fn check(&self, ring: &Ring) -> Result<()> {
        let (records, ours) = (self.records, ring.cluster());
        if let Some(theirs) = self.cluster.filter(|theirs| *theirs != ours && records > 0) {
            bail!(
                "the data folder holds {records} records of the cluster {theirs}, and this process was about to join \
                 {ours}: nothing was changed; to join it, give an empty folder (--data)"
            );
        }
        Ok(())
    }
}

/// What a process begins with, by its flags and by what is in its data folder.
fn first(
    settings: &Settings,
    home: Option<&Home>,
    formed: Option<Result<Identity>>,
) -> Result<First> {
    let (Start::Form { members, .. } | Start::Join { members }) = settings.start.clone();
    let head_start = HeadStart::default();
    let mut first = First { known: members, next: None, kept: None, head_start };
    match home.map(|home| home.find(&settings.node)).transpose()? {
        None => {
            warn!("records are in memory only: what this process holds is lost when it ends");
            first.next = formed.transpose()?;
        }
        Some(Found::Nothing) => first.next = formed.transpose()?,
        // What it holds may be nowhere else, if it joined with the records of a damaged journal.
        Some(Found::Member(Identity { ring, me, instance }, kept)) if ring.gave_up(instance) => {
            first.head_start = HeadStart::whole(kept.recovered);
            info!("the members gave up the join of {me}: this process tries anew");
            first.known.extend(ring.members().values().map(|member| member.address.clone()));
        }
        Some(Found::Member(identity, journal)) => {
            check_member(settings, &identity, &journal)?;
            say_what_stays(settings, &identity.ring);
            (first.next, first.kept) = (Some(identity), Some(*journal));
        }
        Some(Found::Damaged(damaged)) => {
            let forms_alone = formed_alone(settings);
            let others = damaged.others(settings.accept_loss, forms_alone)?;
            match damaged.recovered.ring().filter(|_| others.is_empty()) {
                // It goes on alone, with what can be read.
                Some(ring) => first.next = Some(forming::alone(settings, ring)?),
                // Which one it was in cannot be read either. It must not seem to be that one.
                None if others.is_empty() => {
                    let formed = formed.transpose()?;
                    let alone = formed.map(|formed| forming::alone(settings, &formed.ring));
                    first.next = alone.transpose()?;
                }
                None => {
                    if let Start::Join { .. } = settings.start {
                        warn!(
                            "it asks the members of its last ring for a place, not those that --join names; if all of \
                             them were replaced since, start it with an empty folder"
                        );
                    }
                    first.known = others;
                }
            }
            first.head_start = HeadStart { records: damaged.recovered, cluster: None };
        }
    }
    Ok(first)
}

/// Says that a cluster keeps the limits and the replication with which it was formed.
fn say_what_stays(settings: &Settings, ring: &Ring) {
    if let Start::Form { replication, .. } = settings.start
        && replication != ring.replication()
        && replication != USUAL_REPLICATION
    {
        warn!(
            "--replication {replication} is ignored: this cluster was formed with {}, and keeps it",
            ring.replication()
        );
    }
    let (told, agreed) = (settings.node.limits, ring.limits());
    if told != agreed && told != Limits::default() {
        warn!(
            "--max-key {} and --max-value {} are ignored: this cluster was formed with {} and {}, and keeps them",
            told.key, told.value, agreed.key, agreed.value
        );
    }
}

/// Lives as often as it takes.
async fn live(
    door: &Arc<Door>,
    settings: Settings,
    peer_listener: Arc<TcpListener>,
    formed: Option<Result<Identity>>,
    stop: impl Future<Output = ()>,
    ready: &mut impl FnMut(SocketAddr, NodeId),
) -> Result<Ended> {
    let home = settings.data.as_deref().map(Home::take).transpose()?;
    let First { mut known, mut next, mut kept, mut head_start } =
        first(&settings, home.as_ref(), formed)?;
    // Who has nothing of it may join another one.
    let mut cluster = head_start.cluster.filter(|_| head_start.records.counts().0 > 0);
    if let (Some(identity), None) = (&next, &kept) {
        forming::check(identity, &head_start.records).await?;
    }
    let mut stop = std::pin::pin!(stop);
    loop {
        let came_back = kept.is_some();
        let (identity, kept) = match next.take() {
            Some(identity) => {
                let records = std::mem::take(&mut head_start);
                let new_journal = |home: &Home| {
                    let begun = home.begin(identity.instance, records.for_ring(&identity.ring))?;
                    home.finish(begun, &identity)
                };
                let anew = home.as_ref().filter(|_| kept.is_none()).map(new_journal).transpose()?;
                (identity, kept.take().or(anew))
            }
            None => {
                let client = settings.told_to_clients(door.client_address);
                let join = settings.join(client, cluster);
                let (home, records) = (home.as_ref(), std::mem::take(&mut head_start));
                let joined = join_anew(&join, &known, home, records, &peer_listener, stop.as_mut());
                match joined.await? {
                    Some(joined) => joined,
                    None => return Ok(Ended::Drained),
                }
            }
        };
        let me = identity.me;
        cluster = Some(identity.ring.cluster());
        let (server, timers, heard) = Server::new(door.clone(), identity, kept)?;
        spawn_tasks(&server, timers, peer_listener.clone());
        let over = life::attend(&server, came_back, heard, stop.as_mut(), ready).await;
        server.end().await;
        let over = over?;
        known = whom_to_ask(&server, known);
        next = match over {
            Over::Ended(ended) => return Ok(ended),
            Over::Refused => {
                // What is in memory only is lost in any case.
                check_may_join_anew(me, home.as_ref().map_or(0, |_| server.node.counts().0))?;
                None
            }
            Over::JoinsAnew { brings_records } => {
                // Else its records would be in memory twice.
                drop(server);
                let home = home.as_ref().filter(|_| brings_records);
                let found = home.map(|home| home.find(&settings.node)).transpose()?;
                head_start = found.map(HeadStart::found).unwrap_or_default();
                None
            }
            Over::Joined(identity) => Some(identity),
        };
    }
}

/// Joins the cluster of these members as a new one, with the records of the member that this process was. None: the
/// process is to end.
async fn join_anew(
    join: &Join,
    known: &[String],
    home: Option<&Home>,
    head_start: HeadStart,
    peers: &TcpListener,
    mut stop: Pin<&mut impl Future<Output = ()>>,
) -> Result<Option<(Identity, Option<Kept>)>> {
    // The journal is written before the process has a place: it may take long, and a new member that is silent loses
    // its place.
    let (before, records) = head_start.for_others();
    let begun = home.map(|home| home.begin(join.instance, records)).transpose()?;
    let joined = tokio::select! {
        biased;
        () = &mut stop => None,
        joined = ask_for_a_place(join, known) => Some(joined),
        never = turn_away(peers) => match never {},
    };
    let is_ours = |identity: Identity| before.check(&identity.ring).map(|()| identity);
    match (joined.map(|joined| joined.and_then(is_ours)).transpose(), home.zip(begun)) {
        (Ok(Some(identity)), Some((home, begun))) => {
            let kept = home.finish(begun, &identity)?;
            Ok(Some((identity, Some(kept))))
        }
        (Ok(Some(identity)), None) => Ok(Some((identity, None))),
        (ended, begun) => {
            begun.into_iter().for_each(|(_, begun)| begun.remove());
            ended.map(|_| None)
        }
    }
}

/// Answers whoever greets that this process has no place in a ring. Members check whether they can reach it, and other new
/// processes may ask it for a place.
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

/// Of those that greet a process without a place, so many are answered at a time.
const MOST_GREETED: usize = 16;

async fn say_no(mut peer: TcpStream) {
    let greeting = read_frame(&mut peer, &mut BytesMut::new(), wire::MAX_GREETING).await;
    if let Ok(Some(_)) = greeting {
        let _ = answer(&mut peer, &Welcome::Refused(Refusal::NotAMember)).await;
    }
}

/// Whether a data folder has the journal of a member.
fn was_member(data: &Path) -> bool {
    members_in(data).is_ok_and(|members| !members.is_empty())
}

/// Whether the process is told to form a cluster of which it is the only member.
fn formed_alone(Settings { start, advertise_peer, .. }: &Settings) -> bool {
    matches!(start, Start::Form { members, .. } if members == std::slice::from_ref(advertise_peer))
}

/// Starts the tasks that run beside a life, and end with it.
fn spawn_tasks(server: &Arc<Server>, timers: Arc<Timers>, peer_listener: Arc<TcpListener>) {
    server.spawn(timers.run(server.node.clone()));
    server.spawn(clocks::watch(server.clone()));
    server.spawn(health::monitor(server.clone()));
    server.spawn(peers::listen(server.clone(), peer_listener));
    server.spawn(peers::manage(server.clone()));
    server.spawn(clients::announce(server.clone()));
}

/// Whether a process may go on as the one that its journal is of.
fn check_member(
    settings: &Settings,
    Identity { ring, me, .. }: &Identity,
    kept: &Kept,
) -> Result<()> {
    let Some(member) = ring.members().get(me) else {
        let (records, was_evicted) = (kept.recovered.counts().0, kept.was_evicted);
        ensure!(
            records > 0 || was_evicted,
            "the journal is of {me}, which has left its cluster; the other members have what it held. To join as a new member, \
             give an empty folder (--data), and --join"
        );
        let then = if was_evicted { "joins anew" } else { "ends" };
        info!(
            "{me} is no member any more: it hands over what others lack of its {records} records, and {then}"
        );
        return Ok(());
    };
    ensure!(
        member.address == settings.advertise_peer,
        "the journal is of {me}, whose address for peers is {}, and this process has {}: start it with --peer {0}, or \
         give the right folder (--data). If this machine has another address for good: `orrery evict {me}` at another \
         member, unless {me} is out already, and then start this process with an empty folder and --join. If all members \
         have moved, empty no folder: make the old addresses lead to the new machines",
        member.address,
        settings.advertise_peer,
    );
    info!("{me} restarts as the same member");
    let (Start::Form { members, .. } | Start::Join { members }) = &settings.start;
    if ring.members().len() == 1 && members.iter().any(|at| *at != settings.advertise_peer) {
        warn!(
            "{me} is the only member of its cluster, and stays alone: --initial-cluster and --join apply only if there \
             is no data yet. To move it into another cluster with `orrery join ADDRESS`, it has to be empty"
        );
    }
    Ok(())
}

/// Whether a process that the others refuse as this member may come back as another one: not if its journal had records
/// of that member, which would go. A process that was refused, and killed before it had another place, leaves a journal
/// without any.
fn check_may_join_anew(me: NodeId, records: usize) -> Result<()> {
    ensure!(
        records == 0,
        "the others know another process as {me}: this data folder is of an earlier cluster at the same addresses, or \
         {me} came back without it since; what is in it stays there: give the right one (--data), or an empty one to \
         join as a new member"
    );
    warn!("this process joins again, as a new member");
    Ok(())
}

/// Whom a process asks for a place after this life: the members that it knew last, all others that spoke to it
/// (one whose first ring had nobody else knows the cluster by those who refused it), and those of before.
fn whom_to_ask(server: &Server, before: Vec<String>) -> Vec<String> {
    let (ring, peers) = (server.node.ring(), server.node.ports().directory().peers());
    let members = ring.members().values().map(|member| member.address.clone());
    let met = peers.values().map(|peer| peer.address.clone());
    let mut all: Vec<String> = members.chain(met).chain(before).collect();
    let mut seen = BTreeSet::new();
    all.retain(|address| seen.insert(address.clone()));
    all
}

/// Joins the cluster of these members as a new one.
async fn ask_for_a_place(join: &Join, members: &[String]) -> Result<Identity> {
    info!("asking {} for a place in their ring", members.join(", "));
    let ring = join::ask_until_told(join, members).await?;
    identity(ring, join.instance)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{
        env::Entry,
        record::{Record, Version},
        ring::RING_SIZE,
        time::Timestamp,
        types::Key,
    };

    /// Found in review: the folder was removed, and nothing else had them.
    #[test]
    fn records_of_another_cluster_stay_where_they_are() {
        let ring = |name| Ring::form(&["h1:1".into()], 1, RING_SIZE).unwrap().named(name).unwrap();
        let begins_in = |name| {
            let mut held = Recovered::default();
            held.take(Entry::Ring(Arc::new(ring("one"))));
            let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
            held.take(Entry::Record(Key::trusted("k"), Record { version, value: None }));
            let (belongs, records) = HeadStart::whole(held).for_others();
            belongs.check(&ring(name)).map(|()| records.counts().0)
        };
        assert_eq!(begins_in("one").unwrap(), 1);
        assert!(begins_in("another").unwrap_err().to_string().contains("nothing was changed"));
    }
}
