//! The compatibility monitor: nothing is sent on a link, or written to a journal, that an earlier release could not read.
//!
//! A simulated old node has the current decoders, so it would not notice. The tables here state what each version reads.
//!
//! On a peer connection, the *dialer* sends a handshake with its protocol version and its purpose, and the *acceptor*
//! replies. If the purpose is a *link*, the dialer then sends messages, and the acceptor sends feedback. A *tap* sees
//! the bytes of one direction.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard},
};

use harness::{Violation, low_level::world::INVARIANT};
use kv::{
    core::{
        canonical,
        compat::{JournalItem, Payload},
        env::Entry,
        message::{Body, Paxos, TopologyBody},
        record::{Hint, Version},
        time::Deadline,
        types::{Epoch, OpId},
    },
    wire,
};
use pipes::{Tap, tap_connections};
use serde::{Deserialize, Serialize};

use super::resends::Resends;
use crate::{
    scenario::{TunedScenario, Tuning, Upgrade},
    servers::{cluster::addresses::CLIENT_PORT, coverage::Sometimes, recorder::Recorder},
};

/// The journal format that predates conditional writes.
const PLAIN_FORMAT: u32 = 4;
/// The first journal format with conditional writes.
const CONDITIONAL_FORMAT: u32 = 5;
/// The first journal format with extended rings.
const EXTENDED_RING_FORMAT: u32 = 6;

/// How far the operator has got with `RING UPGRADE`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    /// Every request so far was refused, so any node may be rolled back.
    #[default]
    Disabled,
    /// Conditional writes may be on.
    Requested,
    /// Every member has reported that they are on.
    Enabled,
}

/// The monitor of a run.
pub struct Compatibility {
    recorder: Arc<Recorder>,
    state: Mutex<State>,
}

/// The monitor's observations. Journals are identified by their directory ids.
#[derive(Default)]
struct State {
    stage: Stage,
    /// A description of the first ring with conditional writes that was sent to an earlier release.
    sent_ring: Option<String>,
    /// The host of each journal whose format is above [`PLAIN_FORMAT`].
    raised: BTreeMap<u64, IpAddr>,
    /// The journals that the current release began with an initial ring. After the loss of a disk, it writes one until its
    /// peers reject it.
    bootstrapped: BTreeSet<u64>,
    journals: BTreeMap<u64, Contents>,
}

/// A summary of one journal's durable entries.
#[derive(Default)]
struct Contents {
    /// No release starts from a journal without a ring, so salvaged records may precede the format that they need.
    has_ring: bool,
    /// The format that the entries so far need.
    min_format: MinFormat,
}

/// The first released journal format that may hold an entry.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct MinFormat {
    format: u32,
    /// A description of the entry.
    what: &'static str,
}

impl Compatibility {
    /// Creates the monitor. In a run with an upgrade or with heavy messages, it taps all peer connections.
    pub fn install(scenario: &TunedScenario, recorder: Arc<Recorder>) -> Arc<Self> {
        let upgrade = scenario.cluster.tuning.upgrade;
        let monitor = Arc::new(Self { recorder, state: Mutex::default() });
        if !upgrade.is_some_and(Upgrade::starts_disabled) {
            monitor.set_stage(Stage::Enabled);
        }

        if upgrade.is_some() || Resends::applies_to(&scenario.cluster.tuning) {
            let monitor = monitor.clone();
            let tuning = scenario.cluster.tuning.clone();
            tap_connections(move |to| {
                (to.port() != CLIENT_PORT).then(|| monitor.taps(to.ip(), &tuning))
            });
        }
        monitor
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("the lock is not poisoned")
    }

    pub fn stage(&self) -> Stage {
        self.state().stage
    }

    pub fn set_stage(&self, stage: Stage) {
        self.state().stage = stage;
    }

    fn violated(&self, what: &str) {
        self.recorder.violated(Violation::new(INVARIANT, format!("incompatible: {what}")));
    }

