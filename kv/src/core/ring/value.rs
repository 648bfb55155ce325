//! The serialized part of a ring, and its validation.
//!
//! A ring with [`Feature::Sections`] is followed by a list of tagged, length-prefixed sections. Any other ring has the
//! bytes of the first release.

use std::{collections::BTreeMap, fmt};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{
        Error as _, MapAccess, SeqAccess, Visitor,
        value::{MapAccessDeserializer, SeqAccessDeserializer},
    },
    ser::SerializeStruct as _,
};

use super::{
    features::{Feature, Policy},
    member::{
        ClusterId, MAX_CANCELLED_JOINS, MAX_EPOCH, MAX_MEMBERS, MAX_TOKENS, MAX_WEIGHTED_TOKENS,
        Member, MemberState, RingError,
    },
    zones::placement::{Placement, Seat, Side},
};
use crate::core::{
    canonical,
    types::{Epoch, Limits, NodeId, Slot},
};

/// The serialized part of a ring, from which the rest is derived.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(remote = "Self")]
pub(super) struct RingValue {
    pub cluster: ClusterId,
    pub epoch: Epoch,
    pub size: u16,
    #[serde(rename = "replication")]
    pub policy: Policy,
    /// The id of the next member to join. Ids are never reused.
    pub next_id: NodeId,
    pub members: BTreeMap<NodeId, Member>,
    /// The instance ids of cancelled joins, oldest first. These processes may still retry, and must be rejected.
    pub given_up: Vec<u64>,
    /// The key and value limits. All members must share them, or one would reject what another accepts. Older journals
    /// hold rings that end before this field.
    pub limits: Limits,
    #[serde(default)]
    pub sections: Sections,
}

const FIELDS: &[&str] = &[
    "cluster",
    "epoch",
    "size",
    "replication",
    "next_id",
    "members",
    "given_up",
    "limits",
    "sections",
];

/// The data of a ring's features.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "Vec<Section>", into = "Vec<Section>")]
pub(super) struct Sections {
    /// The placements other than the default.
    pub placements: BTreeMap<NodeId, Placement>,
    /// The placements and tokens of the members whose new side differs: those that a rebalance moves, and replacements.
    pub targets: BTreeMap<NodeId, (Placement, Vec<Slot>)>,
}

/// A tag and its content. An empty section is omitted.
type Section = (u8, Vec<u8>);

const PLACEMENTS_TAG: u8 = 1;
const TARGETS_TAG: u8 = 2;

impl From<Sections> for Vec<Section> {
    fn from(Sections { placements, targets }: Sections) -> Self {
        fn section(tag: u8, content: &BTreeMap<NodeId, impl Serialize>) -> Option<Section> {
            let encode = || postcard::to_stdvec(content).expect("encoding into a Vec cannot fail");
            (!content.is_empty()).then(|| (tag, encode()))
        }
        section(PLACEMENTS_TAG, &placements)
            .into_iter()
            .chain(section(TARGETS_TAG, &targets))
            .collect()
    }
}

impl TryFrom<Vec<Section>> for Sections {
    type Error = &'static str;

    fn try_from(encoded: Vec<Section>) -> Result<Self, Self::Error> {
        let mut sections = Self::default();
        let malformed = |_| "a section of the ring is malformed";
        for (tag, content) in encoded {
            match tag {
                PLACEMENTS_TAG => {
                    sections.placements = canonical::decode(&content).map_err(malformed)?
                }
                TARGETS_TAG => sections.targets = canonical::decode(&content).map_err(malformed)?,
                _ => return Err("the ring has a section of a later release"),
            }
        }
        Ok(sections)
    }
}

impl Serialize for RingValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let has_sections = self.policy.has(Feature::Sections);
        let count = FIELDS.len() - usize::from(!has_sections);
        let mut fields = serializer.serialize_struct("RingValue", count)?;
        fields.serialize_field("cluster", &self.cluster)?;
        fields.serialize_field("epoch", &self.epoch)?;
        fields.serialize_field("size", &self.size)?;
        fields.serialize_field("replication", &self.policy)?;
        fields.serialize_field("next_id", &self.next_id)?;
        fields.serialize_field("members", &self.members)?;
        fields.serialize_field("given_up", &self.given_up)?;
        fields.serialize_field("limits", &self.limits)?;
        if has_sections {
            fields.serialize_field("sections", &self.sections)?;
        }
        fields.end()
    }
}

impl<'de> Deserialize<'de> for RingValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_struct("RingValue", FIELDS, RingVisitor)
    }
}

/// Reads the sections only if the policy announces them.
struct RingVisitor;

impl<'de> Visitor<'de> for RingVisitor {
    type Value = RingValue;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a ring")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<RingValue, A::Error> {
        let (cluster, epoch, size, policy, next_id, members, given_up, limits) =
            Deserialize::deserialize(SeqAccessDeserializer::new(&mut fields))?;
        let sections = if Policy::has(policy, Feature::Sections) {
            fields.next_element()?.ok_or(A::Error::missing_field("sections"))?
        } else {
            Sections::default()
        };
        Ok(RingValue { cluster, epoch, size, policy, next_id, members, given_up, limits, sections })
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<RingValue, A::Error> {
        RingValue::deserialize(MapAccessDeserializer::new(fields)).map(RingValue::normalized)
    }
}

