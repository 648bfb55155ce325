//! The handshake of a peer link, and the negotiation of its protocol version.
//!
//! The dialer greets with its newest version. A node that does not speak it refuses with the newest version that it has
//! in common, and the dialer connects again with that one. Every release speaks [`PROTOCOL`] 16, which is also the version
//! of bootstrap requests. [`NEWEST`] lists the versions.
//!
//! The *greeting* is the dialer's first frame, and the *acceptor* is the node that replies. A process's *lineage*
//! lists the starts that led to it, and its *profile* has the options on which ring decisions depend.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    core::{canonical, compat::NEWEST_PROTOCOL as NEWEST, ring::Ring},
    server::{
        config::ring_settings::RingSettings,
        platform::protocol_cap,
        shared::{
            peers::lineage::Lineage,
            status::{Profile, Status},
        },
    },
    wire::{self, Greeting, Hello, Join, PROTOCOL, Purpose, Refusal},
};

/// The version that added lineages and status frames.
const WITH_STATUS: u16 = 17;
/// The version that added address changes, vitals and the settings of a joiner.
pub const WITH_MOVES: u16 = 18;
/// The version that added conditional writes and batches.
pub const WITH_CONDITIONAL_WRITES: u16 = 19;
/// The version that added zones, weights and raised limits.
pub const WITH_ZONES: u16 = 21;

/// Returns the newest version that this process speaks.
pub fn newest() -> u16 {
    protocol_cap().unwrap_or(NEWEST)
}

/// The reply to a link's handshake. The first four variants are those of [`wire::Welcome`], byte for byte.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub enum LinkReply {
    /// Protocol 16, with the acceptor's instance.
    Accepted(u64),
    /// The acceptor rejects the greeting.
    Refused(Refusal),
    /// A reply to a join request, which is invalid on a link.
    Member(Arc<Ring>),
    /// Likewise a reply to a join request only.
    Wait,
    /// Protocol 17. A frame with a [`Status`] follows whenever it changes.
    Linked { instance: u64, lineage: Lineage, status: Status },
    /// Protocol 17: the dialer is a duplicate.
    Fenced,
}

/// Encodes the greeting for a link in a version from [`PROTOCOL`] to [`NEWEST`].
pub fn encode_hello(version: u16, hello: Hello, lineage: &Lineage, out: &mut Vec<u8>) {
    let mut greeting = Greeting::new(Purpose::Link(hello));
    greeting.protocol = version;
    match version {
        PROTOCOL => wire::encode(&greeting, out),
        _ => wire::encode(&(greeting, lineage), out),
    }
}

/// Returns whether a node that speaks this version can be a member of a ring.
pub fn supports(version: u16, ring: &Ring) -> bool {
    let lacks_conditional_writes =
        version < WITH_CONDITIONAL_WRITES && ring.has_conditional_writes();
    // A ring is extended once it has had zones, weights, a rebalance or raised limits.
    let lacks_zones = version < WITH_ZONES && ring.is_extended();
    !lacks_conditional_writes && !lacks_zones
}

/// Encodes a join request. Before [`WITH_MOVES`] it has no settings for the member to check, and before
/// [`WITH_ZONES`] no profile.
pub fn encode_join(
    version: u16,
    join: Join,
    expected: RingSettings,
    profile: &Profile,
    out: &mut Vec<u8>,
) {
    let mut greeting = Greeting::new(Purpose::Join(join));
    if version < WITH_MOVES {
        // The greeting keeps its default version, `PROTOCOL`.
        return wire::encode(&greeting, out);
    }

    greeting.protocol = version;
    match version {
        WITH_ZONES.. => wire::encode(&(greeting, expected, profile), out),
        _ => wire::encode(&(greeting, expected), out),
    }
}

