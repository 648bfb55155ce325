//! The command table: the single source for what the parser accepts, what ACL rules select, and what COMMAND and HELP
//! report. The entries are in `commands.rs`, `subcommands.rs`, `conditional.rs` and
//! `access.rs`.

mod access;
pub(super) mod commands;
pub(super) mod common;
mod conditional;
mod definition;
pub(crate) mod introspection;
pub mod spec;
pub(super) mod subcommands;
pub mod unsupported;
pub mod verb;

pub use self::commands::COMMANDS;
use self::spec::CommandSpec;

/// The Redis version reported to clients and tools, whose protocol and COMMAND, HELLO and INFO replies Orrery follows.
///
/// Clients use it to choose features, and some, such as job queues, reject versions below 5 or 6.2. A Redis 7.0 command
/// that Orrery lacks is rejected by name.
pub const REDIS_VERSION: &str = "7.0.0";

impl CommandSpec {
    /// Looks up a command by its name and, if it has subcommands, by the next argument. Case is ignored.
    pub fn lookup<'a>(name: &[u8], mut following: impl Iterator<Item = &'a [u8]>) -> Lookup {
        let is_named = |entry: &&Self| name.eq_ignore_ascii_case(entry.name.as_bytes());
        let Some(entry) = COMMANDS.iter().find(is_named) else { return Lookup::Nothing };
        if entry.subcommands.is_empty() {
            return Lookup::Entry(entry);
        }
        let Some(word) = following.next() else { return Lookup::Entry(entry) };
        let is_match = |sub: &&Self| word.eq_ignore_ascii_case(sub.own_name().as_bytes());
        entry.subcommands.iter().find(is_match).map_or(Lookup::NoSubcommand(entry), Lookup::Entry)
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
pub enum Lookup {
    /// The command or subcommand.
    Entry(&'static CommandSpec),
    /// The command exists, but has no such subcommand.
    NoSubcommand(&'static CommandSpec),
    /// The command is unknown.
    Nothing,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_synonyms_share_a_verb() {
        let first = |verb| CommandSpec::all().find(|it| it.verb == verb).unwrap().name;
        let repeats = CommandSpec::all().filter(|it| first(it.verb) != it.name);
        assert_eq!(
            Vec::from_iter(repeats.map(|it| it.name)),
            ["touch", "substr", "client|no-touch", "readwrite", "asking", "flushdb"]
        );
    }

    #[test]
    fn every_command_is_found_by_name_and_has_a_summary() {
        for entry in COMMANDS {
            let found = CommandSpec::lookup(entry.name.to_uppercase().as_bytes(), [].into_iter());
            assert!(matches!(found, Lookup::Entry(found) if found.verb == entry.verb), "{entry:?}");
            for sub in entry.subcommands {
                let found = CommandSpec::lookup(
                    entry.name.as_bytes(),
                    [sub.own_name().as_bytes()].into_iter(),
                );
                assert!(matches!(found, Lookup::Entry(found) if found.verb == sub.verb), "{sub:?}");
                assert!(sub.name.starts_with(&format!("{}|", entry.name)), "{}", sub.name);
            }
            for entry in [entry].into_iter().chain(entry.subcommands) {
                assert_eq!(
                    CommandSpec::named(entry.name.as_bytes()).map(|e| e.verb),
                    Some(entry.verb)
                );
                assert!(!entry.summary.is_empty(), "{}", entry.name);
                assert_ne!(entry.arity, 0, "{}", entry.name);
            }
        }
        assert!(matches!(
            CommandSpec::lookup(b"client", [&b"x"[..]].into_iter()),
            Lookup::NoSubcommand(_)
        ));
        assert!(matches!(CommandSpec::lookup(b"x", [].into_iter()), Lookup::Nothing));
    }
}
