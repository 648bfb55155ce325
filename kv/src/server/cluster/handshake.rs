//! The handshake of a peer link, and the negotiation of its protocol version.
//!
//! The dialer greets with its newest version. A node of the previous release refuses that with its own version, and the
//! dialer connects again with that one.
//!
//! The *greeting* is the dialer's first frame, and the *acceptor* is the node that replies. A process's *lineage*
//! lists the starts that led to it, and its *profile* has the options on which ring decisions depend.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    core::{
        canonical,
        ring::{ClusterId, Ring},
    },
    server::{
        config::ring_settings::RingSettings,
        platform::protocol_cap,
        shared::{
            peers::lineage::Lineage,
            status::{Profile, Status},
        },
    },
    wire::{self, Greeting, Hello, Join, NEWEST_PROTOCOL, OLDEST_PROTOCOL, Purpose, Refusal},
};

/// Returns the newest version that this process speaks.
pub fn newest() -> u16 {
    protocol_cap().unwrap_or(NEWEST_PROTOCOL)
}

/// The reply to a link's handshake. The first four variants are those of [`wire::Welcome`], byte for byte.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub enum LinkReply {
    /// A reply to a probe or a join request, which is invalid on a link.
    Accepted(u64),
    /// The acceptor rejects the greeting.
    Refused(Refusal),
    /// Likewise.
    Member(Arc<Ring>),
    /// Likewise.
    Wait,
    /// The link is accepted. A frame with a [`Status`] follows whenever it changes.
    Linked { instance: u64, lineage: Lineage, status: Status },
    /// The dialer is a duplicate.
    Fenced,
}

impl LinkReply {
    /// Like [`fallback`], for any reply.
    pub fn fallback(&self, tried: u16) -> Option<u16> {
        let Self::Refused(refusal) = self else { return None };
        fallback(tried, refusal)
    }
}

/// Encodes the greeting for a link.
pub fn encode_hello(version: u16, hello: Hello, lineage: &Lineage, out: &mut Vec<u8>) {
    wire::encode(&(Greeting::new(version, Purpose::Link(hello)), lineage), out);
}

/// Encodes a join request.
pub fn encode_join(
    version: u16,
    join: Join,
    expected: RingSettings,
    profile: &Profile,
    out: &mut Vec<u8>,
) {
    wire::encode(&(Greeting::new(version, Purpose::Join(join)), expected, profile), out);
}

/// A decoded greeting.
#[derive(Debug, PartialEq)]
pub enum Request {
    Link { hello: Hello, lineage: Lineage },
    Join { join: Join, expected: RingSettings, profile: Profile },
    Form(ClusterId),
}

/// Decodes a greeting of any supported version.
pub fn decode_greeting(frame: &[u8]) -> Result<Request, Refusal> {
    let (Greeting { protocol, purpose, .. }, rest) = wire::decode_greeting(frame)?;
    if protocol > newest() {
        return Err(Refusal::Protocol(newest()));
    }

    let invalid = |_| Refusal::NotOrrery;
    Ok(match purpose {
        Purpose::Link(hello) => {
            Request::Link { hello, lineage: canonical::decode(rest).map_err(invalid)? }
        }
        Purpose::Join(join) => {
            let (expected, profile) = canonical::decode(rest).map_err(invalid)?;
            Request::Join { join, expected, profile }
        }
        Purpose::Form(cluster) if rest.is_empty() => Request::Form(cluster),
        Purpose::Form(_) => return Err(Refusal::NotOrrery),
    })
}

/// The version to try after a greeting in version `tried` got this refusal, if there is one.
pub fn fallback(tried: u16, refusal: &Refusal) -> Option<u16> {
    let Refusal::Protocol(offered) = refusal else { return None };
    // Only a strictly older version is tried, so the negotiation ends.
    if (OLDEST_PROTOCOL..tried).contains(offered) { Some(*offered) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        core::types::NodeId,
        server::shared::status::{Condition, Pressure},
        wire::{MAX_ADDRESS, MAX_GREETING},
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
    fn link_handshake_keeps_its_bytes() {
        let lineage = Lineage::sample();
        let frame = greeting(23, "a:1", &lineage);
        assert_eq!(frame, b"ORRY\x17\x00\x09\x01\x02\x07\x03a:1\x03a:1\x01\x02\x03\x01\x04");
        let expected = Request::Link { hello: hello("a:1"), lineage: lineage.clone() };
        assert_eq!(decode_greeting(&frame), Ok(expected));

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
    fn join_request_keeps_its_bytes() {
        let join = Join { cluster: None, address: "a:1".into(), client: "b:1".into(), instance: 7 };
        let expected = RingSettings { replication: Some(3), max_key: None, max_value: Some(9) };
        let profile = Profile::default();
        let mut frame = Vec::new();
        encode_join(23, join.clone(), expected, &profile, &mut frame);

        assert_eq!(
            &frame[4..],
            b"ORRY\x17\x01\x00\x03a:1\x03b:1\x07\x01\x03\x00\x01\x09\0\0\0\0\0"
        );
        assert_eq!(decode_greeting(&frame[4..]), Ok(Request::Join { join, expected, profile }));
    }

    #[test]
    fn dialer_falls_back_only_to_the_previous_release() {
        assert_eq!(fallback(24, &Refusal::Protocol(23)), Some(23));
        assert_eq!(fallback(23, &Refusal::Protocol(23)), None, "each retry is at an older version");
        assert_eq!(fallback(24, &Refusal::Protocol(22)), None);
        assert!(Refusal::Protocol(22).to_string().contains("to 0.3.0 first"));
    }

    #[test]
    fn acceptor_offers_its_version_to_a_later_release_and_a_remedy_to_an_earlier_one() {
        let refusal = |version| decode_greeting(&greeting(version, "a:1", &Lineage::first()));
        for version in [25, u16::MAX] {
            assert_eq!(refusal(version), Err(Refusal::Protocol(24)));
        }
        for version in [16, 22] {
            let Err(Refusal::Address(text)) = refusal(version) else { panic!("{version}") };
            assert!(text.contains("to 0.3.0 first"), "{text}");
        }
    }

    #[test]
    fn longest_greeting_fits_the_limit() {
        let lineage = (0..100).fold(Lineage::first(), |lineage, _| lineage.next());
        let address = format!("{}:1", "a".repeat(MAX_ADDRESS - 2));
        assert!(greeting(NEWEST_PROTOCOL, &address, &lineage).len() + 64 < MAX_GREETING);

        let too_long = greeting(NEWEST_PROTOCOL, &format!("a{address}"), &lineage);
        assert!(matches!(decode_greeting(&too_long), Err(Refusal::Address(_))));
    }
}