    /// Checks that nothing has used conditional writes, unless they were requested. No request may be in flight.
    pub fn check_first_use(&self) {
        let state = self.state();
        if state.stage != Stage::Disabled {
            return;
        }

        let raised = state.raised.iter().find(|(id, _)| !state.bootstrapped.contains(id));
        if let Some((_, host)) = raised {
            self.violated(&format!("{host} wrote journal format 5 before RING UPGRADE"));
        } else if let Some(what) = &state.sent_ring {
            self.violated(&format!("{what} before RING UPGRADE"));
        }
    }

    /// Checks a durable entry against the format that its segment declares.
    pub fn check_entry(&self, host: IpAddr, journal: u64, format: Option<u32>, entry: &Entry) {
        let Some(format) = format else { return };
        let needed = min_format(entry);

        let mut state = self.state();
        let contents = state.journals.entry(journal).or_default();
        contents.has_ring |= matches!(entry, Entry::Ring(_));
        contents.min_format = contents.min_format.max(needed);
        if contents.has_ring && contents.min_format.format > format {
            let what = contents.min_format.what;
            self.violated(&format!("{host} has {what} in a journal of format {format}"));
        }

        if format == PLAIN_FORMAT {
            if state.stage == Stage::Disabled {
                self.recorder.once(Sometimes::OldJournal);
            }
            return;
        }

        // `check_first_use` decides later whether the format was raised too early.
        state.raised.insert(journal, host);
        let is_initial_ring = matches!(entry, Entry::Ring(ring) if ring.epoch() == Epoch(1));
        if needed.format == CONDITIONAL_FORMAT && is_initial_ring {
            state.bootstrapped.insert(journal);
        }
    }

    /// Returns the taps of a new connection: for the dialer's bytes, and for the acceptor's.
    fn taps(self: &Arc<Self>, acceptor: IpAddr, tuning: &Tuning) -> (Tap, Tap) {
        let connection = Arc::new(Mutex::new(PeerConnection {
            monitor: self.clone(),
            name: format!("{} to {acceptor}", pipes::machine()),
            stage: self.stage(),
            handshake: None,
            is_answered: false,
            resends: Resends::new(tuning),
        }));

        // A write may end within a frame, so each direction has a buffer.
        let tap = |on_frame: fn(&mut PeerConnection, &[u8])| -> Tap {
            let connection = connection.clone();
            let buffer = Mutex::new(Vec::new());
            Box::new(move |bytes| {
                let mut buffer = buffer.lock().expect("the lock is not poisoned");
                buffer.extend_from_slice(bytes);
                while let Ok(Some((frame, used))) = wire::frame(&buffer) {
                    on_frame(&mut connection.lock().expect("the lock is not poisoned"), frame);
                    buffer.drain(..used);
                }
            })
        };
        (tap(PeerConnection::on_dialer_frame), tap(PeerConnection::on_acceptor_frame))
    }
}

/// The protocol of the earliest simulated release.
const OLDEST_PROTOCOL: u8 = 16;
/// The first protocol in which an acceptor sends status frames.
const STATUS_PROTOCOL: u8 = 17;
/// The first protocol whose status has more than two fields.
const LONG_STATUS_PROTOCOL: u8 = 18;
/// The first protocol with conditional writes.
const CONDITIONAL_PROTOCOL: u8 = 19;
/// The first protocol whose batches may hold fetches: reads by a coordinator that is not a replica.
const FETCH_PROTOCOL: u8 = 20;
/// The first protocol in which an acceptor acknowledges the bytes of a link.
const ACKNOWLEDGING_PROTOCOL: u8 = 21;
/// The first protocol with bundles of register messages.
const BUNDLE_PROTOCOL: u8 = 22;
/// The first protocol with the hybrid time.
const HYBRID_TIME_PROTOCOL: u8 = 23;
/// The first protocol whose batches may hold version queries.
const VERSION_QUERY_PROTOCOL: u8 = 24;
/// The protocol of the current release, which reads every message.
const NEWEST_PROTOCOL: u8 = 24;

/// The first byte of a handshake's purpose, for a link.
const LINK: u8 = 0;

// The first bytes of the replies that admit a dialer. The replies from `LINKED` on need `STATUS_PROTOCOL`.
const ACCEPTED: u8 = 0;
const MEMBER: u8 = 2;
const LINKED: u8 = 4;

