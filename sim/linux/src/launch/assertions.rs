//! The messages of Antithesis's open SDKs, in version 1.1 of their protocol.

use std::{
    collections::BTreeSet,
    sync::{Mutex, PoisonError},
};

use harness::{
    Violation,
    guest::{CONFIGURATION, Machine, own_property},
    low_level::text::{excerpt, one_line},
};
use serde::Deserialize;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::lax_json::repaired;
use crate::supervision::SDK_FILE;

/// The maximum number of distinct assertions of a role, in all its runs.
const MAX_ASSERTIONS: usize = 4_096;

/// A line of the SDK's file. Other keys are guidance for a search, or the user's own events.
#[derive(Deserialize)]
struct SdkLine {
    antithesis_assert: Option<Assertion>,
    antithesis_setup: Option<Value>,
    antithesis_error: Option<Value>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum AssertType {
    Always,
    Sometimes,
    Reachability,
}

#[derive(Deserialize)]
struct Assertion {
    message: String,
    assert_type: AssertType,
    /// Whether it has been evaluated. Otherwise this is an entry of the catalog, whose condition means nothing.
    hit: bool,
    must_hit: bool,
    /// Python's SDK passes on any value.
    condition: Value,
    #[serde(default)]
    details: Value,
    #[serde(default)]
    location: Value,
}

impl Assertion {
    fn violation(&self, node: &str, what: &str) -> Violation {
        let mut text = format!("on {node}: the assertion {what}");
        if let Some(file) = self.location["file"].as_str() {
            text += &format!(
                " at {}",
                excerpt(format!("{file}:{}", self.location["begin_line"]).as_bytes())
            );
        }
        if !self.details.is_null() && self.details != json!({}) {
            text += &format!(", with {}", excerpt(self.details.to_string().as_bytes()));
        }
        Violation::new(own_property(&self.message), one_line(&text))
    }
}

/// The assertions that the nodes of a role have reported.
#[derive(Default)]
pub struct Catalog(Mutex<BTreeSet<String>>);

impl Catalog {
    /// Acts on a line of a node, and returns whether it announces the end of a set-up.
    pub fn read(
        &self,
        line: &[u8],
        node: &str,
        machine: &mut Machine<'_>,
    ) -> Result<bool, Violation> {
        if line.trim_ascii().is_empty() {
            return Ok(false);
        }

        let parsed =
            serde_json::from_slice(line).or_else(|_| serde_json::from_str(&repaired(line)));
        let message: SdkLine = parsed.map_err(|error| {
            if error.is_eof() {
                return cut_off(line, node);
            }

            let error = excerpt(error.to_string().as_bytes());
            Violation::new(
                CONFIGURATION,
                format!(
                    "{node} has written an invalid line to {SDK_FILE} ({error}): {}",
                    excerpt(line)
                ),
            )
        })?;
        if let Some(assertion) = message.antithesis_assert {
            self.evaluate(&assertion, node, machine)?;
        }
        if message.antithesis_error.is_some() {
            let message = format!(
                "the SDK of {node} has written an error to {SDK_FILE}, and may have dropped assertions: {}",
                excerpt(line)
            );
            return Err(Violation::new(CONFIGURATION, message));
        }

        // Older scripts write the status in place of the object.
        Ok(message
            .antithesis_setup
            .is_some_and(|setup| setup == "complete" || setup["status"] == "complete"))
    }

    fn evaluate(
        &self,
        assertion: &Assertion,
        node: &str,
        machine: &mut Machine<'_>,
    ) -> Result<(), Violation> {
        let Assertion { assert_type, hit, must_hit, .. } = *assertion;
        let falsy =
            [json!(false), json!(null), json!(0), json!(0.0), json!(""), json!([]), json!({})];
        // A script may quote its condition.
        let condition = !falsy.contains(&assertion.condition) && assertion.condition != "false";

        let (kind, is_reached) = match assert_type {
            AssertType::Always if hit && !condition => {
                return Err(assertion.violation(node, "is false"));
            }
            AssertType::Reachability if hit && !must_hit => {
                return Err(assertion.violation(node, "of unreachable code is reached"));
            }
            _ if !hit && !must_hit => return Ok(()),
            AssertType::Always => ("always", hit),
            AssertType::Sometimes => ("sometimes", hit && condition),
            AssertType::Reachability => ("reachable", hit),
        };

        let name = format!("{kind} {:?}", excerpt(assertion.message.as_bytes()));
        let mut names = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if names.len() == MAX_ASSERTIONS && !names.contains(&name) {
            let message = format!(
                "{node} has more than {MAX_ASSERTIONS} distinct assertions, such as {name}; keep values in their details"
            );
            return Err(Violation::new(CONFIGURATION, message));
        }
        names.insert(name.clone());

        // An assertion marks a step that its author finds interesting, and so a target for faults.
        if is_reached {
            machine.mark(xxh3_64(name.as_bytes()));
        }
        machine.cover(name, is_reached);
        Ok(())
    }
}

/// Returns the error for a line that its process has never completed.
pub fn cut_off(line: &[u8], node: &str) -> Violation {
    let message = format!(
        "{node} has written a line to {SDK_FILE} that is cut off; write each message as one line, and flush it: {}",
        excerpt(line)
    );
    Violation::new(CONFIGURATION, message)
}

/// Returns whether a line is the one in which Python's SDK names its file on the standard output.
pub(crate) fn is_announcement(line: &[u8]) -> bool {
    line.trim_ascii_end()
        .strip_suffix(b"\"")
        .is_some_and(|line| line.ends_with(SDK_FILE.as_bytes()))
}

/// Removes such lines from an output that carries results.
pub fn without_announcements(output: &[u8]) -> Vec<u8> {
    let lines = output.split_inclusive(|byte| *byte == b'\n');
    Vec::from_iter(lines.filter(|line| !is_announcement(line))).concat()
}
