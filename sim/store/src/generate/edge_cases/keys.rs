//! Unusual keys, and keys that all share a slot.

use std::collections::BTreeMap;

use sim_engine::Random;

use crate::scenario::{Scenario, conditional::conditional_key};

/// Keys that code may mishandle. A *hash tag* is the text between the first `{` and the next `}`, and decides the slot.
const UNUSUAL_KEYS: [&str; 22] = [
    // Braces that form no hash tag, or an empty one.
    "{",
    "}",
    "{}",
    "}{",
    "{}{a}",
    "{}a}",
    // A hash tag among further braces.
    "{{a}}",
    "}{a}",
    "{a}{",
    "a{b}{c}",
    // An unclosed tag, which is a prefix of the next key.
    "{a",
    // Nothing but a tag.
    "{a}",
    "{é}",
    // Terminators and separators.
    "\0",
    "\0\0",
    "\r\n",
    " ",
    // The syntax of patterns.
    "*",
    "[a",
    "\\",
    // The last characters of ASCII and of Unicode.
    "\u{7f}",
    "\u{10ffff}",
];

/// Gives each key a different unusual name. Once the names run out, the remaining keys keep theirs.
pub(super) fn make_unusual(scenario: &mut Scenario, random: &mut Random) {
    let mut unused = UNUSUAL_KEYS.map(String::from).to_vec();
    // The limit counts characters, so these have the most bytes.
    let max_length = scenario.cluster.config.limits.key;
    unused.extend(["é", "\u{10ffff}"].map(|letter| letter.repeat(max_length)));

    rename(scenario, |_, is_conditional| {
        if unused.is_empty() {
            return None;
        }
        let index = random.random_range(0..unused.len());
        let name = unused.swap_remove(index);
        if !is_conditional {
            return Some(name);
        }

        // The prefix may make the key too long.
        let key = conditional_key(name);
        if key.chars().count() <= max_length { Some(key) } else { None }
    });
}

/// Moves all keys to one slot, so that plain writes and the conditional commands on several keys meet in one register.
pub(super) fn share_one_slot(scenario: &mut Scenario) {
    rename(scenario, |number, is_conditional| {
        let name = format!("{{shared}}{number}");
        Some(if is_conditional { conditional_key(name) } else { name })
    });
}

/// Renames each key for which `new_name` has a name, which must be unique. It gets the key's number, and whether the key is one
/// of conditional commands.
fn rename(scenario: &mut Scenario, mut new_name: impl FnMut(usize, bool) -> Option<String>) {
    // Maps each key seen so far to its new name, or to `None` if it keeps the old one.
    let mut names = BTreeMap::new();
    for operation in &mut scenario.operations {
        let is_conditional = operation.action.is_conditional();
        let key = operation.action.key_mut();
        let number = names.len();

        let name = names.entry(key.clone()).or_insert_with(|| new_name(number, is_conditional));
        if let Some(name) = name {
            key.clone_from(name);
        }
    }
}
