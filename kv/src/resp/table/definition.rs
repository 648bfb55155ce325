//! Command definitions: the rows of the command table.

use std::ops::Deref;

use super::{
    spec::{Argument, CommandId, CommandSpec, Keys, Strings},
    verb::Verb,
};

/// A command or subcommand. It dereferences to the metadata that COMMAND reports.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommandDef {
    pub verb: Verb,
    pub(super) spec: CommandSpec,
    pub(super) subcommands: &'static [CommandDef],
}

/// Definitions, and their specifications in the same order.
pub(super) type Table = (&'static [CommandDef], &'static [CommandSpec]);

/// Builds the [`Table`] of a constant list of definitions.
macro_rules! table {
    ($rows:ident) => {
        ($rows, &const { CommandDef::specs::<{ $rows.len() }>($rows) })
    };
}
pub(super) use table;

impl Deref for CommandDef {
    type Target = CommandSpec;

    fn deref(&self) -> &CommandSpec {
        &self.spec
    }
}

impl CommandDef {
    pub(super) const fn new(
        verb: Verb,
        name: &'static str,
        arity: i8,
        summary: &'static str,
    ) -> Self {
        let spec = CommandSpec {
            word: verb.released_id(),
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
        };
        Self { verb, spec, subcommands: &[] }
    }

    pub(super) const fn basic(
        id: CommandId,
        name: &'static str,
        arity: i8,
        summary: &'static str,
    ) -> Self {
        Self::new(Verb::Basic(id), name, arity, summary)
    }

    /// Sets the version and the group that Redis reports for the command of this name.
    pub(super) const fn redis(mut self, since: &'static str, group: &'static str) -> Self {
        self.spec.since = since;
        self.spec.group = group;
        self
    }

    pub(super) const fn with_flags(
        mut self,
        flags: Strings,
        categories: Strings,
        tips: Strings,
    ) -> Self {
        self.spec.flags = flags;
        self.spec.categories = categories;
        self.spec.tips = tips;
        self
    }

    pub(super) const fn keys(mut self, last: i8, step: u8, access: Strings) -> Self {
        self.spec.keys = Some(Keys { first: 1, last, step, access });
        self
    }

    /// Declares a single key, after the subcommand's name.
    pub(super) const fn second_is_key(mut self, access: Strings) -> Self {
        self.spec.keys = Some(Keys { first: 2, last: 2, step: 1, access });
        self
    }

    pub(super) const fn with_complexity(mut self, complexity: &'static str) -> Self {
        self.spec.complexity = complexity;
        self
    }

    pub(super) const fn with_args(mut self, arguments: &'static [Argument]) -> Self {
        self.spec.arguments = arguments;
        self
    }

    pub(super) const fn with_subcommands(mut self, table: Table) -> Self {
        (self.subcommands, self.spec.subcommands) = table;
        self
    }

    pub(super) const fn specs<const N: usize>(rows: &[Self]) -> [CommandSpec; N] {
        let mut specs = [rows[0].spec; N];
        let mut index = 0;
        while index < N {
            specs[index] = rows[index].spec;
            index += 1;
        }
        specs
    }
}
