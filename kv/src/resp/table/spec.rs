//! Command specifications: the types of the command table's entries.

use super::verb::Verb;

/// The specification of a command or subcommand, with the metadata that `COMMAND` reports.
#[derive(Clone, Copy, Debug)]
pub struct CommandSpec {
    /// Its identity.
    pub verb: Verb,
    /// The lowercase name; `command|subcommand` for a subcommand.
    pub name: &'static str,
    /// The number of arguments, including the command and subcommand names. A negative arity `-n` means at least `n`.
    pub arity: i8,
    /// Redis command flags, such as `readonly`.
    pub flags: &'static [&'static str],
    /// Redis ACL categories, such as `@read`.
    pub categories: &'static [&'static str],
    /// Redis command tips, which guide cluster clients in routing it and merging its replies.
    pub tips: &'static [&'static str],
    /// The positions of its keys, if it has any.
    pub keys: Option<Keys>,
    /// Its subcommands.
    pub subcommands: &'static [CommandSpec],
    /// A one-line description.
    pub summary: &'static str,
    /// The Redis version that introduced it, or Orrery's version for Orrery's own commands.
    pub since: &'static str,
    /// Its group in redis-cli's help.
    pub group: &'static str,
    /// Its time complexity.
    pub complexity: &'static str,
    /// Its arguments, for `COMMAND DOCS`.
    pub arguments: &'static [Argument],
}

/// A key specification: the positions of the keys among a command's arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keys {
    /// The index of the first key. The command's name is at index 0.
    pub first: i8,
    /// The index of the last key, or -1 for the last argument.
    pub last: i8,
    /// The distance between consecutive keys.
    pub step: u8,
    /// Redis key specification flags, such as `RO` and `access`.
    pub access: &'static [&'static str],
}

/// An argument of a command.
#[derive(Clone, Copy, Debug)]
pub struct Argument {
    /// Its name.
    pub name: &'static str,
    /// Its Redis argument type, such as `key`, `integer` or `oneof`.
    pub kind: &'static str,
    /// The keyword that precedes it, if any.
    pub token: Option<&'static str>,
    /// Whether it may be omitted.
    pub is_optional: bool,
    /// Whether it may be repeated.
    pub is_multiple: bool,
    /// The nested arguments of a `block` or `oneof`.
    pub parts: &'static [Argument],
}

impl CommandSpec {
    /// Returns whether `count` arguments, including the name, satisfy the arity.
    pub fn takes_count(&self, count: usize) -> bool {
        let wanted = usize::from(self.arity.unsigned_abs());
        if self.arity < 0 { count >= wanted } else { count == wanted }
    }

    /// Returns the name without the parent command: `id` for `client|id`.
    pub fn own_name(&self) -> &'static str {
        self.name.rsplit('|').next().unwrap_or(self.name)
    }

    /// Returns the index of the first key, the index of the last key (-1 for the last argument) and the step between
    /// keys. All are zero if the command has no keys.
    pub fn key_positions(&self) -> (i64, i64, i64) {
        self.keys.map_or((0, 0, 0), |keys| (keys.first.into(), keys.last.into(), keys.step.into()))
    }
}

impl Keys {
    /// Iterates over the indices of the keys in a command of `count` arguments, which satisfies its arity.
    pub(crate) fn indices(self, count: usize) -> impl Iterator<Item = usize> {
        let index = |at: i8| usize::try_from(at).unwrap_or(count - 1);
        (index(self.first)..=index(self.last)).step_by(self.step.into())
    }
}

impl Argument {
    pub(crate) const fn new(name: &'static str, kind: &'static str) -> Self {
        let token = None;
        let is_optional = false;
        let is_multiple = false;
        let parts = &[] as &[Self];
        Self { name, kind, token, is_optional, is_multiple, parts }
    }

    pub(crate) const fn of(name: &'static str, kind: &'static str, parts: &'static [Self]) -> Self {
        let mut argument = Self::new(name, kind);
        argument.parts = parts;
        argument
    }

    pub(crate) const fn after(mut self, token: &'static str) -> Self {
        self.token = Some(token);
        self
    }

    pub(crate) const fn optional(mut self) -> Self {
        self.is_optional = true;
        self
    }

    pub(crate) const fn multiple(mut self) -> Self {
        self.is_multiple = true;
        self
    }
}

/// A list of flags, categories or tips.
pub(crate) type Strings = &'static [&'static str];
