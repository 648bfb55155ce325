//! The slot map for Redis Cluster clients: CLUSTER SLOTS, SHARDS and NODES.
//!
//! Any node accepts any key, at the cost of one more hop; the map only lets clients avoid that hop. A slot's master is
//! the first of its replicas that can serve. No Redis replicas are listed, and clients need none. Peers that cannot
//! serve are omitted, because clients fail to connect if a listed node is dead.

use std::{collections::BTreeSet, fmt::Write as _, sync::Arc};

use crate::{
    core::{
        ring::{ClusterId, Owners, Ring},
        types::{Epoch, NodeId, Slot},
    },
    resp::codec::reply::{self, Dialect},
};

/// A node's id and client address.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Endpoint {
    /// 40 hexadecimal digits, from the cluster id and the member id.
    id: String,
    host: String,
    port: u16,
}

/// The master of each slot. Rebuilt for each epoch, and whenever the set of masters changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotMap {
    pub epoch: Epoch,
    size: u16,
    me: NodeId,
    /// The nodes to which clients are sent.
    pub masters: BTreeSet<NodeId>,
    /// The nodes that are listed: the masters and this one.
    listed: BTreeSet<NodeId>,
    nodes: Vec<Endpoint>,
    /// The first slot, the last slot, and the index of their master in `nodes`. The ranges cover all slots.
    ranges: Vec<(u16, u16, usize)>,
}

impl SlotMap {
    /// Builds the map of a ring in which `masters` can serve. `client` is this node's client address.
    pub fn of(ring: &Ring, me: NodeId, client: &str, masters: BTreeSet<NodeId>) -> Self {
        let listed: BTreeSet<NodeId> = masters.iter().copied().chain([me]).collect();
        let address = |node: NodeId| match ring.members().get(&node) {
            Some(member) if node != me => member.client.as_str(),
            _ => client,
        };
        let cluster = ring.cluster();
        let endpoint = |node: &NodeId| {
            let (host, port) = address(*node).rsplit_once(':').unwrap_or_default();
            let host = host.trim_start_matches('[').trim_end_matches(']').to_string();
            Endpoint { id: id_of(cluster, *node), host, port: port.parse().unwrap_or_default() }
        };
        let index_of =
            |node: NodeId| listed.iter().position(|one| *one == node && masters.contains(one));
        // For slots without a serving owner. Any master can coordinate their requests.
        let fallback = index_of(me).or_else(|| index_of(*masters.first()?)).unwrap_or_default();
        let mut ranges: Vec<(u16, u16, usize)> = Vec::new();
        let mut last: Option<(&Arc<Owners>, usize)> = None;
        for slot in 0..ring.size() {
            let owners = ring.owners(Slot(slot));
            let node = match last {
                Some((same, node)) if Arc::ptr_eq(same, owners) => node,
                _ => owners.all().iter().find_map(|owner| index_of(*owner)).unwrap_or(fallback),
            };
            last = Some((owners, node));
            match ranges.last_mut() {
                Some((_, upto, owner)) if *owner == node => *upto = slot,
                _ => ranges.push((slot, slot, node)),
            }
        }
        let nodes = listed.iter().map(endpoint).collect();
        Self { epoch: ring.epoch(), size: ring.size(), me, masters, listed, nodes, ranges }
    }

    /// Returns the slot ranges of the node at this index.
    fn ranges_of(&self, node: usize) -> impl Iterator<Item = (u16, u16)> {
        let owned = self.ranges.iter().filter(move |(_, _, owner)| *owner == node);
        owned.map(|(first, last, _)| (*first, *last))
    }

