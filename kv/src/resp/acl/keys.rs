//! Key patterns: `~pattern`, and `%R~pattern` or `%W~pattern` for one kind of access.

use std::fmt;

use crate::resp::glob::Pattern;

/// Maximum length of a key pattern, in bytes.
const MAX_KEY_PATTERN_BYTES: usize = 512;

/// The key access that a command needs or a pattern grants. Any pattern allows a command that needs neither, such as
/// EXISTS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyAccess {
    reads: bool,
    writes: bool,
}

impl KeyAccess {
    pub(super) const READ: Self = Self { reads: true, writes: false };
    pub(super) const WRITE: Self = Self { reads: false, writes: true };
    pub(super) const BOTH: Self = Self { reads: true, writes: true };

    /// Derives the access from the flags of a key specification.
    pub(super) fn of(flags: &[&str]) -> Self {
        let has = |flag| flags.contains(&flag);
        Self { reads: has("access"), writes: has("insert") || has("update") || has("delete") }
    }

    fn includes(self, other: Self) -> bool {
        self.reads >= other.reads && self.writes >= other.writes
    }
}

#[derive(Clone, Debug)]
enum Matcher {
    /// A literal followed by `*`. Most patterns have this form, and it costs the fast path least.
    Prefix,
    Glob(Pattern),
}

/// A pattern, and the access that it allows.
#[derive(Clone, Debug)]
pub(super) struct KeyPattern {
    access: KeyAccess,
    text: String,
    matcher: Matcher,
}

impl KeyPattern {
    /// Parses a rule that starts with `~` or `%`.
    pub(super) fn parse(rule: &str) -> Result<Self, String> {
        let malformed = || "expected ~PATTERN, %R~PATTERN, %W~PATTERN or %RW~PATTERN".to_string();
        let (prefix, text) = rule.split_once('~').ok_or_else(malformed)?;
        let access = match prefix.to_ascii_uppercase().as_str() {
            "" | "%RW" | "%WR" => KeyAccess::BOTH,
            "%R" => KeyAccess::READ,
            "%W" => KeyAccess::WRITE,
            _ => return Err(malformed()),
        };
        if text.len() > MAX_KEY_PATTERN_BYTES {
            return Err(format!("a key pattern has at most {MAX_KEY_PATTERN_BYTES} bytes"));
        }
        let matcher = match text.strip_suffix('*') {
            Some(literal) if !literal.contains(['*', '?', '[', '\\']) => Matcher::Prefix,
            _ => Matcher::Glob(Pattern::new(text.as_bytes()).map_err(|error| error.to_string())?),
        };
        Ok(Self { access, text: text.into(), matcher })
    }

    /// Adds the pattern to a list. As in Redis, `%R~k %W~k` is the same as `~k`.
    pub(super) fn merge_into(self, patterns: &mut Vec<Self>) {
        let Some(same) = patterns.iter_mut().find(|other| other.text == self.text) else {
            return patterns.push(self);
        };
        same.access.reads |= self.access.reads;
        same.access.writes |= self.access.writes;
    }

    #[inline]
    pub(super) fn allows(&self, key: &[u8], access: KeyAccess) -> bool {
        self.access.includes(access)
            && match &self.matcher {
                Matcher::Prefix => key.starts_with(&self.text.as_bytes()[..self.text.len() - 1]),
                Matcher::Glob(pattern) => pattern.matches(key),
            }
    }

    pub(super) fn allows_all_keys(&self, access: KeyAccess) -> bool {
        self.text == "*" && self.access.includes(access)
    }
}

impl fmt::Display for KeyPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = match self.access {
            KeyAccess::READ => "%R",
            KeyAccess::WRITE => "%W",
            _ => "",
        };
        write!(f, "{prefix}~{}", self.text)
    }
}
