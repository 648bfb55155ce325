//! The lines under `not checked`, each with the kind by which a short summary chooses among them.

use std::collections::BTreeMap;

use sim_engine::{
    record::tally::Tally,
    util::{sort, text},
};

use crate::{
    node::role::RoleOptions,
    verdict::escapes::{self, NOT_CHECKED},
};

/// The maximum number of roles that a line names. The counters in the JSON have each.
const MAX_NAMED_ROLES: usize = 8;

/// The source of a gap, in the order of importance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GapKind {
    /// Work whose result no run has waited for, and which may have failed.
    Unfinished,
    /// An omission in the description of the test.
    Description,
    /// A part of the test that this sweep has not reached.
    Coverage,
    /// A call that a node was refused, or an act beyond the simulation's control.
    Report,
    /// A limit of the search, or a further option. Most tests have the same.
    General,
}

/// A line under `not checked`.
#[derive(Clone, Debug)]
pub struct Gap {
    /// Its source.
    pub kind: GapKind,
    /// The line, in words for people.
    pub text: String,
}

impl GapKind {
    /// Creates a gap of this kind.
    pub fn gap(self, text: impl Into<String>) -> Gap {
        Gap { kind: self, text: text.into() }
    }

    /// Creates a gap of this kind for each text.
    pub fn gaps(self, texts: impl IntoIterator<Item: Into<String>>) -> Vec<Gap> {
        texts.into_iter().map(|text| self.gap(text)).collect()
    }
}

/// Returns the gaps that runs have reported. Equal ones of several roles share a line, and follow the more specific ones.
pub(super) fn reported(tally: &Tally, roles: &[RoleOptions]) -> Vec<Gap> {
    let unfinished = escapes::final_gaps(tally);
    let mut gaps = Vec::new();
    let mut reporters = BTreeMap::<_, Vec<&str>>::new();

    for line in tally.checks().filter_map(|(name, _)| name.strip_prefix(NOT_CHECKED)) {
        // A node's report begins with its role.
        let report =
            line.split_once(": ").filter(|(name, _)| roles.iter().any(|role| role.name == *name));
        let Some((role, what)) = report else {
            gaps.push(GapKind::Coverage.gap(text::one_line(line)));
            continue;
        };
        let kind = if unfinished.contains(line) { GapKind::Unfinished } else { GapKind::Report };
        reporters.entry((kind, what)).or_default().push(role);
    }

    let mut reports = Vec::from_iter(reporters);
    sort::by_key(&mut reports, |((kind, _), names)| (*kind, names.len(), names[0]));
    for ((kind, what), names) in reports {
        gaps.push(kind.gap(format!("{}: {}", first_names(&names), text::one_line(what))));
    }
    gaps
}

/// Lists some names, and counts those that would make a line too long.
pub fn first_names(names: &[&str]) -> String {
    match names.split_at_checked(MAX_NAMED_ROLES) {
        Some((named, others @ [_, ..])) => {
            format!("{} and {} more", named.join(", "), others.len())
        }
        _ => names.join(", "),
    }
}
