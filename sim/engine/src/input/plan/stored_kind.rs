//! The form of a planned fault's kind in scenario format 2, which wraps a basic one: `Basic(Crash([1]))`, but `Kill([1])`.

use std::fmt;

use serde::{
    Deserialize, Deserializer, Serialize as _, Serializer,
    de::{
        DeserializeSeed, EnumAccess, IntoDeserializer as _, VariantAccess, Visitor,
        value::EnumAccessDeserializer,
    },
};

use crate::input::fault::FaultKind;

const TYPE_NAME: &str = "FaultKind";

pub(super) fn serialize<S: Serializer>(kind: &FaultKind, serializer: S) -> Result<S::Ok, S::Error> {
    if kind.is_basic() {
        serializer.serialize_newtype_variant(TYPE_NAME, 0, "Basic", kind)
    } else {
        kind.serialize(serializer)
    }
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<FaultKind, D::Error> {
    deserializer.deserialize_enum(TYPE_NAME, &[], KindVisitor)
}

#[derive(Deserialize)]
#[serde(field_identifier)]
enum Tag {
    Basic,
    Other(String),
}

struct KindVisitor;

impl<'de> Visitor<'de> for KindVisitor {
    type Value = FaultKind;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a kind of fault")
    }

    fn visit_enum<A: EnumAccess<'de>>(self, data: A) -> Result<FaultKind, A::Error> {
        match data.variant()? {
            (Tag::Basic, content) => content.newtype_variant(),
            (Tag::Other(name), content) => {
                FaultKind::deserialize(EnumAccessDeserializer::new(Variant { name, content }))
            }
        }
    }
}

/// A variant whose name has been read already.
struct Variant<V> {
    name: String,
    content: V,
}

impl<'de, V: VariantAccess<'de>> EnumAccess<'de> for Variant<V> {
    type Error = V::Error;
    type Variant = V;

    fn variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<(T::Value, V), V::Error> {
        let name = seed.deserialize(self.name.into_deserializer())?;
        Ok((name, self.content))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::plan::PlannedFault;

    fn text_of(kind: &str) -> String {
        format!("(at_us:1,for_us:2,kind:{kind})")
    }

    #[test]
    fn stored_kind_wraps_only_basic_kinds() {
        for (kind, stored) in [
            (FaultKind::Crash(vec![1]), "Basic(Crash([1]))"),
            (FaultKind::LongTail, "Basic(LongTail)"),
            (FaultKind::Clog(vec![1], vec![2]), "Clog([1],[2])"),
            (
                FaultKind::LateDuplicate { from: 1, to: 2, sent_us: 0 },
                "LateDuplicate(from:1,to:2,sent_us:0)",
            ),
        ] {
            let fault = PlannedFault::new(1, 2, kind);
            assert_eq!(ron::to_string(&fault).unwrap(), text_of(stored));
            assert_eq!(ron::from_str::<PlannedFault>(&text_of(stored)).unwrap(), fault);
        }
    }

    #[test]
    fn stored_kind_names_an_unknown_variant() {
        for stored in ["Kil([1])", "Basic(Kil([1]))"] {
            let error = ron::from_str::<PlannedFault>(&text_of(stored)).unwrap_err().to_string();
            assert!(error.contains("`Kil`"), "{error}");
        }
    }
}
