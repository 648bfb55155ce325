//! Short names for versions: `v3@n2` is the third-oldest version of its key, issued by n2.

use crate::text::as_text::AsText as _;
use std::collections::{BTreeMap, BTreeSet};

use kv::core::record::{Record, Version};

use harness::text::quoted;

use crate::{
    system::{Happened, Verdict, version},
    text::{messages::records, versions::format_version},
};

/// The versions of each key that appear in a run, oldest first.
pub struct VersionNames(BTreeMap<String, Vec<Version>>);

impl VersionNames {
    /// Collects the versions from the history, the messages and the final state of the nodes.
    pub fn new(verdict: &Verdict) -> Self {
        let mut all: BTreeMap<String, BTreeSet<Version>> = BTreeMap::new();
        let mut add = |key: &str, version| {
            match all.get_mut(key) {
                Some(versions) => versions.insert(version),
                None => all.entry(key.to_string()).or_default().insert(version),
            };
        };
        for op in &verdict.history {
            if let Some(version) = version(op) {
                add(op.action.key(), version);
            }
        }
        for (_, happened) in &verdict.told {
            if let Happened::Sent(_, _, _, message, _) = happened {
                records(&message.body)
                    .into_iter()
                    .for_each(|(key, record)| add(key.as_str(), record.version));
            }
        }
        if let Some(key) = verdict.violation.as_ref().and_then(|violation| violation.key.as_ref()) {
            let held = verdict.held.iter().filter_map(|(_, held)| held.record.as_ref());
            held.for_each(|record| add(key, record.version));
        }
        let sorted = |(key, versions): (String, BTreeSet<Version>)| {
            (key, versions.into_iter().collect::<Vec<Version>>())
        };
        Self(all.into_iter().map(sorted).collect())
    }

    /// Returns the short name of a version of a key.
    pub fn version(&self, key: &str, version: Version) -> String {
        let index = self.0.get(key).and_then(|all| all.binary_search(&version).ok());
        match index {
            Some(index) => format!("v{}@{}", index + 1, version.node),
            // The version appears nowhere else in the story.
            None => format_version(version),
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
        let mut all: Vec<(String, String)> = (self.0.get(key).into_iter().flatten())
            .map(|version| (format_version(*version), self.version(key, *version)))
            .collect();
        // Longest first, because one may be a prefix or suffix of another.
        all.sort_by_key(|(long, _)| std::cmp::Reverse(long.len()));
        all.iter().fold(text.to_string(), |text, (long, short)| text.replace(long, short))
    }
}
