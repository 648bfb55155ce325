//! The tags and texts of a page.

use std::collections::BTreeMap;

use html5gum::{DefaultEmitter, StartTag, Token, Tokenizer};

/// Returns the tokens of a page, with their places in it. The content of a script is text.
pub(super) fn tokens(body: &[u8]) -> impl Iterator<Item = Token<usize>> {
    let mut emitter = DefaultEmitter::new_with_span();
    emitter.naively_switch_states(true);
    Tokenizer::new_with_emitter(body, emitter).flatten()
}

/// Returns the decoded attributes of a tag, by their names in lower case.
pub(super) fn attributes(tag: &StartTag<usize>) -> BTreeMap<String, String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    tag.attributes.iter().map(|(name, value)| (text(name), text(value))).collect()
}
