//! The owners of a Redis Cluster's slots.

use anyhow::{Context as _, Result, anyhow};

use super::server::Server;
use crate::{core::ring::RING_SIZE, resp::codec::reply_parser::RespValue};

/// One node's view of its cluster.
pub struct SlotMap {
    /// The addresses of the primaries.
    pub addresses: Vec<String>,
    /// Their ids, which unlike the addresses are the same in every view.
    ids: Vec<Option<RespValue>>,
    /// The index of each slot's primary.
    pub slots: Vec<usize>,
}

impl SlotMap {
    pub fn has_same_owners(&self, other: &Self) -> bool {
        self.slots
            .iter()
            .zip(&other.slots)
            .all(|(ours, theirs)| self.ids[*ours] == other.ids[*theirs])
    }

    pub fn request(server: &mut Server) -> Result<Self> {
        let invalid = || anyhow!("unexpected reply to CLUSTER SLOTS");
        let RespValue::All(ranges) = server.request(&[b"CLUSTER", b"SLOTS"])? else {
            return Err(invalid());
        };
        let mut addresses = Vec::new();
        let mut slots = vec![None; usize::from(RING_SIZE)];
        let mut ids = Vec::new();
        let asked = server.address.as_str();
        for range in &ranges {
            use RespValue::{All, Bytes, Number};
            let All(range) = range else { return Err(invalid()) };
            let [Number(first), Number(last), All(primary), ..] = &range[..] else {
                return Err(invalid());
            };
            let address = match &primary[..] {
                [Bytes(host), Number(port), ..] if host.contains(&b':') => {
                    format!("[{}]:{port}", String::from_utf8_lossy(host))
                }
                [Bytes(host), Number(port), ..] if !host.is_empty() => {
                    format!("{}:{port}", String::from_utf8_lossy(host))
                }
                // Without a host, the node is on that of the one that was asked.
                [_, Number(port), ..] => {
                    format!("{}:{port}", asked.rsplit_once(':').map_or(asked, |(host, _)| host))
                }
                _ => return Err(invalid()),
            };
            let index =
                addresses.iter().position(|known| *known == address).unwrap_or(addresses.len());
            if index == addresses.len() {
                addresses.push(address);
                ids.push(primary.get(2).cloned());
            }
            let [first, last] =
                [first, last].map(|slot| usize::try_from(*slot).unwrap_or(usize::MAX));
            slots.get_mut(first..=last).ok_or_else(invalid)?.fill(Some(index));
        }
        let slots = slots.into_iter().collect::<Option<_>>();
        Ok(Self {
            addresses,
            ids,
            slots: slots.context("some slots of the cluster have no primary")?,
        })
    }
}
