//! The verdict of a run without a violation. If a part of its plan has not happened, it proves less, and must state that.

use serde::Serialize;

use crate::{
    events::annotation::Annotation,
    input::fault::FaultKind,
    run::{Verdict, property::HasProperties},
    util::text::{TIED, count, ms},
};

/// The omissions that a verdict lists. A scenario that is not shrunk may have dozens, and its story must fit a screen.
const MAX_LISTED: usize = 4;

/// A part of a plan that has not happened, in words.
#[derive(Serialize)]
pub struct Omitted {
    at_us: u64,
    what: String,
    reason: String,
    #[serde(skip)]
    pub fault: Option<FaultKind>,
}

impl Omitted {
    pub fn line(&self) -> String {
        format!("at {}{TIED}ms, {}: {}", ms(self.at_us), self.what, self.reason)
    }
}

/// Returns the parts of a run's plan that have not happened, the most important first.
pub fn omitted<S: HasProperties>(verdict: &Verdict<S>) -> Vec<Omitted> {
    // They are the last events.
    let mut omitted = Vec::<Omitted>::new();
    for (_, event) in verdict.told.iter().rev() {
        match (Annotation::of(event), omitted.last_mut()) {
            (Some(Annotation::Omission { at_us, what, reason }), _) => {
                omitted.push(Omitted { at_us, what, reason, fault: None });
            }
            (Some(Annotation::OmittedFault(kind)), Some(part)) => part.fault = Some(kind),
            _ => break,
        }
    }
    omitted.reverse();
    omitted
}

/// Returns the lines of the verdict of a pass. All but the first are indented.
pub(super) fn pass_lines<S: HasProperties>(verdict: &Verdict<S>) -> Vec<String> {
    let omitted = omitted(verdict);
    if omitted.is_empty() {
        return vec!["all properties held".into()];
    }

    let parts = count(omitted.len(), "part");
    let mut lines =
        vec![format!("no property failed, but {parts} of the scenario did NOT HAPPEN:")];
    lines.extend(omitted.iter().take(MAX_LISTED).map(|part| format!("  {}", part.line())));
    if let rest @ 1.. = omitted.len().saturating_sub(MAX_LISTED) {
        lines.push(format!("  and {rest} more, which `replay --json` lists"));
    }
    lines
}