/// A decoded greeting.
#[derive(Debug, PartialEq)]
pub struct Request {
    pub version: u16,
    pub purpose: Purpose,
    /// Present in the greeting of a link, from protocol 17.
    pub lineage: Option<Lineage>,
    /// The settings that a joiner expects.
    pub expected: RingSettings,
    /// The options of a joiner, from protocol 21.
    pub profile: Option<Profile>,
}

/// Decodes a greeting of any supported version.
pub fn decode_greeting(frame: &[u8]) -> Result<Request, Refusal> {
    let version = wire::version_of(frame)?;
    let expected = RingSettings::default();
    if version <= PROTOCOL {
        let purpose = wire::decode_greeting(frame)?.purpose;
        return Ok(Request { version, purpose, lineage: None, expected, profile: None });
    }
    if !(WITH_STATUS..=newest()).contains(&version) {
        return Err(Refusal::Protocol(newest()));
    }

    // Later versions start with the fields of protocol 16. What follows them depends on the purpose.
    let invalid = |_| Refusal::NotOrrery;
    let (Greeting { purpose, .. }, rest) = canonical::take(frame).map_err(invalid)?;
    purpose.check_addresses()?;

    let mut request = Request { version, purpose, lineage: None, expected, profile: None };
    match request.purpose {
        Purpose::Join(_) if version >= WITH_ZONES => {
            let (expected, profile) = canonical::decode(rest).map_err(invalid)?;
            request.expected = expected;
            request.profile = Some(profile);
        }
        Purpose::Join(_) => request.expected = canonical::decode(rest).map_err(invalid)?,
        Purpose::Link(_) | Purpose::Form(_) => {
            request.lineage = Some(canonical::decode(rest).map_err(invalid)?);
        }
    }
    Ok(request)
}

