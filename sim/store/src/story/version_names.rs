//! Short names for versions: `v3@n2` is the third-oldest version of its key, issued by n2.
//!
//! Two versions tie if they have the same physical time. The names would hide a tie, or a version that was issued twice, so
//! they then include the timestamp: `v3@n2 (t=20.000)`.

use std::collections::{BTreeMap, BTreeSet};

use kv::core::record::{Record, Version};
use sim_engine::low_level::{
    annotation::Annotation,
    text::{TIED, quoted},
};

use crate::{
    system::{Happened, Verdict, version},
    text::{
        as_text::AsText as _,
        entries,
        messages::records,
        versions::{find_versions, format_timestamp, format_version},
    },
};

/// The versions that appear in a run.
pub struct VersionNames {
    /// The versions of each key, oldest first.
    versions: BTreeMap<String, Vec<Version>>,
    /// Each key and version that was issued for two values.
    reused: BTreeSet<(String, Version)>,
}

/// The versions found so far.
#[derive(Default)]
struct Found {
    /// The versions of each key.
    versions: BTreeMap<String, BTreeSet<Version>>,
    /// The first value of each key and version.
    values: BTreeMap<(String, Version), String>,
    /// Each key and version that has also appeared with another value.
    reused: BTreeSet<(String, Version)>,
}

impl Found {
    /// Adds a version of a key. `value` is `None` for a tombstone, or if it is not known.
    fn add(&mut self, key: &str, version: Version, value: Option<&str>) {
        self.versions.entry(key.to_string()).or_default().insert(version);

        let Some(value) = value else { return };
        let id = (key.to_string(), version);
        let first = self.values.entry(id.clone()).or_insert_with(|| value.to_string());
        if first != value {
            self.reused.insert(id);
        }
    }

    /// Adds the versions of the violation's key in the journals and the final state of the nodes.
    fn add_stored(&mut self, verdict: &Verdict, key: &str) {
        for (_at_us, event) in &verdict.told {
            if let Some(Annotation::Append { text, .. }) = Annotation::of(event)
                && let Some(version) = version_of_entry(&text)
                && entries::touches(&text, key)
            {
                self.add(key, version, None);
            }
        }

        for record in verdict.held.iter().filter_map(|(_node, held)| held.record.as_ref()) {
            self.add(key, record.version, None);
        }
    }
}

impl VersionNames {
    /// Collects the versions from the history, the messages, and the journals and final state of the nodes.
    pub fn new(verdict: &Verdict) -> Self {
        let mut found = Found::default();
        for op in &verdict.history {
            if let Some(version) = version(op) {
                // Neither a read nor a delete writes a value.
                let written_value = op.action.written().flatten();
                found.add(op.action.key(), version, written_value);
            }
        }

        // The events of the story include the messages that were sent.
        for (_at_us, event) in &verdict.told {
            let Happened::Sent(_, _, _, message, _) = event else { continue };
            for (key, record) in records(&message.body) {
                let value = record.value.as_ref().map(|value| value.as_str());
                found.add(key.as_str(), record.version, value);
            }
        }

        if let Some(key) = verdict.violation.as_ref().and_then(|violation| violation.key.as_ref()) {
            found.add_stored(verdict, key);
        }

        let versions = found.versions.into_iter().map(|(key, all)| (key, Vec::from_iter(all)));
        Self { versions: versions.collect(), reused: found.reused }
    }

    /// Returns the short name of a version of a key.
    pub fn version(&self, key: &str, version: Version) -> String {
        let all = self.versions.get(key).map_or(&[][..], Vec::as_slice);
        // Without a match, the version appears nowhere else in the story.
        let Ok(index) = all.binary_search(&version) else { return format_version(version) };

        // The versions are sorted, so only the two neighbors need to be compared for a tie.
        let previous = index.saturating_sub(1);
        let next = (index + 1).min(all.len() - 1);
        let neighbors = &all[previous..=next];
        let ties = |other: &Version| {
            *other != version && other.timestamp.micros() == version.timestamp.micros()
        };

        let name = format!("v{}@{}", index + 1, version.node);
        if neighbors.iter().any(ties) || self.reused.contains(&(key.to_string(), version)) {
            format!("{name}{TIED}(t={})", format_timestamp(version.timestamp))
        } else {
            name
        }
    }

    /// Describes a record of a key.
    pub fn record(&self, key: &str, record: Option<&Record>) -> String {
        let Some(record) = record else { return "nothing".into() };
        let version = self.version(key, record.version);
        match &record.value {
            Some(value) => format!("{} {version}", quoted(value.as_str())),
            None => format!("tombstone {version}"),
        }
    }

    /// Replaces each version of the key in `text`, as [`format_version`] formats it, with its short name.
    pub fn abbreviate(&self, key: &str, text: &str) -> String {
        let mut text = text.to_string();
        // Replace from the end, so that the earlier ranges stay valid.
        for (range, version) in find_versions(&text).into_iter().rev() {
            if self.versions.get(key).is_some_and(|all| all.binary_search(&version).is_ok()) {
                text.replace_range(range, &self.version(key, version));
            }
        }
        text
    }
}

/// Returns the version with which the description of a journal entry ends, if any.
pub fn version_of_entry(description: &str) -> Option<Version> {
    let (range, version) = find_versions(description).pop()?;
    (range.end == description.len()).then_some(version)
}
