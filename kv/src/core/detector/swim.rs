//! The adapter for `foca`: SWIM's configuration, member identities and effects.

use std::{
    num::{NonZeroU8, NonZeroUsize},
    time::Duration,
};

use foca::{Config, Foca, Header, Member, NoCustomBroadcast, Notification, PostcardCodec, Runtime};
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

use crate::core::{canonical, env::Counter, ring::Ring, time::Micros, types::NodeId};

/// The minimum number of periods for which a member is suspected before it is marked down.
const MIN_SUSPICION_PERIODS: u64 = 3;
/// The maximum size of a SWIM message, in bytes.
const MAX_GOSSIP_BYTES: usize = 1_400;

/// The SWIM identity of a member's process. Of two identities with the same node id, the later one wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SwimIdentity {
    pub(super) node: NodeId,
    /// The journal's incarnation. `revivals` counts how often the process has been declared dead since.
    pub(super) incarnation: u32,
    pub(super) revivals: u32,
}

impl foca::Identity for SwimIdentity {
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

/// The effects that SWIM requests.
#[derive(Default)]
pub(super) struct Effects {
    pub(super) timers: Vec<(foca::Timer<SwimIdentity>, Duration)>,
    pub(super) sent: Vec<(NodeId, Vec<u8>)>,
    pub(super) notes: Vec<Counter>,
}

impl Runtime<SwimIdentity> for Effects {
    fn notify(&mut self, notification: Notification<'_, SwimIdentity>) {
        match notification {
            Notification::MemberUp(_) => self.notes.push(Counter::SeemsUp),
            Notification::MemberDown(_) => self.notes.push(Counter::SeemsDown),
            Notification::Rejoin(_) => self.notes.push(Counter::TakenForDead),
            Notification::Rename(..)
            | Notification::Active
            | Notification::Idle
            | Notification::Defunct => {}
        }
    }

    fn send_to(&mut self, to: SwimIdentity, data: &[u8]) {
        self.sent.push((to.node, data.to_vec()));
    }

    fn submit_after(&mut self, timer: foca::Timer<SwimIdentity>, after: Duration) {
        self.timers.push((timer, after));
    }
}

pub(super) type Swim = Foca<SwimIdentity, PostcardCodec, ChaCha8Rng, NoCustomBroadcast>;

/// Runs an operation of SWIM, and keeps it probing.
///
/// After it has renewed its identity, foca waits for a peer's message. If all peers failed just then, they would stay alive in its
/// view forever. An empty update ends that wait.
pub(super) fn run(
    swim: &mut Swim,
    effects: &mut Effects,
    act: impl FnOnce(&mut Swim, &mut Effects) -> Result<(), foca::Error>,
) -> Result<(), foca::Error> {
    let identity = *swim.identity();
    let result = act(swim, effects);
    if *swim.identity() != identity {
        swim.apply_many(std::iter::empty(), false, effects)?;
    }
    result
}

/// Fires a timer of SWIM, unless it ends a suspicion that the member has refuted.
///
/// foca would tell that member that it is down. Two members that renew their identities at once then ignore each other's probes.
pub(super) fn fire(
    swim: &mut Swim,
    timer: foca::Timer<SwimIdentity>,
    effects: &mut Effects,
) -> Result<(), foca::Error> {
    if let foca::Timer::ChangeSuspectToDown { member_id, incarnation, .. } = &timer
        && swim.iter_members().any(|it| it.id() == member_id && it.incarnation() > *incarnation)
    {
        return Ok(());
    }
    swim.handle_timer(timer, effects)
}

/// Returns a message's addressee and its number of updates, or `None` if the encoding is not canonical, even if foca's
/// codec would accept it.
pub(super) fn addressee_and_updates(bytes: &[u8]) -> Option<(SwimIdentity, u16)> {
    let (header, rest) = canonical::take_shortest::<Header<SwimIdentity>>(bytes).ok()?;
    let Some((count, mut rest)) = rest.split_first_chunk() else {
        return rest.is_empty().then_some((header.dst, 0));
    };
    let count = u16::from_be_bytes(*count);
    for _ in 0..count {
        (_, rest) = canonical::take_shortest::<Member<SwimIdentity>>(rest).ok()?;
    }
    rest.is_empty().then_some((header.dst, count))
}

/// Returns the number of periods for which a member is suspected before it is marked down. Spreading a suspicion and
/// its refutation to n members takes O(log n) periods (section 4.2 of the paper).
pub(super) fn suspicion_periods(ring: &Ring) -> u64 {
    let doublings = ring.members().len().ilog2();
    MIN_SUSPICION_PERIODS.max(u64::from(doublings) + 1)
}

/// Returns SWIM's configuration, with the periodic announcements that let members find each other after a partition.
pub(super) fn swim_config(period: Micros, ring: &Ring) -> Config {
    let period = period.max(Micros(10));
    let periods = |count: u64| Duration::from_micros(period.0 * count);
    let every = |count| {
        let num_members = NonZeroUsize::MIN;
        Some(foca::PeriodicParams { frequency: periods(count), num_members })
    };
    Config {
        probe_period: periods(1),
        probe_rtt: periods(1) * 2 / 5,
        num_indirect_probes: NonZeroUsize::new(3).expect("not 0"),
        max_transmissions: NonZeroU8::new(10).expect("not 0"),
        suspect_to_down_after: periods(suspicion_periods(ring)),
        remove_down_after: Some(Duration::from_secs(3_600)),
        max_packet_size: NonZeroUsize::new(knob!(MAX_GOSSIP_BYTES)).expect("not 0"),
        notify_down_members: true,
        periodic_announce: every(30),
        periodic_announce_to_down_members: every(5),
        periodic_gossip: every(1),
    }
}