    /// Returns the slots of which this node is the master.
    pub fn local_slots(&self) -> impl Iterator<Item = Slot> + '_ {
        let ranges = self.my_index().into_iter().flat_map(|me| self.ranges_of(me));
        ranges.flat_map(|(first, last)| first..=last).map(Slot)
    }

    /// Writes the reply to `CLUSTER SLOTS`.
    pub fn slots(&self, out: &mut Vec<u8>, dialect: Dialect) {
        reply::array(out, self.ranges.len());
        for (first, last, node) in &self.ranges {
            let Endpoint { id, host, port } = &self.nodes[*node];
            reply::array(out, 3);
            reply::integer(out, (*first).into());
            reply::integer(out, (*last).into());
            reply::array(out, 4);
            reply::bulk(out, host.as_bytes());
            reply::integer(out, (*port).into());
            reply::bulk(out, id.as_bytes());
            reply::map(out, 0, dialect);
        }
    }

    /// Writes the reply to `CLUSTER SHARDS`.
    pub fn shards(&self, out: &mut Vec<u8>, dialect: Dialect) {
        reply::array(out, self.nodes.len());
        for (at, Endpoint { id, host, port }) in self.nodes.iter().enumerate() {
            reply::map(out, 2, dialect);
            reply::bulk(out, b"slots");
            reply::array(out, 2 * self.ranges_of(at).count());
            let bounds = self.ranges_of(at).flat_map(|(first, last)| [first, last]);
            bounds.for_each(|slot| reply::integer(out, slot.into()));
            reply::bulk(out, b"nodes");
            reply::array(out, 1);
            let text = |out: &mut Vec<u8>, name: &str, value: &str| {
                reply::bulk(out, name.as_bytes());
                reply::bulk(out, value.as_bytes());
            };
            let number = |out: &mut Vec<u8>, name: &str, value: usize| {
                reply::bulk(out, name.as_bytes());
                reply::integer(out, value);
            };
            reply::map(out, 7, dialect);
            text(out, "id", id);
            number(out, "port", (*port).into());
            text(out, "ip", host);
            text(out, "endpoint", host);
            text(out, "role", "master");
            number(out, "replication-offset", 0);
            text(out, "health", "online");
        }
    }

    /// Returns the reply to `CLUSTER NODES`, one line per node. The cluster bus port after `@` is 0: clients never use
    /// it.
    pub fn nodes(&self) -> String {
        let mut text = String::new();
        for ((at, Endpoint { id, host, port }), node) in
            self.nodes.iter().enumerate().zip(&self.listed)
        {
            let flags = if *node == self.me { "myself,master" } else { "master" };
            let epoch = self.epoch.0;
            let _ = write!(text, "{id} {host}:{port}@0 {flags} - 0 0 {epoch} connected");
            for (first, last) in self.ranges_of(at) {
                let _ = match first == last {
                    true => write!(text, " {first}"),
                    false => write!(text, " {first}-{last}"),
                };
            }
            text.push('\n');
        }
        text
    }

    /// Returns the reply to `CLUSTER INFO`.
    ///
    /// As in Redis with `cluster-require-full-coverage no`, the state is `ok` as long as this node serves some slots.
    pub fn info(&self, members: usize, is_serving: bool, failed_slots: usize) -> String {
        let masters = (0..self.nodes.len()).filter(|at| self.ranges_of(*at).next().is_some());
        let (size, masters, epoch) = (self.size, masters.count(), self.epoch.0);
        let lines = [
            ("cluster_state", if is_serving { "ok" } else { "fail" }.to_string()),
            ("cluster_slots_assigned", size.to_string()),
            ("cluster_slots_ok", (usize::from(size) - failed_slots).to_string()),
            ("cluster_slots_pfail", 0.to_string()),
            ("cluster_slots_fail", failed_slots.to_string()),
            ("cluster_known_nodes", members.to_string()),
            ("cluster_size", masters.to_string()),
            ("cluster_current_epoch", epoch.to_string()),
            ("cluster_my_epoch", epoch.to_string()),
        ];
        lines.iter().fold(String::new(), |mut text, (name, value)| {
            let _ = write!(text, "{name}:{value}\r\n");
            text
        })
    }

    /// Returns this node's id, as clients see it.
    pub fn my_id(&self) -> &str {
        self.my_index().map_or("", |me| &self.nodes[me].id)
    }

    fn my_index(&self) -> Option<usize> {
        self.listed.iter().position(|node| *node == self.me)
    }
}

/// Returns a node's id for clients: 40 hexadecimal digits.
pub fn id_of(cluster: ClusterId, node: NodeId) -> String {
    format!("{cluster}{:024x}", node.0)
}

/// Whether a member can serve clients, as far as this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    Serving,
    /// It reports that it cannot serve, or nothing listens at its address.
    NotServing,
    /// It does not answer. For the node itself: it reaches too few replicas.
    Silent,
}

