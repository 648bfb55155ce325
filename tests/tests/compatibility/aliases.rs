//! The paths of commit 0cbb3f8 name the same items as the current paths.

use std::any::TypeId;

use kv::{core, node};

/// Asserts that `kv::OLD::NAME` and `NEW::NAME` are one type.
macro_rules! same_types {
    ($($old:ident => $new:path: [$($name:ident),+];)+) => {$({
        use $new as new;
        $(assert_eq!(TypeId::of::<kv::$old::$name>(), TypeId::of::<new::$name>());)+
    })+};
}

#[test]
fn old_paths_name_the_same_types() {
    same_types! {
        clock => core::clock: [HybridClock, ClockGuard];
        clock => core::time: [Timestamp];
        config => node::config: [NodeConfig];
        delivery => node::io::delivery: [Peer, Peers, Answers, SessionRequest, Directory, Delivery, Sessions];
        detector => core::detector: [DetectorConfig, DetectorInput, Health, Detector];
        env => core::env: [Entry, Request, Reply, Failure, Counter];
        message => core::message: [Message, Body, Offer, Want, PulledPage];
        quorum => core::quorum: [Level, UnknownLevel, Tally];
        quorum => core::ring: [NodeSet];
        record => core::record: [Version, Record];
        recover => node::durability::recovery: [Recovered];
        ring => core::ring: [Acceptor, Change, ChangeError, MemberState, Member, ClusterId, RingError, Owners, Ring];
        seen => core::session: [SeenVersions];
        shard => core::shard: [ShardConfig, Input, Shard];
        store => core::store: [Store];
        topology => core::topology: [TopologyConfig, TopologyInput, Topology];
        types => core::time: [Micros];
        types => core::types: [NodeId, NotANode, Epoch, Ballot, Slot, RequestId, OpId, Incarnation, Limits, LimitError, Key, Value];
    }
    assert_eq!(TypeId::of::<kv::locks::Mutex<u8>>(), TypeId::of::<node::sync::locks::Mutex<u8>>());
    assert_eq!(TypeId::of::<kv::queue::Queue<u8>>(), TypeId::of::<node::sync::queue::Queue<u8>>());
}

#[test]
fn old_paths_reach_functions_constants_traits_and_submodules() {
    #[allow(unused_imports, reason = "that the paths resolve is the test")]
    use kv::{
        detector::{Advise, DetectorEnv},
        env::{Clients, Clock, Env, Journal, Network, Progress, Publish, Trace},
        locks::{Arc, MutexGuard, atomic},
        ring::{MAX_MEMBERS, allocate, plan},
        shard::SILENT_ROUNDS,
    };
    assert_eq!(kv::ring::slot_of("foo", kv::ring::RING_SIZE), kv::types::Slot(12_182));
    assert!(kv::types::is_address("localhost:7001"));
}