/// The first frame of a dialer.
#[derive(Clone, Copy)]
struct Handshake {
    version: u8,
    purpose: u8,
}

/// The state that the two taps of a connection share.
struct PeerConnection {
    monitor: Arc<Compatibility>,
    name: String,
    /// The stage at which the connection was opened.
    stage: Stage,
    handshake: Option<Handshake>,
    /// Whether the acceptor has replied to the handshake.
    is_answered: bool,
    resends: Resends,
}

impl PeerConnection {
    fn violated(&self, version: u8, what: &str) {
        self.monitor.violated(&format!(
            "the connection from {} in protocol {version} carried {what}",
            self.name
        ));
    }

    /// Notes the handshake, or checks a later frame against the protocol that the handshake named.
    fn on_dialer_frame(&mut self, frame: &[u8]) {
        let Some(Handshake { version, .. }) = self.handshake else {
            if let [b'O', b'R', b'R', b'Y', version, purpose, ..] = *frame {
                self.handshake = Some(Handshake { version, purpose });
            }
            return;
        };

        if version >= ACKNOWLEDGING_PROTOCOL
            && let Err(what) = self.resends.on_dialer_frame(frame)
        {
            let what = format!("the connection from {} {what}", self.name);
            self.monitor.recorder.violated(Violation::new("P21", what));
        }

        if version >= NEWEST_PROTOCOL {
            return;
        }

        self.monitor.recorder.once(Sometimes::OldLink);
        if version < CONDITIONAL_PROTOCOL && self.stage == Stage::Enabled {
            self.violated(version, "messages after RING UPGRADE");
        }

        for message in wire::decode_messages(frame).unwrap_or_default() {
            if min_protocol(&message.body) > version {
                self.violated(version, &message.body.to_string());
            }
            if version < CONDITIONAL_PROTOCOL && has_upgraded_ring(&message.body) {
                let what = format!("a ring with conditional writes went from {}", self.name);
                self.monitor.state().sent_ring.get_or_insert(what);
            }
        }
    }

    /// Checks a reply to the handshake, or the feedback that follows it.
    fn on_acceptor_frame(&mut self, frame: &[u8]) {
        let Some(Handshake { version, purpose }) = self.handshake else { return };
        let Some(&reply) = frame.first() else { return };

        // On a link, only the first frame replies to the handshake. The later ones are feedback.
        if purpose == LINK && self.is_answered {
            return self.on_feedback(version, frame);
        }
        self.is_answered = true;

        if version < STATUS_PROTOCOL && reply >= LINKED {
            self.violated(version, "a handshake reply of protocol 17");
        }

        let admits_link = purpose == LINK && matches!(reply, ACCEPTED | LINKED);
        let admits = admits_link || reply == MEMBER;
        if admits && version < CONDITIONAL_PROTOCOL && self.stage == Stage::Enabled {
            self.violated(version, "an admission after RING UPGRADE");
        }
    }

    /// Follows the acknowledgements of a link, or checks a status frame of a protocol that has none.
    fn on_feedback(&mut self, version: u8, frame: &[u8]) {
        if version >= ACKNOWLEDGING_PROTOCOL {
            return self.resends.on_acceptor_frame(frame);
        }

        // Each field is a varint, of which only the last byte lacks the high bit.
        let fields = frame.iter().filter(|byte| **byte < 0x80).count();
        if fields != status_fields(version) {
            self.violated(version, &format!("a status of {fields} fields"));
        }
    }
}

/// Returns the number of fields in a status frame before [`ACKNOWLEDGING_PROTOCOL`].
fn status_fields(version: u8) -> usize {
    match version {
        ..=OLDEST_PROTOCOL => 0,
        STATUS_PROTOCOL => 2,
        LONG_STATUS_PROTOCOL => 12,
        CONDITIONAL_PROTOCOL.. => 13,
    }
}