/// Returns the members to which clients are sent.
///
/// If no member is known to serve, this node may be the one that is cut off. The silent members are then listed, so
/// that clients can find the majority. The set is never empty, because clients reject an empty table.
pub fn masters(ring: &Ring, me: NodeId, reach: impl Fn(NodeId) -> Reach) -> BTreeSet<NodeId> {
    let known =
        ring.members().iter().filter(|(node, member)| **node == me || !member.client.is_empty());
    let all = |wanted| {
        known.clone().map(|(node, _)| *node).filter(|node| reach(*node) == wanted).collect()
    };
    let mut sets = [Reach::Serving, Reach::Silent].into_iter().map(all);
    sets.find(|set: &BTreeSet<NodeId>| !set.is_empty()).unwrap_or_else(|| BTreeSet::from([me]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::ring::{Change, RING_SIZE};

    /// Returns a ring whose members have the client addresses `c1:1`, `c2:2` and so on.
    fn ring(members: u32, replication: usize) -> Ring {
        let addresses: Vec<String> = (1..=members).map(|node| format!("p{node}:1")).collect();
        let ring = Ring::form(&addresses, replication, RING_SIZE).unwrap();
        let client = |node| Change::Client(NodeId(node), format!("c{node}:{node}"));
        ring.after(&(1..=members).map(client).collect(), false).unwrap()
    }

    fn all(members: u32) -> BTreeSet<NodeId> {
        (1..=members).map(NodeId).collect()
    }

    /// Asserts that every slot is in exactly one range, whose node is listed.
    fn check(map: &SlotMap) {
        let mut next = 0;
        for (first, last, node) in &map.ranges {
            assert!(*first == next && last >= first && *node < map.nodes.len(), "{map:?}");
            next = last + 1;
        }
        assert_eq!(next, RING_SIZE);
    }

    #[test]
    fn master_is_first_replica_that_can_serve() {
        let ring = ring(5, 3);
        for listed in [all(5), BTreeSet::from([1, 3, 5].map(NodeId)), all(1)] {
            let map = SlotMap::of(&ring, NodeId(1), "c1:1", listed.clone());
            check(&map);
            for (first, _, node) in &map.ranges {
                let owners = ring.owners(Slot(*first)).all();
                let expected = owners.iter().find(|owner| listed.contains(owner));
                let expected = expected.map_or(1, |owner| owner.0);
                assert_eq!(map.nodes[*node].host, format!("c{expected}"));
            }
        }
    }

    #[test]
    fn silent_members_are_masters_only_if_none_is_known_to_serve() {
        use Reach::*;
        let ring = ring(3, 3);
        let nodes_for = |reach: [Reach; 3]| -> Vec<u32> {
            let found = masters(&ring, NodeId(1), |node| reach[node.0 as usize - 1]);
            found.iter().map(|node| node.0).collect()
        };
        assert_eq!(nodes_for([Serving, Silent, Serving]), [1, 3]);
        assert_eq!(nodes_for([Serving, Silent, NotServing]), [1]);
        assert_eq!(nodes_for([NotServing, Serving, Serving]), [2, 3]);
        assert_eq!(nodes_for([Silent, Silent, NotServing]), [1, 2]);
        assert_eq!(nodes_for([NotServing, NotServing, NotServing]), [1]);
    }

    #[test]
    fn node_that_cannot_serve_lists_itself_without_slots() {
        let map = SlotMap::of(&ring(5, 1), NodeId(1), "c1:1", BTreeSet::from([NodeId(2)]));
        check(&map);
        assert_eq!(map.local_slots().count(), 0);
        assert_eq!(map.my_id(), map.nodes[0].id);
    }

    #[test]
    fn replies_match_redis_format() {
        let map = SlotMap::of(&ring(1, 1), NodeId(1), "[::1]:7", all(1));
        let id = &map.nodes[0].id;
        assert!(id.len() == 40 && id.bytes().all(|byte| byte.is_ascii_hexdigit()), "{id}");
        let mut out = Vec::new();
        map.slots(&mut out, Dialect::Resp3);
        let slots =
            format!("*1\r\n*3\r\n:0\r\n:16383\r\n*4\r\n$3\r\n::1\r\n:7\r\n$40\r\n{id}\r\n%0\r\n");
        assert_eq!(String::from_utf8(out).unwrap(), slots);
        assert_eq!(map.nodes(), format!("{id} ::1:7@0 myself,master - 0 0 2 connected 0-16383\n"));
        assert!(
            map.info(1, true, 0)
                .starts_with("cluster_state:ok\r\ncluster_slots_assigned:16384\r\n")
        );
        assert_eq!(map.my_id(), id);
    }
}
