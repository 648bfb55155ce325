//! The stored form of an [`Action`].
//!
//! A file may spell a conditional command as a put of its text: `incr`, `del`, `setnx 7` or `ifeq 7 8`, and `set 7` for a
//! plain write. Further words are labels. Only this reader knows that spelling, and nothing writes it.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use super::{
    Action,
    conditional::{Op, conditional_key, is_conditional_key},
};

impl Serialize for Action {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Action::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for Action {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Action::deserialize(deserializer)? {
            Action::Put(key, text, level) if is_conditional_key(&key) => Ok(match parse(&text) {
                Some(op) => op.to_action(key, level),
                None => Action::Put(key, text, level),
            }),
            // The checkers of plain keys would find values that no put has written.
            Action::Conditional(key, _) if !is_conditional_key(&key) => {
                let valid = conditional_key(&key);
                Err(D::Error::custom(format!(
                    "a conditional command needs a key such as {valid:?}, not {key:?}"
                )))
            }
            action => Ok(action),
        }
    }
}

/// Parses the text of a command, such as `ifeq 7 8`. Returns `None` for any other value.
fn parse(text: &str) -> Option<Op> {
    // Trailing exclamation marks are labels too.
    let mut words = text.trim_end_matches('!').split(' ');
    let name = words.next()?;
    let mut number = || words.next()?.parse().ok();
    Some(match name {
        "set" => Op::Set(number()?),
        "setnx" => Op::SetIfAbsent(number()?),
        "ifeq" => Op::SetIfEqual(number()?, number()?),
        "del" => Op::Delete,
        "incr" => Op::Increment,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use kv::core::quorum::Level;

    use super::*;
    use crate::scenario::conditional::ConditionalOp;

    fn reloaded(action: &Action) -> serde_json::Result<Action> {
        serde_json::from_str(&serde_json::to_string(action).unwrap())
    }

    #[test]
    fn put_of_a_command_loads_as_that_command() {
        let put = |text: &str| Action::Put(conditional_key("k"), text.into(), Level::All);
        let command = |op| Action::Conditional(conditional_key("k"), op);

        for (text, expected) in [
            ("incr", command(ConditionalOp::Increment)),
            ("incr 3-1", command(ConditionalOp::Increment)),
            ("del!", command(ConditionalOp::Delete)),
            ("setnx 7", command(ConditionalOp::SetIfAbsent(7))),
            ("ifeq 7 8", command(ConditionalOp::SetIfEqual(7, 8))),
            ("set 7", put("7")),
            ("ifeq 7", put("ifeq 7")),
        ] {
            assert_eq!(reloaded(&put(text)).unwrap(), expected, "{text}");
            assert_eq!(reloaded(&expected).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn plain_key_has_no_commands() {
        let put = Action::Put("k".into(), "incr".into(), Level::Quorum);
        assert_eq!(reloaded(&put).unwrap(), put);

        let error = reloaded(&Action::Conditional("k".into(), ConditionalOp::Delete)).unwrap_err();
        assert!(error.to_string().contains(r#"a key such as "conditional:k""#), "{error}");
    }
}