/// Returns the first protocol that reads a message.
fn min_protocol(body: &Body) -> u8 {
    match body.payload() {
        Payload::KeyRequest(_) | Payload::Shard(_) | Payload::Topology(_) | Payload::Swim(_) => {
            OLDEST_PROTOCOL
        }
        Payload::Register(_) | Payload::Script(_) | Payload::BatchAck(_) => CONDITIONAL_PROTOCOL,
        Payload::Batch(batch) if batch.has_version_queries() => VERSION_QUERY_PROTOCOL,
        Payload::Batch(_) if decodes_as_old_batch(body) => CONDITIONAL_PROTOCOL,
        Payload::Batch(_) => FETCH_PROTOCOL,
        Payload::RegisterBundle(_) => BUNDLE_PROTOCOL,
        Payload::HybridTime(_) => HYBRID_TIME_PROTOCOL,
        _ => ACKNOWLEDGING_PROTOCOL,
    }
}

/// The start of an encoded batch before [`FETCH_PROTOCOL`]. Its items follow.
///
/// The encoding is positional, so this type and the next two list their fields and variants in the order of the wire.
#[derive(Serialize, Deserialize)]
struct OldBatchHeader {
    body_variant: u8,
    length: usize,
    payload_tag: [u8; 2],
    first_operation: OpId,
    sender_shards: u16,
}

/// Mirrors kv's `BatchItem`.
#[derive(Serialize, Deserialize)]
struct OldBatchItem {
    index: u8,
    key: Vec<u8>,
    request: OldRequest,
}

/// Mirrors kv's `ItemRequest`, without its last variant, `Fetch`.
#[derive(Serialize, Deserialize)]
enum OldRequest {
    Read { coordinator_version: Option<Version> },
    Delete { version: Version },
    Write { version: Version, expiry: Option<Deadline>, value: Vec<u8> },
}

/// Returns whether a release before [`FETCH_PROTOCOL`] could decode a batch.
fn decodes_as_old_batch(body: &Body) -> bool {
    let mut bytes = Vec::new();
    if canonical::append(body, &mut bytes).is_err() {
        return false;
    }

    let Ok((_header, mut unread)) = canonical::take::<OldBatchHeader>(&bytes) else { return false };
    while !unread.is_empty() {
        let Ok((_item, rest)) = canonical::take::<OldBatchItem>(unread) else { return false };
        unread = rest;
    }
    true
}

/// Returns whether a message carries a ring with conditional writes, be it decided or only proposed.
fn has_upgraded_ring(body: &Body) -> bool {
    let Payload::Topology(topology) = body.payload() else { return false };
    match topology {
        TopologyBody::Ring(ring)
        | TopologyBody::Paxos(Paxos::Accept { ring, .. })
        | TopologyBody::Paxos(Paxos::Promise { accepted: Some((_, ring)), .. }) => {
            ring.has_conditional_writes()
        }
        _ => false,
    }
}

/// Returns whether a version has a *step*: the counter that a conditional write keeps in the high bits of the node id.
fn has_step(version: Version) -> bool {
    const MEMBER_ID_BITS: u32 = 20;
    version.node.0 >> MEMBER_ID_BITS != 0
}

/// Returns the first format that may hold an entry. A ring may be both extended and upgraded, so the higher format is
/// tested first.
fn min_format(entry: &Entry) -> MinFormat {
    let (format, what) = match entry.item() {
        JournalItem::Ring(ring) if ring.is_extended() => (EXTENDED_RING_FORMAT, "an extended ring"),
        JournalItem::Acceptor(_, acceptor)
            if acceptor.accepted.iter().any(|(_, ring)| ring.is_extended()) =>
        {
            (EXTENDED_RING_FORMAT, "a vote for an extended ring")
        }

        JournalItem::Register(_) => (CONDITIONAL_FORMAT, "a register"),
        JournalItem::Ring(ring) if ring.has_conditional_writes() => {
            (CONDITIONAL_FORMAT, "an upgraded ring")
        }
        JournalItem::Acceptor(_, acceptor)
            if acceptor.accepted.iter().any(|(_, ring)| ring.has_conditional_writes()) =>
        {
            (CONDITIONAL_FORMAT, "a vote for an upgraded ring")
        }
        JournalItem::Record(_, record) | JournalItem::Hint(_, _, Hint::Kept(record))
            if has_step(record.version) =>
        {
            (CONDITIONAL_FORMAT, "a version with a step")
        }

        _ => (PLAIN_FORMAT, "an entry"),
    };
    MinFormat { format, what }
}