/// The version to try after a greeting in version `tried` got this reply, if there is one.
pub fn fallback(tried: u16, reply: &LinkReply) -> Option<u16> {
    let LinkReply::Refused(Refusal::Protocol(offered)) = reply else { return None };
    // Only a strictly older version is tried, so the negotiation ends.
    if (PROTOCOL..tried).contains(offered) { Some(*offered) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        core::types::NodeId,
        server::shared::status::{Condition, Pressure, Vitals},
        wire::{MAX_ADDRESS, MAX_GREETING, Welcome},
    };

    fn hello(address: &str) -> Hello {
        let cluster = canonical::decode(&[9]).unwrap();
        let client = address.to_string();
        let address = address.to_string();
        Hello { cluster, from: NodeId(1), to: NodeId(2), instance: 7, address, client }
    }

    fn greeting(version: u16, address: &str, lineage: &Lineage) -> Vec<u8> {
        let mut out = Vec::new();
        encode_hello(version, hello(address), lineage, &mut out);
        out.split_off(4)
    }

    fn bytes(value: &impl Serialize) -> Vec<u8> {
        let mut out = Vec::new();
        wire::encode(value, &mut out);
        out.split_off(4)
    }

    #[test]
    fn protocol_17_keeps_its_bytes() {
        let lineage = Lineage::sample();
        let frame = greeting(17, "a:1", &lineage);
        assert_eq!(frame, b"ORRY\x11\x00\x09\x01\x02\x07\x03a:1\x03a:1\x01\x02\x03\x01\x04");
        let decoded = decode_greeting(&frame).unwrap();
        assert_eq!(decoded.purpose, Purpose::Link(hello("a:1")));
        assert_eq!((decoded.version, decoded.lineage), (17, Some(lineage.clone())));

        let status = Status { condition: Condition::ClockSkew, memory: Pressure::Full };
        let linked = LinkReply::Linked { instance: 7, lineage, status };
        assert_eq!(bytes(&linked), [4, 7, 1, 2, 3, 1, 4, 4, 1]);
        assert_eq!(bytes(&LinkReply::Fenced), [5]);

        use Condition::{ClockSkew, DiskStalled, Loading, NoQuorum, Paused};
        assert_eq!(
            bytes(&[Condition::Ok, Loading, Paused, DiskStalled, ClockSkew, NoQuorum]),
            [0, 1, 2, 3, 4, 5]
        );
        assert_eq!(bytes(&[Pressure::Normal, Pressure::Full, Pressure::Exhausted]), [0, 1, 2]);
    }

    #[test]
    fn join_request_decodes_in_every_version() {
        for version in PROTOCOL..=NEWEST {
            let join =
                Join { cluster: None, address: "a:1".into(), client: "b:1".into(), instance: 7 };
            let mut frame = Vec::new();
            encode_join(version, join, RingSettings::default(), &Profile::default(), &mut frame);

            let request = decode_greeting(&frame[4..]).unwrap();
            assert_eq!(request.profile.is_some(), version >= 21, "protocol {version}");
        }
    }

    #[test]
    fn protocol_18_keeps_its_bytes() {
        let address = "a:1".into();
        let client = "b:1".into();
        let join = Join { cluster: None, address, client, instance: 7 };
        let expected = RingSettings { replication: Some(3), max_key: None, max_value: Some(9) };
        let mut frame = Vec::new();
        encode_join(WITH_MOVES, join, expected, &Profile::default(), &mut frame);
        assert_eq!(&frame[4..], b"ORRY\x12\x01\x00\x03a:1\x03b:1\x07\x01\x03\x00\x01\x09");
        assert_eq!(decode_greeting(&frame[4..]).unwrap().expected, expected);

        let vitals = Vitals {
            largest_record: None,
            epoch: 1,
            commands_per_second: 2,
            records: 3,
            dataset_bytes: 4,
            max_memory: 5,
            records_behind: 6,
            peers_to_compare: 7,
            hints: 8,
            slots_to_pull: 9,
            slots_to_hand_over: 10,
        };
        assert_eq!(bytes(&(Status::LOADING, vitals)), [1, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
    }

    #[test]
    fn dialer_falls_back_to_16_when_a_released_node_refuses() {
        // `wire::decode_greeting` and `Welcome` are what the previous release runs.
        let refusal = wire::decode_greeting(&greeting(NEWEST, "a:1", &Lineage::first()));
        let reply = wire::decode(&bytes(&Welcome::Refused(refusal.unwrap_err()))).unwrap();
        assert_eq!(fallback(NEWEST, &reply), Some(16));
        assert_eq!(fallback(16, &reply), None, "each retry is at an older version");

        let frame = greeting(16, "a:1", &Lineage::first());
        assert_eq!(wire::decode_greeting(&frame).unwrap().purpose, Purpose::Link(hello("a:1")));
        let Request { purpose, lineage, .. } = decode_greeting(&frame).unwrap();
        assert_eq!((purpose, lineage), (Purpose::Link(hello("a:1")), None));
        assert_eq!(bytes(&LinkReply::Accepted(7)), bytes(&Welcome::Accepted(7)));
    }

    #[test]
    fn acceptor_offers_the_nearest_version_that_it_speaks() {
        for (requested, offered) in [(15, 16), (25, 24), (u16::MAX, 24)] {
            let frame = greeting(requested, "a:1", &Lineage::first());
            assert_eq!(decode_greeting(&frame), Err(Refusal::Protocol(offered)));
        }
        assert_eq!(fallback(NEWEST, &LinkReply::Refused(Refusal::Protocol(15))), None);
    }

    #[test]
    fn longest_greeting_fits_the_limit_of_a_released_node() {
        let lineage = (0..100).fold(Lineage::first(), |lineage, _| lineage.next());
        let address = format!("{}:1", "a".repeat(MAX_ADDRESS - 2));
        assert!(greeting(NEWEST, &address, &lineage).len() + 64 < MAX_GREETING);

        let too_long = greeting(NEWEST, &format!("a{address}"), &lineage);
        assert!(matches!(decode_greeting(&too_long), Err(Refusal::Address(_))));
    }
}
