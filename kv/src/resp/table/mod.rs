//! The command table: the single source for what the parser accepts, and for what COMMAND and HELP report. The entries
//! are in `commands.rs` and `subcommands.rs`.

pub(super) mod commands;
pub(super) mod common;
pub mod introspection;
pub mod spec;
pub(super) mod subcommands;
pub mod unsupported;

pub use self::commands::COMMANDS;
use self::spec::Entry;

/// The Redis version reported to clients and tools, whose protocol and COMMAND, HELLO and INFO replies Orrery follows.
///
/// Clients use it to choose features, and some, such as job queues, reject versions below 5 or 6.2. A Redis 7.0 command
/// that Orrery lacks is rejected by name.
pub const REDIS_LEVEL: &str = "7.0.0";

impl Entry {
    /// Looks up a command by its name and, if it has subcommands, by the next argument. Case is ignored.
    pub fn of<'a>(name: &[u8], mut following: impl Iterator<Item = &'a [u8]>) -> Found {
        let is_named = |entry: &&Self| name.eq_ignore_ascii_case(entry.name.as_bytes());
        let Some(entry) = COMMANDS.iter().find(is_named) else { return Found::Nothing };
        if entry.subcommands.is_empty() {
            return Found::Entry(entry);
        }
        let Some(word) = following.next() else { return Found::Entry(entry) };
        let is_meant = |sub: &&Self| word.eq_ignore_ascii_case(sub.own_name().as_bytes());
        entry.subcommands.iter().find(is_meant).map_or(Found::NoSubcommand(entry), Found::Entry)
    }

    /// Looks up a command or subcommand by its full name, such as `client|id`.
    pub fn named(name: &[u8]) -> Option<&'static Self> {
        Self::all().find(|entry| name.eq_ignore_ascii_case(entry.name.as_bytes()))
    }

    /// Iterates over all commands and subcommands.
    pub(super) fn all() -> impl Iterator<Item = &'static Self> {
        COMMANDS.iter().flat_map(|entry| [entry].into_iter().chain(entry.subcommands))
    }
}

/// The result of looking up a command.
#[derive(Clone, Copy, Debug)]
pub enum Found {
    /// The command or subcommand.
    Entry(&'static Entry),
    /// The command exists, but has no such subcommand.
    NoSubcommand(&'static Entry),
    /// The command is unknown.
    Nothing,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_is_found_by_its_own_name_and_says_what_it_does() {
        for entry in COMMANDS {
            let found = Entry::of(entry.name.to_uppercase().as_bytes(), [].into_iter());
            assert!(matches!(found, Found::Entry(found) if found.word == entry.word), "{entry:?}");
            for sub in entry.subcommands {
                let found =
                    Entry::of(entry.name.as_bytes(), [sub.own_name().as_bytes()].into_iter());
                assert!(matches!(found, Found::Entry(found) if found.word == sub.word), "{sub:?}");
                assert!(sub.name.starts_with(&format!("{}|", entry.name)), "{}", sub.name);
            }
            for entry in [entry].into_iter().chain(entry.subcommands) {
                assert_eq!(Entry::named(entry.name.as_bytes()).map(|e| e.word), Some(entry.word));
                assert!(!entry.summary.is_empty() && entry.arity != 0, "{}", entry.name);
            }
        }
        assert!(matches!(Entry::of(b"client", [&b"x"[..]].into_iter()), Found::NoSubcommand(_)));
        assert!(matches!(Entry::of(b"x", [].into_iter()), Found::Nothing));
    }
}
