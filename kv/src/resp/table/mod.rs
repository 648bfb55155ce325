//! The command table: the single source for what the parser accepts, what ACL rules select, and what COMMAND and HELP
//! report. The entries are in `commands.rs`, `subcommands.rs`, `conditional.rs` and
//! `access.rs`.

mod access;
pub(super) mod commands;
pub(super) mod common;
mod compat;
mod conditional;
mod definition;
pub mod introspection;
pub mod spec;
pub(super) mod subcommands;
pub mod unsupported;
pub mod verb;

pub use self::commands::COMMANDS;
pub(crate) use self::definition::CommandDef;
use self::{commands::DEFINITIONS, spec::CommandSpec, verb::Verb};

/// The Redis version reported to clients and tools, whose protocol and COMMAND, HELLO and INFO replies Orrery follows.
///
/// Clients use it to choose features, and some, such as job queues, reject versions below 5 or 6.2. A Redis 7.0 command
/// that Orrery lacks is rejected by name.
pub const REDIS_VERSION: &str = "7.0.0";

/// The result of searching the table.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Search {
    Found(&'static CommandDef),
    /// The command exists, but has no such subcommand.
    NoSubcommand(&'static CommandDef),
    Unknown,
}

impl CommandDef {
    /// Like [`CommandSpec::lookup`], for the definition.
    pub(crate) fn search<'a>(name: &[u8], mut following: impl Iterator<Item = &'a [u8]>) -> Search {
        let is_named = |entry: &&Self| name.eq_ignore_ascii_case(entry.name.as_bytes());
        let Some(entry) = DEFINITIONS.iter().find(is_named) else { return Search::Unknown };
        if entry.subcommands.is_empty() {
            return Search::Found(entry);
        }
        let Some(word) = following.next() else { return Search::Found(entry) };
        let is_match = |sub: &&Self| word.eq_ignore_ascii_case(sub.own_name().as_bytes());
        entry.subcommands.iter().find(is_match).map_or(Search::NoSubcommand(entry), Search::Found)
    }
}

impl CommandSpec {
    /// Looks up a command by its name and, if it has subcommands, by the next argument. Case is ignored.
    pub fn lookup<'a>(name: &[u8], following: impl Iterator<Item = &'a [u8]>) -> Lookup {
        match CommandDef::search(name, following) {
            Search::Found(entry) => Lookup::Entry(entry),
            Search::NoSubcommand(entry) => Lookup::NoSubcommand(entry),
            Search::Unknown => Lookup::Nothing,
        }
    }

    /// Looks up the verb of the command with this name.
    pub fn verb(&self) -> Option<Verb> {
        let mut all = DEFINITIONS.iter().flat_map(|it| [it].into_iter().chain(it.subcommands));
        all.find(|entry| entry.name == self.name).map(|entry| entry.verb)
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

released_names!(resp::table);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_synonyms_share_a_verb() {
        let first = |verb| CommandSpec::all().find(|it| it.verb() == verb).unwrap().name;
        let repeats = CommandSpec::all().filter(|it| first(it.verb()) != it.name);
        assert_eq!(
            Vec::from_iter(repeats.map(|it| it.name)),
            ["touch", "substr", "client|no-touch", "readwrite", "asking", "flushdb"]
        );
    }

    #[test]
    fn every_command_is_found_by_name_and_has_a_summary() {
        for entry in COMMANDS {
            let found = CommandSpec::lookup(entry.name.to_uppercase().as_bytes(), [].into_iter());
            assert!(matches!(found, Lookup::Entry(found) if found.word == entry.word), "{entry:?}");
            for sub in entry.subcommands {
                let found = CommandSpec::lookup(
                    entry.name.as_bytes(),
                    [sub.own_name().as_bytes()].into_iter(),
                );
                assert!(matches!(found, Lookup::Entry(found) if found.word == sub.word), "{sub:?}");
                assert!(sub.name.starts_with(&format!("{}|", entry.name)), "{}", sub.name);
            }
            for entry in [entry].into_iter().chain(entry.subcommands) {
                assert_eq!(
                    CommandSpec::named(entry.name.as_bytes()).map(|e| e.word),
                    Some(entry.word)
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
