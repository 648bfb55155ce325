//! System-specific formatting for stories (failure traces).

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::timeline::selector::Selector;
use crate::{
    input::scenario::Action as _,
    interface::system::{RecordedOperationOf, ScenarioOf},
    run::{Verdict, property::HasProperties},
};

/// A system whose runs can be printed as stories.
pub trait HasNarrator: HasProperties {
    /// The formatter. Use [`Plain`] if the `Debug` output of the system's values is readable enough.
    type Narrator: Narrator<Self>;
    /// The noun for one administrative operation, in a story's header.
    const CHANGE: &str = "change";
    /// The phrase that follows the stale node's name in a story's header.
    const BEHIND: &str = "is kept stale until the faults are healed";

    /// Returns the selector of the story, if the cluster's style is that of causes.
    #[doc(hidden)]
    fn selector(_: &ScenarioOf<Self>) -> Option<&'static dyn Selector> {
        None
    }

    /// Returns the label of a property in a story, such as its number followed by a descriptive name.
    fn property_label(property: &str) -> String {
        property.to_string()
    }

    /// Converts a node's final state to JSON.
    fn held_json(node: u32, held: &Self::Held) -> Value {
        let _ = held;
        json!({ "node": node })
    }

    /// Converts an operation's result to JSON.
    fn answer_json(answer: &Self::Answer) -> Value {
        json!(format!("{answer:?}"))
    }
}

/// A message that a story may show, with its delivery status.
pub struct Message<'a, M> {
    /// The sender.
    pub from: u32,
    /// The receiver.
    pub to: u32,
    /// The message itself.
    pub message: &'a M,
    /// Whether the message was delivered.
    pub arrives: bool,
    /// Whether a script controls the run, in which case every step should be shown.
    pub is_scripted: bool,
}

/// A formatter of a system's values for stories.
pub trait Narrator<S: HasProperties>: Sized {
    /// Creates the formatter for one run.
    fn new(verdict: &Verdict<S>) -> Self;

    /// Like [`Narrator::new`], for a formatter that depends on the cluster.
    #[doc(hidden)]
    fn for_cluster(_: &S::Setup, verdict: &Verdict<S>) -> Self {
        Self::new(verdict)
    }

    /// Returns the system's own words for an operation that has not succeeded.
    #[doc(hidden)]
    fn error_of(&self, _: &RecordedOperationOf<S>) -> Option<&str> {
        None
    }

    /// Returns the legend of a story about `key`.
    fn legend(&self, key: &str) -> Option<String> {
        Some(format!("The key is {key:?}; > marks the operations that show the violation."))
    }

    /// Returns more operations to show with the `marked` ones, such as the writes of the values that they read.
    fn related(&self, verdict: &Verdict<S>, marked: &BTreeSet<usize>) -> BTreeSet<usize> {
        let _ = (verdict, marked);
        BTreeSet::new()
    }

    /// Returns whether a property concerns the nodes' final state, so that the story must continue to the end of the
    /// run.
    fn is_about_the_end(&self, property: &str) -> bool {
        let _ = property;
        false
    }

    /// Formats a client action. `with_key` is false if the story covers a single key.
    fn action(&self, action: &S::Action, with_key: bool) -> String {
        let _ = with_key;
        format!("{action:?}")
    }

    /// Formats the result of a successful operation.
    fn answer(&self, operation: &RecordedOperationOf<S>, answer: &S::Answer) -> String {
        let _ = operation;
        format!("ok {answer:?}")
    }

    /// Formats an administrative request to a node. Returns the line's label and text.
    fn change(&self, node: u32, change: &S::Change) -> (&'static str, String) {
        ("change", format!("operator -> n{node}: {change:?}"))
    }

    /// Observes a message that was sent `at` microseconds into the run.
    fn sent(&mut self, verdict: &Verdict<S>, at: u64, from: u32, message: &S::Message) {
        let _ = (verdict, at, from, message);
    }

    /// Formats a message, or returns `None` to omit it as irrelevant.
    fn message(
        &mut self,
        verdict: &Verdict<S>,
        message: &Message<'_, S::Message>,
    ) -> Option<String> {
        let _ = verdict;
        Some(S::show_message(message.message))
    }

    /// Formats a message that [`Narrator::message`] omits, but whose fate (whether and when it is delivered) causes the
    /// failure.
    fn necessary_message(&self, verdict: &Verdict<S>, message: &Message<'_, S::Message>) -> String {
        let _ = verdict;
        S::show_message(message.message)
    }

    /// Rewrites a journal entry, given as [`System::show_entry`](crate::low_level::system::System::show_entry) formats
    /// it, or returns `None` to omit it. If any entry contains the story's key in quotes, only such entries are passed
    /// to this method.
    fn entry(&self, text: &str) -> Option<String> {
        Some(text.to_string())
    }

    /// Returns how many of the system's own lines with this label a story keeps, the latest first. The default, `None`,
    /// keeps all.
    fn max_lines(&self, label: &str) -> Option<usize> {
        let _ = label;
        None
    }

    /// Formats a node's final state for `key`.
    fn held(&self, key: &str, held: &S::Held) -> String {
        let _ = (key, held);
        String::new()
    }

    /// Rewrites the description of a violation to use the story's short names.
    fn named(&self, key: &str, text: &str) -> String {
        let _ = key;
        text.to_string()
    }
}

/// The default narrator, which uses `Debug` formatting.
pub struct Plain;

impl<S: HasProperties> Narrator<S> for Plain {
    fn new(_: &Verdict<S>) -> Self {
        Plain
    }
}

/// Returns whether an operation accesses the story's key. Always true if the story has no key.
pub(crate) fn is_about<S: HasProperties>(
    operation: &RecordedOperationOf<S>,
    key: Option<&str>,
) -> bool {
    key.is_none_or(|key| operation.action.key() == key)
}
