//! Descriptions of journal entries, for stories and reports.

use kv::core::{conditional::Register, env::Entry, record::Record, types::Key};
use sim_engine::low_level::text::quoted;

use super::{
    as_text::AsText as _,
    versions::{format_timestamp, format_version},
};

/// The maximum number of keys that a description lists.
const MAX_KEYS: usize = 64;

/// Describes an entry. Keys appear in full and in quotes, and a version comes last.
pub fn entry(entry: &Entry) -> String {
    match entry {
        Entry::Opened(incarnation) => format!("incarnation {}", incarnation.0),
        Entry::Member(node) => format!("member id {node}"),
        Entry::ClockFloor(floor) => format!("clock floor {}", format_timestamp(*floor)),
        Entry::Record(key, Record { version, value }) => {
            let value = value.as_ref().map_or("tombstone".into(), |value| quoted(value.as_str()));
            format!("{:?} = {value} {}", key.as_str(), format_version(*version))
        }
        Entry::Dropped(_, keys) => format!("drop after handover: {}", list(keys)),
        Entry::Ring(ring) => format!("ring {}", ring.epoch().0),
        Entry::Acceptor(epoch, _) => format!("Paxos state for the ring after {}", epoch.0),
        Entry::Collected(_, horizon, keys) => {
            format!("tombstone GC up to t={}: {}", format_timestamp(*horizon), list(keys))
        }
        Entry::Hint(node, key, hint) => {
            format!("hint for {node}: {:?} {}", key.as_str(), format_version(hint.version()))
        }
        Entry::HintsDropped(node, keys) => format!("end of hints for {node}: {}", list(keys)),
        Entry::Register(_) if let Some((slot, _)) = Register::from_entry(entry) => {
            format!("register of slot {}", slot.0)
        }
        Entry::Correction(_) => "correction of the clocks".into(),
        other => format!("{other:?}"),
    }
}

/// Returns whether the entry with this description touches a key.
pub fn touches(description: &str, key: &str) -> bool {
    let key = format!("{key:?}");
    if description.starts_with('"') {
        // The value of another key's record may look like this key.
        description.starts_with(&key)
    } else {
        description.contains(&key)
    }
}

fn list(keys: &[Key]) -> String {
    let shown: Vec<String> =
        keys.iter().take(MAX_KEYS).map(|key| format!("{:?}", key.as_str())).collect();
    match keys.len() {
        0 => "no key".into(),
        1..=MAX_KEYS => shown.join(", "),
        count => format!("{} and {} more", shown.join(", "), count - MAX_KEYS),
    }
}

#[cfg(test)]
mod tests {
    use kv::core::{
        record::Version,
        types::{NodeId, Slot, Value},
    };

    use super::*;
    use crate::text::versions::true_time;

    #[test]
    fn entries_touch_their_keys_but_not_their_values() {
        let version = Version { timestamp: true_time(1_500), node: NodeId(2) };
        let record = Record { version, value: Some(Value::trusted("b")) };
        let record = entry(&Entry::Record(Key::trusted("a"), record));
        assert_eq!(record, r#""a" = "b" 1.500@n2"#);
        assert_eq!(["a", "b"].map(|key| touches(&record, key)), [true, false]);

        let purge = entry(&Entry::Collected(Slot(0), true_time(2_000), vec![Key::trusted("ab")]));
        assert_eq!(purge, r#"tombstone GC up to t=2.000: "ab""#);
        assert_eq!(["ab", "a"].map(|key| touches(&purge, key)), [true, false]);
    }
}
