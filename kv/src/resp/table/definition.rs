//! The builder of the rows of the command table.

use super::{
    spec::{Argument, CommandSpec, Keys, Strings},
    verb::Verb,
};

impl CommandSpec {
    pub(super) const fn new(
        verb: Verb,
        name: &'static str,
        arity: i8,
        summary: &'static str,
    ) -> Self {
        Self {
            verb,
            name,
            arity,
            flags: &[],
            categories: &[],
            tips: &[],
            keys: None,
            subcommands: &[],
            summary,
            // A command that a later release adds must override this.
            since: "0.1.0",
            group: "server",
            complexity: "O(1)",
            arguments: &[],
        }
    }

    /// Sets the version and the group that Redis reports for the command of this name.
    pub(super) const fn redis(mut self, since: &'static str, group: &'static str) -> Self {
        self.since = since;
        self.group = group;
        self
    }

    pub(super) const fn with_flags(
        mut self,
        flags: Strings,
        categories: Strings,
        tips: Strings,
    ) -> Self {
        self.flags = flags;
        self.categories = categories;
        self.tips = tips;
        self
    }

    pub(super) const fn keys(mut self, last: i8, step: u8, access: Strings) -> Self {
        self.keys = Some(Keys { first: 1, last, step, access });
        self
    }

    /// Declares a single key, after the subcommand's name.
    pub(super) const fn second_is_key(mut self, access: Strings) -> Self {
        self.keys = Some(Keys { first: 2, last: 2, step: 1, access });
        self
    }

    pub(super) const fn with_complexity(mut self, complexity: &'static str) -> Self {
        self.complexity = complexity;
        self
    }

    pub(super) const fn with_args(mut self, arguments: &'static [Argument]) -> Self {
        self.arguments = arguments;
        self
    }

    pub(super) const fn with_subcommands(mut self, subcommands: &'static [Self]) -> Self {
        self.subcommands = subcommands;
        self
    }
}
