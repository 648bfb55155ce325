//! SWIM as we use it: its settings, and what it wants done.

use std::{
    num::{NonZeroU8, NonZeroUsize},
    time::Duration,
};

use foca::{Config, Header, Member, Notification, Runtime};
use serde::{Deserialize, Serialize};

use crate::core::{canonical, env::Note, ring::Ring, time::Micros, types::NodeId};

/// A member is suspected for so many periods at least before it seems down.
const SUSPICION: u64 = 3;
/// The longest message, in bytes.
const MAX_GOSSIP: usize = 1_400;

/// A process of a member, as SWIM knows it: of two with the same id the later one counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Life {
    pub(super) node: NodeId,
    /// The incarnation of its journal, and how often it was taken for dead since.
    pub(super) incarnation: u32,
    pub(super) revivals: u32,
}

impl foca::Identity for Life {
    type Addr = NodeId;

    fn addr(&self) -> NodeId {
        self.node
    }

    fn renew(&self) -> Option<Self> {
        Some(match self.revivals.checked_add(1) {
            Some(revivals) => Self { revivals, ..*self },
            None => Self { incarnation: self.incarnation.wrapping_add(1), revivals: 0, ..*self },
        })
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        (self.incarnation, self.revivals) > (other.incarnation, other.revivals)
    }
}

/// What SWIM wants done.
#[derive(Default)]
pub(super) struct Effects {
    pub(super) timers: Vec<(foca::Timer<Life>, Duration)>,
    pub(super) sent: Vec<(NodeId, Vec<u8>)>,
    pub(super) notes: Vec<Note>,
}

impl Runtime<Life> for Effects {
    fn notify(&mut self, notification: Notification<'_, Life>) {
        match notification {
            Notification::MemberUp(_) => self.notes.push(Note::SeemsUp),
            Notification::MemberDown(_) => self.notes.push(Note::SeemsDown),
            Notification::Rejoin(_) => self.notes.push(Note::TakenForDead),
            Notification::Rename(..)
            | Notification::Active
            | Notification::Idle
            | Notification::Defunct => {}
        }
    }

    fn send_to(&mut self, to: Life, data: &[u8]) {
        self.sent.push((to.node, data.to_vec()));
    }

    fn submit_after(&mut self, timer: foca::Timer<Life>, after: Duration) {
        self.timers.push((timer, after));
    }
}

/// To whom a message is addressed, and how many updates it has. None: SWIM would not have encoded it so, though its codec
/// takes it.
pub(super) fn addressee_and_updates(bytes: &[u8]) -> Option<(Life, u16)> {
    let (header, rest) = canonical::take_shortest::<Header<Life>>(bytes).ok()?;
    let Some((count, mut rest)) = rest.split_first_chunk() else {
        return rest.is_empty().then_some((header.dst, 0));
    };
    let count = u16::from_be_bytes(*count);
    for _ in 0..count {
        (_, rest) = canonical::take_shortest::<Member<Life>>(rest).ok()?;
    }
    rest.is_empty().then_some((header.dst, count))
}

/// For how many periods a member is suspected before it seems down: what one says reaches n others, and the
/// answer all of them, after a number of periods that grows with log n (section 4.2 of the paper).
pub(super) fn suspicion(ring: &Ring) -> u64 {
    let doublings = ring.members().len().ilog2();
    SUSPICION.max(u64::from(doublings) + 1)
}

/// SWIM with what it takes to find each other again after a partition.
pub(super) fn swim_config(period: Micros, ring: &Ring) -> Config {
    let period = period.max(Micros(10));
    let times = |count: u64| Duration::from_micros(period.0 * count);
    let often = |count| {
        let num_members = NonZeroUsize::MIN;
        Some(foca::PeriodicParams { frequency: times(count), num_members })
    };
    Config {
        probe_period: times(1),
        probe_rtt: times(1) * 2 / 5,
        num_indirect_probes: NonZeroUsize::new(3).expect("not 0"),
        max_transmissions: NonZeroU8::new(10).expect("not 0"),
        suspect_to_down_after: times(suspicion(ring)),
        remove_down_after: Some(Duration::from_secs(3_600)),
        max_packet_size: NonZeroUsize::new(MAX_GOSSIP).expect("not 0"),
        notify_down_members: true,
        periodic_announce: often(30),
        periodic_announce_to_down_members: often(5),
        periodic_gossip: often(1),
    }
}
