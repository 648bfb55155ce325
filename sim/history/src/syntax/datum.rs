//! A value in a history. Two are the same if their texts are.

use std::{borrow::Cow, fmt};

use harness::low_level::text::excerpt;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum Datum<'a> {
    #[default]
    Nil,
    Bool(bool),
    Integer(i64),
    Text(Cow<'a, str>),
    Keyword(&'a str),
    /// Any other number, a symbol, a character or a pattern, as it is spelled.
    Atom(&'a str),
    List(Vec<Self>),
    Set(Vec<Self>),
    Map(Vec<[Self; 2]>),
    Tagged(&'a str, Box<Self>),
}

impl<'a> Datum<'a> {
    pub(crate) fn mismatch(&self, expected: &str) -> String {
        format!("expected {expected}, but found {}", self.excerpt())
    }

    pub(crate) fn excerpt(&self) -> String {
        excerpt(self.to_string().as_bytes())
    }

    /// Returns the text of a keyword, or of the string that stands for one in JSON.
    pub(crate) fn name(&self) -> Option<&str> {
        match self {
            Self::Keyword(name) | Self::Atom(name) => Some(name),
            Self::Text(name) => Some(name.trim_start_matches(':')),
            _ => None,
        }
    }

    pub(crate) fn is_named(&self, name: &str) -> bool {
        self.name().is_some_and(|own| own.eq_ignore_ascii_case(name))
    }

    /// Returns the value without its tags. Clojure prints the type of a record as one.
    pub(crate) fn untagged(&self) -> &Self {
        if let Self::Tagged(_, value) = self { value.untagged() } else { self }
    }

    pub(crate) fn entries(&self) -> &[[Self; 2]] {
        if let Self::Map(entries) = self.untagged() { entries } else { &[] }
    }

    pub(crate) fn field(&self, name: &str) -> Option<&Self> {
        self.entries().iter().rfind(|[key, _]| key.is_named(name)).map(|[_, value]| value)
    }

    /// Like [`field`](Self::field), with nil for a missing one.
    pub(crate) fn get(&self, name: &str) -> &Self {
        self.field(name).unwrap_or(&Self::Nil)
    }

    /// Returns the items of a list or a set. Nil has none.
    pub(crate) fn items(&self) -> Result<&[Self], String> {
        match self.untagged() {
            Self::Nil => Ok(&[]),
            Self::List(items) | Self::Set(items) => Ok(items),
            _ => Err(self.mismatch("a list")),
        }
    }

    pub(crate) fn pair(&self, expected: &str) -> Result<&[Self; 2], String> {
        let Self::List(items) = self.untagged() else { return Err(self.mismatch(expected)) };
        items.as_slice().try_into().map_err(|_| self.mismatch(expected))
    }

    /// Returns the number that a string spells in exactly the number's own way.
    pub(crate) fn spelled_number(&self) -> Option<i128> {
        let Self::Text(text) = self else { return None };
        text.parse().ok().filter(|number: &i128| number.to_string() == *text)
    }

    /// Returns a map with keywords as its keys.
    pub(crate) fn record<const N: usize>(fields: [(&'a str, Self); N]) -> Self {
        Self::Map(fields.map(|(name, value)| [Self::Keyword(name), value]).into())
    }
}

/// Writes EDN, in which sets and maps are sorted.
impl fmt::Display for Datum<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sorted = |mut texts: Vec<String>, separator| {
            texts.sort_unstable();
            texts.join(separator)
        };

        match self {
            Self::Nil => f.write_str("nil"),
            Self::Bool(boolean) => write!(f, "{boolean}"),
            Self::Integer(integer) => write!(f, "{integer}"),
            Self::Text(text) => write!(f, "\"{}\"", text.replace('\\', r"\\").replace('"', "\\\"")),
            Self::Keyword(name) => write!(f, ":{name}"),
            Self::Atom(text) => f.write_str(text),
            Self::List(items) => {
                f.write_str("[")?;
                for (index, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", if index == 0 { "" } else { " " })?;
                }
                f.write_str("]")
            }
            Self::Set(items) => {
                write!(f, "#{{{}}}", sorted(items.iter().map(Self::to_string).collect(), " "))
            }
            Self::Map(entries) => write!(
                f,
                "{{{}}}",
                sorted(entries.iter().map(|[key, value]| format!("{key} {value}")).collect(), ", ")
            ),
            Self::Tagged(tag, value) => write!(f, "#{tag} {value}"),
        }
    }
}
