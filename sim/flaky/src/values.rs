//! The values of `--env` in the name of a test, as when it takes an address as its parameter. A file has a placeholder instead.

use std::{cmp::Reverse, env};

use crate::exec::target::Target;

/// A shorter value, such as `1` or `true`, is no secret, and is part of many names by chance.
const MIN_VALUE_BYTES: usize = 6;

/// Each placeholder with its value. The longest value is first, because it may contain another.
pub(super) struct Values(Vec<(String, String)>);

impl Values {
    pub(super) fn of(target: &Target) -> Self {
        let entry = |variable: &String| {
            let (name, value) = match variable.split_once('=') {
                Some((name, value)) => (name, value.to_owned()),
                None => (variable.as_str(), env::var(variable).ok()?),
            };
            (value.len() >= MIN_VALUE_BYTES).then(|| (format!("{{env:{name}}}"), value))
        };

        let mut entries: Vec<_> = target.env.iter().filter_map(entry).collect();
        entries.sort_by_key(|(_, value)| Reverse(value.len()));
        Self(entries)
    }

    pub(super) fn hide(&self, text: &str) -> String {
        self.0
            .iter()
            .fold(text.into(), |text, (placeholder, value)| text.replace(value, placeholder))
    }

    pub(super) fn restore(&self, text: &str) -> String {
        self.0
            .iter()
            .fold(text.into(), |text, (placeholder, value)| text.replace(placeholder, value))
    }
}
