//! The state that client connections share.

use std::{
    cell::{Cell, RefCell},
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use kv::{
    core::time::{Micros, Timestamp},
    resp::command::client::Filter,
    server::shared::clients::{
        connections::{Buffers, Connections},
        limit::ConnectionLimit,
        lobby::Lobby,
        memory::{ClientMemory, MemoryShare},
        pause_counter::PauseCounter,
        throttle::Throttle,
    },
};

const PAGE: usize = 4 * 1024;

/// Connections, each of which one thread uses at a time.
struct Budget {
    memory: Arc<ClientMemory>,
    shares: Vec<Cell<Option<MemoryShare>>>,
}

impl Budget {
    fn new(limit: usize, pages: impl IntoIterator<Item = usize>) -> Self {
        let memory = ClientMemory::new(limit * PAGE);
        let open = |(id, pages)| {
            let mut share = memory.open(id);
            share.set_usage(pages * PAGE);
            Cell::new(Some(share))
        };
        Self { shares: (0..).zip(pages).map(open).collect(), memory }
    }

    /// Returns `None` if the connection has closed, or is waiting.
    async fn with<T>(&self, id: u8, run: impl AsyncFnOnce(&mut MemoryShare) -> T) -> Option<T> {
        let mut share = self.shares[usize::from(id)].take()?;
        let result = run(&mut share).await;
        self.shares[usize::from(id)].set(Some(share));
        Some(result)
    }

    async fn set_usage(&self, id: u8, pages: usize) {
        self.with(id, async |share| share.set_usage(pages * PAGE)).await;
    }

    /// Returns which connections are evicted, once the two threads have ended.
    async fn evicted(&self, me: u8) -> Vec<Option<bool>> {
        let mut evicted = Vec::new();
        for id in (0..).take(self.shares.len()).filter(|_| me > 2) {
            evicted.push(self.with(id, async |share| share.must_close()).await);
        }
        evicted
    }
}

#[test]
fn loom_client_requests_in_flight_add_up() {
    linearizable!("requests in flight", Budget::new(160, [0; 4]), |budget, me| [
        budget.with(me, async |share| share.set_in_flight(3 * PAGE)).await,
        budget.with(me, async |share| share.set_in_flight(PAGE)).await,
        budget.with(me, async |share| (me > 2).then(|| share.in_flight_allowance())).await,
    ]);
}

fn check_client_memory<const PAGES: usize>() {
    linearizable!("client memory", Budget::new(10, [0, PAGES, 4, 1]), |budget, me| [
        budget.evicted(me).await,
        budget.memory.held(),
        budget.memory.closed(),
        budget.memory.held_by(1),
        budget.with(me, async |share| share.is_over_limit()).await,
        budget.set_usage(me, 7).await,
        budget.set_usage(me, 1).await,
        budget.with(me, async |share| share.set_sending(true)).await,
        budget.with(me, async |share| share.wait_for_capacity().await).await,
        budget
            .with(me, async |share| {
                share.wait_for_capacity_or_close(false).await;
                share.is_closing()
            })
            .await,
        budget.memory.request_close(1),
        drop(budget.shares[usize::from(me)].take()),
    ]);
}

#[test]
fn loom_client_memory_is_atomic_at_its_limit() {
    check_client_memory::<5>();
}

#[test]
fn loom_client_memory_is_atomic_above_its_limit() {
    check_client_memory::<6>();
}

/// With more than 20 items, the standard sort panics if it notices that their order has changed.
#[test]
fn loom_client_eviction_decides_on_one_snapshot() {
    let pages = || (0..24).map(|id| id * 7 % 24 + 1);
    crate::explore_large("client memory, 24 connections", move || {
        let budget = Budget::new(pages().sum(), pages());
        let mut shares: Vec<_> = budget.shares.iter().filter_map(Cell::take).collect();
        let mut growing = shares.remove(0);
        let others = loom::thread::spawn(move || {
            for share in shares.iter_mut() {
                share.set_usage(0);
            }
            shares
        });
        growing.set_usage(2 * PAGE);
        let _others = others.join().unwrap();
        assert!(
            !growing.must_close(),
            "evicted a connection that was never the largest above the limit"
        );
    });
}

#[test]
fn loom_connection_limit_is_atomic() {
    linearizable!(
        "connection limit",
        {
            let limit = ConnectionLimit::new(3);
            let open = RefCell::new(vec![limit.try_acquire(), limit.try_acquire()]);
            (limit, open, RefCell::new(Vec::new()))
        },
        |(limit, open, admitted), _| [
            limit.open(),
            limit.is_reached(),
            limit.try_acquire().map(|permit| admitted.borrow_mut().push(permit)),
            {
                let permit = open.borrow_mut().pop();
                drop(permit);
            },
        ]
    );
}

#[test]
fn loom_connection_registry_is_atomic() {
    const LOCAL: SocketAddr =
        SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);
    linearizable!(
        "connections",
        {
            let (all, memory) = (Connections::default(), ClientMemory::new(PAGE));
            let shares = [0, 1].map(|id| memory.open(id));
            (all.register(&shares[0], None), all, memory, shares)
        },
        |(first, all, memory, shares), me| [
            all.matching(&Filter::default(), LOCAL).len(),
            shares.each_ref().map(MemoryShare::must_drain),
            // Without the ages.
            first.list_line(LOCAL, 0).split_once("flags").map(|(_, rest)| rest),
            first.address_and_name(),
            first.has_user(b"1"),
            first.with_info(|info| (info.name, info.user) = (me.to_string(), Some(me.to_string()))),
            first.record_command("get"),
            first.set_buffers(Buffers { output: me.into(), ..Buffers::default() }),
            all.register(&shares[1], None).id,
            all.kill(0, memory),
            all.kill(1, memory),
            all.unregister(0),
        ]
    );
}

#[test]
fn loom_lobby_serves_or_returns_each_connection() {
    linearizable!(
        "lobby",
        {
            let lobby = Lobby::default();
            (lobby.enter(), lobby)
        },
        |(ticket, lobby), me| [
            // Only the first thread has the ticket.
            (me != 2).then(|| lobby.leave(ticket.number) || ticket.take_replacement().is_some()),
            if me == 1 {
                ticket.replacement().await.map(|(it, next)| (it, next.number))
            } else {
                None
            },
            lobby.leave(2),
            lobby.replace_oldest(me, Duration::ZERO),
            lobby.enter().number,
        ]
    );
}

#[test]
fn loom_login_throttle_counts_each_failure() {
    linearizable!(
        "throttle",
        {
            let (throttle, now) = (Throttle::default(), Instant::now());
            (0..9).for_each(|_| throttle.fail(None, now));
            (throttle, now)
        },
        |(throttle, now), _| [throttle.delay(None, *now), throttle.fail(None, *now)]
    );
}

#[test]
fn loom_pause_counter_counts_a_pause_once_for_every_thread() {
    const SECOND: u64 = 1_000_000;
    const LATER: Timestamp = Timestamp::from_micros(2 * SECOND);
    linearizable!(
        "a pause",
        PauseCounter::new(Micros(SECOND), (Timestamp(0), Micros(0))),
        |pauses, me| [
            pauses.count(),
            (pauses.paused().await, pauses.count()),
            pauses.poll(|| (LATER, Micros(2 * SECOND)), drop),
        ]
    );
    linearizable!(
        "a suspension",
        PauseCounter::new(Micros(SECOND), (Timestamp(0), Micros(0))),
        |pauses, _| [pauses.poll(|| (LATER, Micros(0)), drop),]
    );
}