impl RingValue {
    /// Returns the value of a cluster's first ring, with the default limits.
    pub fn first(
        cluster: ClusterId,
        members: BTreeMap<NodeId, Member>,
        replication: usize,
        size: u16,
    ) -> Self {
        let next_id = members.keys().max().map_or(NodeId(1), |id| NodeId(id.0 + 1));
        let epoch = Epoch(1);
        let policy = Policy::new(replication);
        Self {
            cluster,
            epoch,
            size,
            policy,
            next_id,
            members,
            given_up: Vec::new(),
            limits: Limits::default(),
            sections: Sections::default(),
        }
    }

    /// Drops default placements and what concerns former members from the sections, and announces the rest in the
    /// policy.
    pub fn normalized(mut self) -> Self {
        let Sections { placements, targets } = &mut self.sections;
        placements.retain(|id, it| self.members.contains_key(id) && it != Placement::DEFAULT);
        targets.retain(|id, _| self.members.contains_key(id));
        if self.sections != Sections::default() {
            self.policy = self.policy.with(Feature::Sections);
        }
        self
    }

    pub fn is_joint(&self) -> bool {
        let is_changing = |member: &Member| member.state != MemberState::Active;
        !self.sections.targets.is_empty() || self.members.values().any(is_changing)
    }

    /// Returns the members on one side, in the order of their ids.
    pub fn seats(&self, side: Side) -> impl Iterator<Item = Seat<'_>> + Clone {
        let Sections { placements, targets } = &self.sections;
        self.members.iter().filter(move |(_, member)| member.state.is_on(side)).map(
            move |(id, member)| {
                let (placement, tokens) = match targets.get(id).filter(|_| side == Side::New) {
                    Some((placement, tokens)) => (placement, tokens),
                    None => (placements.get(id).unwrap_or(Placement::DEFAULT), &member.tokens),
                };
                Seat { id: *id, placement, tokens }
            },
        )
    }

    pub fn check(&self) -> Result<(), RingError> {
        let limit = MAX_MEMBERS.min(usize::from(self.size));
        if self.members.len() > limit {
            let given = self.members.len();
            return Err(RingError::TooManyMembers { given, limit, size: self.size });
        }

        // Leave headroom, so that later epochs cannot overflow.
        if self.epoch > MAX_EPOCH {
            return Err(RingError::Epoch(self.epoch));
        }
        if self.limits.key > Limits::MAX.key || self.limits.value > Limits::MAX.value {
            return Err(RingError::Limits(self.limits));
        }
        if self.given_up.len() > knob!(MAX_CANCELLED_JOINS) {
            return Err(RingError::GivenUp);
        }

        // Each slot needs a replica on both sides.
        let has = |in_set: fn(MemberState) -> bool| self.members.values().any(|m| in_set(m.state));
        if !has(MemberState::is_old) || !has(MemberState::is_new) {
            return Err(RingError::NoMembers);
        }
        if let Some(id) = self.members.keys().find(|id| **id >= self.next_id || !id.is_valid()) {
            return Err(RingError::Id(*id));
        }

        let replication = self.policy.factor();
        let members = self.members.len();
        if replication == 0 || replication > MAX_MEMBERS {
            return Err(RingError::Replication { replication, members });
        }

        let Sections { placements, targets } = &self.sections;
        if let Some(id) =
            placements.keys().chain(targets.keys()).find(|id| !self.members.contains_key(id))
        {
            return Err(RingError::Id(*id));
        }

        // The members' own tokens are distinct. A target may repeat the tokens of a member that leaves, so the new side
        // is checked separately.
        self.check_tokens(self.members.iter().map(|(id, member)| (*id, &member.tokens[..])))?;
        if !targets.is_empty() {
            self.check_tokens(self.seats(Side::New).map(|seat| (seat.id, seat.tokens)))?;
        }
        Ok(())
    }

    fn check_tokens<'a>(
        &self,
        members: impl Iterator<Item = (NodeId, &'a [Slot])>,
    ) -> Result<(), RingError> {
        let max_tokens =
            if self.policy.has(Feature::Sections) { MAX_WEIGHTED_TOKENS } else { MAX_TOKENS };
        let mut taken = vec![false; usize::from(self.size)];
        let mut take = |token: &Slot| {
            let slot = taken.get_mut(usize::from(token.0));
            slot.is_some_and(|taken| !std::mem::replace(taken, true))
        };

        for (id, tokens) in members {
            // Each token costs a replica lookup, so an unbounded number would let a peer's ring keep this node busy.
            if tokens.len() > max_tokens {
                return Err(RingError::TooManyTokens(id));
            }
            if tokens.is_empty() || !tokens.iter().all(&mut take) {
                return Err(RingError::Tokens(id));
            }
        }
        Ok(())
    }
}
