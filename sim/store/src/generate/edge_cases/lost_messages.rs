//! The choice of the one kind of message that a scenario loses.

use std::collections::BTreeMap;

use sim_engine::{Random, low_level::swarm::pick};
use strum::VariantArray as _;

use crate::{
    scenario::{
        Scenario,
        edge_cases::{LostMessages, MessageKind},
    },
    system::message_filter::Delivery,
};

/// The duration of a loss that ends by itself.
const BRIEF_LOSS_MS: u64 = 500;

/// Draws a loss that begins with one of `traffic`, which are the messages of the scenario's run without it.
pub(crate) fn draw(scenario: &Scenario, traffic: &[Delivery]) -> Option<LostMessages> {
    let random = &mut Random::new(scenario.seed, "lost messages");
    let mut by_kind: BTreeMap<MessageKind, Vec<Delivery>> = BTreeMap::new();
    for delivery in traffic.iter().filter(|delivery| delivery.at_ms < scenario.heal_at_ms) {
        by_kind.entry(delivery.kind).or_default().push(*delivery);
    }

    // Each kind is chosen in about as many seeds as any other, although the rare ones occur in few.
    let mut weighted: Vec<&MessageKind> = Vec::new();
    for kind in MessageKind::VARIANTS {
        if by_kind.contains_key(kind) {
            weighted.extend(std::iter::repeat_n(kind, weight(*kind)));
        }
    }
    if weighted.is_empty() {
        return None;
    }

    let kind = *pick(&weighted, random);
    let Delivery { at_ms, from, to, .. } = pick(&by_kind[&kind], random);

    let scopes = [
        (Some(from), Some(to)), // Only the link of that message.
        (Some(from), None),     // All links from its sender.
        (None, Some(to)),       // All links to its receiver.
        (None, None),           // Every link.
    ];
    let (from, to) = pick(&scopes, random);

    // Two losses in three last until the cluster heals, and none lasts longer.
    let until_healed_ms = scenario.heal_at_ms - at_ms;
    let brief_ms = BRIEF_LOSS_MS.min(until_healed_ms);
    let for_ms = pick(&[brief_ms, until_healed_ms, until_healed_ms], random);
    Some(LostMessages { kind, from, to, at_ms, for_ms })
}

/// Returns a weight that is about inverse to the share of runs in which a kind occurs. The rarest kinds come first.
fn weight(kind: MessageKind) -> usize {
    use MessageKind::*;
    match kind {
        TooLate => 2_000,
        Wanted | HybridTime | RegisterBundle | RegisterPull | RegisterPulled | Collect => 40,
        Offer | RegisterRefused | Tombstones | Held | List | Listed => 20,
        Submit | Answer => 16,
        RegisterPrepare | RegisterPromise | RegisterAccept | RegisterAccepted => 16,
        InProgress | Latency | Delta | Synced | Pull | Pulled | IsNewest | Newest => 10,
        RingRefused | Gossip | Ring | RingRequest | Fenced => 6,
        RingPrepare | RingPromise | RingAccept | RingAccepted => 4,
        Groups | Differ | Versions | Newer | Hints | Taken => 3,
        Write | Written | Read | Found | Batch | BatchAck | Compare | Digest => 2,
        Probe | ProbeReply => 1,
    }
}
