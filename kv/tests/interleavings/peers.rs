//! The state that peer connections share.

use std::{collections::BTreeMap, future::poll_fn, time::Instant};

use loom::sync::Mutex;

use crate::{ME, PEER, explore};
use kv::{
    core::{ring::Ring, types::NodeId},
    node::io::delivery::Directory,
    server::shared::{
        peers::{duplicates::Claims, lineage::Lineage, links::Links, pending_joins::PendingJoins},
        status::{Pressure, Profile, Status},
    },
    wire::Hello,
};

const FULL: Status = Status { memory: Pressure::Full, ..Status::LOADING };
const NEW_MEMBER: NodeId = NodeId(3);

/// Returns a ring of three members, and the next one, which lacks the third.
fn rings() -> (Ring, Ring) {
    let all = Ring::form(&["h1:1", "h2:1", "h3:1"].map(String::from), 1, 4).unwrap();
    let mut members = all.members().clone();
    members.remove(&NEW_MEMBER);
    let fewer = all.next(members).unwrap();
    (all, fewer)
}

fn hello(ring: &Ring, from: NodeId, instance: u8) -> Hello {
    let address = format!("h{}:1", from.0);
    let client = format!("client{instance}:1");
    Hello { cluster: ring.cluster(), from, to: ME, instance: instance.into(), address, client }
}

fn links() -> (Links, Ring) {
    let ring = rings().0;
    (Links::new(hello(&ring, ME, 1), boot(9), BTreeMap::new()), ring)
}

fn boot(id: u8) -> Lineage {
    Lineage::starting_with(id.into())
}

#[test]
fn loom_link_flags_agree_with_the_links() {
    linearizable!(
        "link states",
        {
            let (links, ring) = links();
            links.connected(PEER, 20, Status::default());
            (links, ring)
        },
        |(links, ring), _| [
            links.is_any_full(),
            links.has_other_gc_grace(),
            links.peers_at(Pressure::Full),
            links.connected_peers(),
            links.voter_counts(ring),
            links.is_up(PEER),
            links.status(PEER),
            links.vitals(PEER),
            links.profile(PEER),
            links.set_profile(PEER, Profile::default()),
            links.version(PEER),
            links.is_stopped(NEW_MEMBER),
            links.reported(PEER, FULL, Default::default(), true),
            links.connected(NEW_MEMBER, 19, FULL),
            links.disconnected(PEER),
            links.dial_failed(NEW_MEMBER, true),
            links.forget(NEW_MEMBER, &rings().1),
        ]
    );
}

/// The times come from the real clock, so only their presence is compared.
#[test]
fn loom_link_times_begin_and_end_with_their_links() {
    linearizable!(
        "link times",
        {
            let (links, _) = links();
            links.connected(PEER, 20, Status::default());
            links.set_unresponsive(&[PEER].into());
            links
        },
        |links, _| [
            links.since_first_link().is_some(),
            links.unresponsive_for(PEER).is_some(),
            links.unresponsive_for(NEW_MEMBER).is_some(),
            links.set_unresponsive(&[PEER, NEW_MEMBER].into()),
            links.set_unresponsive(&[NEW_MEMBER].into()),
            links.connected(PEER, 20, Status::default()),
            links.connected(NEW_MEMBER, 20, Status::default()),
            links.disconnected(PEER),
        ]
    );
}

/// Readiness excuses a peer that has been unresponsive for long. The time of an earlier link must not count toward that.
#[test]
fn loom_link_that_comes_up_again_inherits_no_unresponsive_time() {
    explore("link times, a reconnect", || {
        let (links, _) = links();
        assert_eq!(links.since_first_link(), None);
        links.connected(PEER, 20, Status::default());

        let links = std::rc::Rc::new(links);
        let shared = links.clone();
        let health_check = loom::thread::spawn(move || shared.set_unresponsive(&[PEER].into()));
        links.disconnected(PEER);
        assert_eq!(links.unresponsive_for(PEER), None, "the peer has no link");
        let reconnected_at = Instant::now();
        links.connected(PEER, 20, Status::default());
        health_check.join().unwrap();

        let times = [links.since_first_link(), links.unresponsive_for(PEER)];
        let link_age = reconnected_at.elapsed();
        assert!(times[0].is_some());
        assert!(times.iter().flatten().all(|time| *time <= link_age), "{times:?}, {link_age:?}");
    });
}

