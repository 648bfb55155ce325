//! Edits of the arguments that a user has given to a runner.

use super::tool::is_flag;

/// Removes some flags. The value of one of `options` follows after `=`, or is the next word unless that is a flag.
pub(super) fn without_flags(
    arguments: &[String],
    switches: &[&str],
    options: &[&str],
) -> Vec<String> {
    let mut kept = Vec::new();
    let mut words = arguments.iter().peekable();
    while let Some(word) = words.next() {
        if options.contains(&word.as_str()) {
            words.next_if(|value| !value.starts_with('-'));
        } else if !is_flag(word, options) && !is_flag(word, switches) {
            kept.push(word.clone());
        }
    }
    kept
}
