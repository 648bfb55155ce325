//! The main loop of a server process, which runs one membership after another.
//!
//! A *membership* is the time that a process spends under one member id. *Salvaged* records are those that it
//! brings from an earlier one. A new journal is first *staged* with these records, and *committed* once the
//! member's identity is known.
//!
//! The records are written before the request to join, so that a long copy does not get the new
//! member evicted.

mod data_dir;
mod outsider;
mod reload;
mod startup;

use std::{collections::BTreeSet, net::SocketAddr, pin::Pin, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use tokio::time::sleep;
use tracing::{info, warn};

use self::startup::{SalvagedRecords, StartupPlan, plan_startup};
use super::{
    member::{self, MemberExit},
    watchdog,
};
use crate::{
    core::{ring::Placement, types::NodeId},
    server::{
        admin::{health, info, vitals},
        cluster::{
            advertise, bootstrap, capacity, clock_skew, join::Candidate, joiner, migration,
            relocation, transport, zones,
        },
        config::fatal::FatalError,
        config::{
            identity::{Identity, identity},
            options::Options,
            redundancy::{NEEDS_BOTH_REPLICAS, needs_both_replicas},
            settings::{Ended, Settings, Start},
        },
        host::timers::Timers,
        http,
        platform::{TcpListener, blocking, raise_backlog},
        state::{ProcessState, Server, security::Security},
        storage::data_dir::{DataDir, OpenJournal},
    },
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
/// As for [`serve`]. Also fails if [`Options::require_data`] is set and there is no journal, or if an ACL
/// file, a password file or a certificate is invalid. An address beyond loopback needs users and authenticated peers, or
/// [`Options::trusted_network`].
pub async fn serve_with(
    settings: Settings,
    options: Options,
    stop: impl Future<Output = ()>,
    mut ready: impl FnMut(SocketAddr, NodeId),
) -> Result<Ended> {
    let mut stop = std::pin::pin!(stop);

    // Invalid files and flags fail before any port is bound.
    let task_options = options.clone();
    let task_settings = settings.clone();
    let security = blocking(move || Security::load(&task_options, &task_settings)).await?;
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
    let http_listener = http::bind(options.http.as_deref()).await?;
    raise_backlog(&peer_listener)?;
    raise_backlog(&client_listener)?;
    let client_address = client_listener.local_addr()?;
    let peer_address = peer_listener.local_addr()?;

    // The directory is locked after the ports are bound. A second start of a running node thus fails on a port, instead
    // of falling back to another directory.
    let mut settings = settings;
    let task_options = options.clone();
    let (dir, settings) = blocking(move || {
        // This changes `settings.data` if it falls back to another directory.
        let locked = data_dir::lock(&mut settings, &task_options);
        locked.map(|dir| (dir, settings))
    })
    .await?;

    // These tasks outlive each membership. They start first, so that clients get replies during a replay.
    let peer_listener = Arc::new(peer_listener);
    let process = ProcessState::new(settings, &options, security, client_address, peer_address);
    let process = Arc::new(process);
    tokio::spawn(reload::run(process.clone(), options.reload.clone()));
    let listener_task = tokio::spawn(process.clone().listen(client_listener));
    let http_task = tokio::spawn(http::serve(process.clone(), http_listener));
    tokio::spawn(info::sample_ops_per_sec(Arc::downgrade(&process)));
    tokio::spawn(watchdog::run(Arc::downgrade(&process)));

    let run = async {
        let task_process = process.clone();
        let task_dir = dir.clone();
        let plan = blocking(move || {
            plan_startup(&task_process, task_dir.as_ref(), options.require_data, formed)
        })
        .await?;
        run_memberships(&process, dir, plan, peer_listener.clone(), stop, &mut ready).await
    };
    let ended = run.await;

    // All ports must be free on return, even after an error.
    process.close();
    let _ = listener_task.await;
    let _ = http_task.await;
    wait_until_unshared(&peer_listener).await;
    ended
}

/// Waits for about a second at most, until the tasks of the last membership have dropped the listener.
async fn wait_until_unshared(listener: &Arc<TcpListener>) {
    for _ in 0..1_000 {
        if Arc::strong_count(listener) == 1 {
            break;
        }
        sleep(Duration::from_millis(1)).await;
    }
}

/// Checks the files that `options` name, as a start would.
pub(crate) fn check_files(settings: &Settings, options: &Options) -> Result<()> {
    Security::load(options, settings).map(drop)
}

/// Returns this process's identity in the new cluster that the flags describe, or `None` if they make it join one.
///
/// The outer error stops the start. The inner one is deferred until the identity is needed, because a former member
/// normally takes its identity from its journal instead.
async fn first_ring(settings: &Settings, options: &Options) -> Result<Option<Result<Identity>>> {
    let data = settings.data.clone();
    let options = options.clone();
    let was_member = blocking(move || data_dir::has_journal(data.as_deref(), &options)).await?;

    let Start::Form { members, replication, name } = &settings.start else { return Ok(None) };
    let formed = bootstrap::form(settings, members, *replication, name);
    if was_member {
        return Ok(Some(formed));
    }
    bootstrap::check_distinct(members).await?;
    let identity = formed?;
    Ok(Some(Ok(identity)))
}

/// Runs memberships until one ends with an exit of the process.
///
/// Each round becomes a member, serves until that membership ends, and then updates `plan` for the next round.
async fn run_memberships(
    process: &Arc<ProcessState>,
    dir: Option<DataDir>,
    mut plan: StartupPlan,
    peer_listener: Arc<TcpListener>,
    stop: impl Future<Output = ()>,
    ready: &mut impl FnMut(SocketAddr, NodeId),
) -> Result<Ended> {
    let settings = &process.settings;
    let dir = dir.as_ref();
    let mut stop = std::pin::pin!(stop_or_loss(stop, dir));

    // Salvaged records bind the process to their cluster. Without any, it may join any cluster.
    let mut cluster = if plan.salvaged.count() > 0 { plan.salvaged.cluster } else { None };

    // A process with an identity but no journal is about to bootstrap a cluster.
    if let Some(identity) = &plan.next_identity
        && plan.open_journal.is_none()
    {
        let security = &process.security;
        let auth = security.peer_auth();
        let forming = Some(identity.ring.cluster());
        tokio::select! {
            biased;
            checked = bootstrap::check(&auth, identity, &plan.salvaged.records) => checked?,
            never = outsider::answer_peers(security, &peer_listener, forming) => match never {},
            () = &mut stop => return Ok(Ended::Drained),
        }
    }

    let mut placement = Placement::default();
    loop {
        let is_restart = plan.open_journal.is_some();
        let records = std::mem::take(&mut plan.salvaged);

        let (identity, journal) = match plan.next_identity.take() {
            // A restarted member continues its journal.
            Some(identity) if is_restart => (identity, plan.open_journal.take()),
            // A new member that is already in a ring needs only a journal.
            Some(identity) => {
                let journal = create_journal(dir, &identity, records).await?;
                (identity, journal)
            }
            // Any other process has to join first.
            None => {
                let candidate = Candidate::new(process, cluster, &placement);
                let joining = join_as_new_member(
                    process,
                    &candidate,
                    &plan.known_peers,
                    dir,
                    records,
                    &peer_listener,
                    stop.as_mut(),
                );
                let Some(joined) = joining.await? else { return Ok(Ended::Drained) };
                joined
            }
        };

        // If the process has to rejoin, it must be to this cluster.
        cluster = Some(identity.ring.cluster());

        let me = identity.me;
        let process = process.clone();
        let (server, timers, events) = blocking(|| Server::new(process, identity, journal)).await?;

        spawn_tasks(&server, timers, peer_listener.clone());
        let exit = member::run(&server, is_restart, events, stop.as_mut(), ready).await;
        server.end().await;

        // A lost directory is fatal, however the membership ended.
        if let Some(dir) = dir {
            dir.lock.check()?;
        }

        // A rejoin starts from the peers and the placement that this membership last knew.
        plan.known_peers = join_addresses(&server, plan.known_peers);
        placement = server.node.ports().membership().borrow().placement.clone();

        // Without an identity, the next round joins as a new member.
        plan.next_identity = match exit? {
            MemberExit::Ended(ended) => return Ok(ended),
            MemberExit::Refused => {
                // Records that are only in memory are lost in any case.
                let (records_on_disk, _) =
                    if dir.is_some() { server.node.counts() } else { (0, 0) };
                check_may_rejoin(me, records_on_disk)?;
                None
            }
            MemberExit::Rejoin { brings_records } => {
                // Drop the node before the reload, or its records would be in memory twice.
                drop(server);
                if brings_records && let Some(dir) = dir {
                    plan.salvaged = reload_records(dir, settings).await?;
                }
                None
            }
            MemberExit::Joined(identity) => Some(identity),
        };
    }
}

/// Completes when `stop` does, or when the loss of the data directory forces a stop.
async fn stop_or_loss(stop: impl Future<Output = ()>, dir: Option<&DataDir>) {
    let Some(dir) = dir else { return stop.await };
    tokio::select! {
        biased;
        () = stop => {}
        () = dir.lock.lost() => {}
    }
}

/// Creates the journal of a process that is already in a ring, unless it runs in memory.
async fn create_journal(
    dir: Option<&DataDir>,
    identity: &Identity,
    records: SalvagedRecords,
) -> Result<Option<OpenJournal>> {
    let Some(dir) = dir else { return Ok(None) };

    let identity = identity.clone();
    let create = move |dir: &DataDir| {
        let staged = dir.stage(identity.instance, records.for_bootstrap(&identity.ring))?;
        dir.commit(staged, &identity)
    };
    dir.blocking(create).await.map(Some)
}

/// Reads back the records of the membership that has just ended.
async fn reload_records(dir: &DataDir, settings: &Settings) -> Result<SalvagedRecords> {
    let config = settings.node.clone();
    dir.blocking(move |dir| dir.find(&config).map(SalvagedRecords::from_last_member)).await
}

/// Joins a cluster as a new member, with the records of the previous membership. Returns `None` if `stop` completes
/// first.
async fn join_as_new_member(
    process: &Arc<ProcessState>,
    candidate: &Candidate,
    known: &[String],
    dir: Option<&DataDir>,
    salvaged: SalvagedRecords,
    peers: &TcpListener,
    mut stop: Pin<&mut impl Future<Output = ()>>,
) -> Result<Option<(Identity, Option<OpenJournal>)>> {
    // Write the journal before joining: that can take long, and the cluster cancels the join of a silent node.
    let (origin, records) = salvaged.for_join();
    let instance = candidate.join.instance;
    let staged = match dir {
        Some(dir) => Some(dir.blocking(move |dir| dir.stage(instance, records)).await?),
        None => None,
    };

    // The outcome is the new identity, `None` after a stop, or the error of the join.
    let outcome = tokio::select! {
        biased;
        () = &mut stop => Ok(None),
        joined = request_membership(process, candidate, known) => joined.and_then(|identity| {
            origin.check(&identity.ring)?;
            Ok(Some(identity))
        }),
        never = outsider::answer_peers(&process.security, peers, None) => match never {},
    };

    // The staged journal is committed only if the process has become a member.
    let mut journal = None;
    if let Some(dir) = dir
        && let Some(staged) = staged
    {
        if let Ok(Some(identity)) = &outcome {
            let identity = identity.clone();
            journal = Some(dir.blocking(move |dir| dir.commit(staged, &identity)).await?);
        } else {
            dir.blocking(|_| staged.remove()).await;
        }
    }

    let Some(identity) = outcome? else { return Ok(None) };
    Ok(Some((identity, journal)))
}

/// Spawns the background tasks of one membership.
fn spawn_tasks(server: &Arc<Server>, timers: Arc<Timers>, peer_listener: Arc<TcpListener>) {
    if let Err(reason) = server.check_gc_grace() {
        warn!(reason, "conditional writes are unavailable, and DEL is a plain write");
    }
    let levels = [server.settings.default_read, server.settings.default_write];
    if needs_both_replicas(server.node.ring().replication(), levels) {
        warn!("{NEEDS_BOTH_REPLICAS}");
    }

    server.spawn(timers.run(server.node.clone()));
    server.spawn(clock_skew::watch(server.clone()));
    server.spawn(health::monitor(server.clone()));
    server.spawn(capacity::monitor(server.clone()));
    server.spawn(vitals::publish(server.clone()));
    server.spawn(transport::listen(server.clone(), peer_listener));
    server.spawn(transport::manage(server.clone()));
    server.spawn(advertise::announce(server.clone()));
    server.spawn(relocation::run(server.clone()));
    server.spawn(migration::enable_conditional_writes(server.clone()));

    zones::warn_about_ignored_options(server);
    server.spawn(zones::assign_initial(server.clone()));
}

/// Checks that a process whose id was rejected may rejoin as a new member. It may not if its journal has records,
/// because they would be deleted. A process that was rejected, and killed before it rejoined, leaves a journal without
/// records.
fn check_may_rejoin(me: NodeId, records: usize) -> Result<()> {
    ensure!(records == 0, FatalError::IdTaken(me));
    warn!(node = %me, "peers rejected this id; rejoining as a new member");
    Ok(())
}

/// Returns the addresses through which to rejoin: the members of the last ring, all other peers that connected, and the
/// addresses known before. A node that was alone in its first ring knows the cluster only from the peers that rejected
/// it.
fn join_addresses(server: &Server, before: Vec<String>) -> Vec<String> {
    let ring = server.node.ring();
    let peers = server.node.ports().directory().peers();
    // A member may have moved without this ring recording it.
    let members = ring.members().iter().map(|(id, it)| server.links.address_of(*id, &it.address));
    let met = peers.values().map(|peer| peer.address.clone());
    let mut all: Vec<String> = members.chain(met).chain(before).collect();

    // Remove duplicates, and keep the order.
    let mut seen = BTreeSet::new();
    all.retain(|address| seen.insert(address.clone()));
    all
}

/// Joins a cluster as a new member, through any of `members`.
async fn request_membership(
    process: &Arc<ProcessState>,
    candidate: &Candidate,
    members: &[String],
) -> Result<Identity> {
    info!(members = %members.join(","), "requesting to join");
    let ring = joiner::join_any(process, candidate, members).await?;
    identity(ring, candidate.join.instance)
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
    use crate::server::{EmbeddedServer, lifecycle::test_ports::reserved_address};

    /// The test's runtime has one thread, so a reply proves that opening the journal does not occupy it.
    #[tokio::test]
    async fn runtime_answers_clients_while_opening_the_journal_blocks() {
        let client = reserved_address();
        let peer = reserved_address();
        let data = tempfile::tempdir().unwrap();
        let settings = Settings { data: Some(data.path().into()), ..Settings::new(&client, peer) };
        let mut node = EmbeddedServer::start(settings.clone());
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

        let mut node = EmbeddedServer::start(settings);
        node.ready().await.unwrap();
        probe.join().unwrap().expect("a reply while the journal is being opened");
        node.stop().await.unwrap();
    }
}