#[test]
fn loom_links_admit_one_instance_and_save_it_before_use() {
    linearizable!(
        "instances",
        (links(), Directory::new(ME, 1)),
        |((links, ring), directory), me| [
            links.restarted(),
            links.check_hello(ring, directory, &hello(ring, PEER, me)),
            links.admit(ring, PEER, me.into()),
            links.is_move(ring, &Hello { address: "moved:1".into(), ..hello(ring, PEER, 1) }),
        ]
    );
    for other in [PEER, NEW_MEMBER] {
        explore("instances, two links", move || {
            let shared = std::rc::Rc::new((links(), Mutex::new(Vec::new())));
            let threads = [PEER, other].map(|peer| {
                let shared = shared.clone();
                loom::thread::spawn(move || {
                    let ((links, ring), disk) = &*shared;
                    assert!(links.admit(ring, peer, 7));
                    if links.has_unsaved() {
                        links.save_instances(|peer, _| disk.lock().unwrap().push(peer));
                    }
                    let saved = disk.lock().unwrap().iter().filter(|it| **it == peer).count();
                    assert_eq!(saved, 1, "a link is used once its instance is saved");
                })
            });
            for thread in threads {
                thread.join().unwrap();
            }
        });
    }
}

#[test]
fn loom_link_claims_are_atomic_and_wake_the_dialer() {
    linearizable!("claims", links(), |(links, ring), me| [
        links.claims(PEER),
        links.is_current(PEER, &boot(1)),
        links.clients(ring),
        links.address_of(PEER, "old:1"),
        (links.claimed(PEER).await, links.follow_move(PEER, "old:1")),
        links.learn_client(ring, &hello(ring, PEER, 1), &boot(1)),
        links.claim(&hello(ring, PEER, 1), &boot(me)),
        links.claim_move(ring, &hello(ring, PEER, 1), &boot(me)),
        links.answered(PEER, 1, &boot(me), Claims::default()),
        links.drop_move(PEER),
    ]);
}

#[test]
fn loom_outdated_ring_drops_no_address_of_a_new_member() {
    explore("addresses, an outdated ring", || {
        let (links, all) = links();
        let older = Ring::form(&["h1:1", "h2:1"].map(String::from), 1, 4).unwrap();
        for peer in [PEER, NEW_MEMBER] {
            links.answered(peer, 1, &boot(1), Claims::default()).unwrap();
        }
        let links = std::rc::Rc::new(links);
        let newer = crate::next(&all);
        let shared = links.clone();
        let slow = loom::thread::spawn(move || {
            shared.learn_client(&older, &hello(&older, PEER, 1), &boot(1))
        });
        links.learn_client(&newer, &hello(&newer, NEW_MEMBER, 1), &boot(1));
        slow.join().unwrap();
        assert_eq!(links.clients(&newer).len(), 3);
    });
}

#[test]
fn loom_peer_directory_is_atomic() {
    linearizable!(
        "directory",
        {
            let directory = Directory::new(ME, 1);
            directory.add_contact(NEW_MEMBER, "h3:1");
            let _ =
                directory.poll_new(&mut std::task::Context::from_waker(std::task::Waker::noop()));
            (directory.peers()[&NEW_MEMBER].clone(), directory, rings())
        },
        |(contact, directory, (all, fewer)), me| [
            directory.peers().values().map(|peer| &peer.address).collect::<Vec<_>>(),
            poll_fn(|cx| directory.poll_new(cx)).await.iter().map(|it| it.0).collect::<Vec<_>>(),
            directory.forget(NEW_MEMBER, contact),
            directory.add_contact(PEER, &format!("h{me}:1")),
            directory.adopt(all),
            directory.adopt(fewer),
        ]
    );
}

#[test]
fn loom_pending_join_keeps_its_proposal() {
    linearizable!(
        "joins",
        {
            let joins = PendingJoins::default();
            joins.begin(7, "h7:1");
            (joins, Mutex::new(true), Instant::now())
        },
        |(joins, is_proposed, now), _| [
            *is_proposed.lock().unwrap(),
            joins.count(),
            joins.is_cancelled(7, *now),
            joins.cancel_all(|_| false, *now),
            joins.end(7, || *is_proposed.lock().unwrap() = false),
            (joins.begin(7, "h7:1"), *is_proposed.lock().unwrap() = true),
            joins.end(7, || ()),
        ]
    );
}
