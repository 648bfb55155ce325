//! Scenario validation: range checks and their errors.

use std::fmt::Display;

use super::location::Step;

/// The maximum time or duration in a scenario, in milliseconds: one hour.
pub const MAX_MS: u64 = 3_600_000;
/// [`MAX_MS`] in microseconds.
pub const MAX_US: u64 = MAX_MS * 1_000;

/// A validation error: a message, and the path to the invalid value in the scenario.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct ValidationError {
    pub(super) what: String,
    pub(super) path: Vec<Step>,
}

impl ValidationError {
    /// Prefixes the error's path with the field `name`.
    #[must_use]
    pub fn in_field(mut self, name: &str) -> Self {
        self.path.splice(0..0, fields(name));
        self
    }

    /// Prefixes the error's path with item `index` of the field `list`.
    #[must_use]
    pub fn in_item(mut self, list: &str, index: usize) -> Self {
        self.path.insert(0, Step::Item(index));
        self.in_field(list)
    }
}

/// Parses a dotted field name into a path. A descriptive name, such as "a link's loss", yields an empty path.
fn fields(name: &str) -> Vec<Step> {
    let is_field = |ch: char| ch.is_ascii_lowercase() || ch == '_' || ch == '.';
    if name.chars().all(is_field) {
        name.split('.').map(|field| Step::Field(field.into())).collect()
    } else {
        Vec::new()
    }
}

/// The result of a validation.
pub type Validation = Result<(), ValidationError>;

/// Returns a validation error with the message `what`.
pub fn invalid(what: impl Into<String>) -> Validation {
    Err(ValidationError { what: what.into(), path: Vec::new() })
}

/// Returns a validation error for the field `name`.
pub fn invalid_field(name: &str, what: impl Into<String>) -> Validation {
    Err(ValidationError { what: what.into(), path: fields(name) })
}

/// Checks that `number` is in `range`. The error gives the name, the value and the range.
pub fn within<T: PartialOrd + Display>(
    name: &str,
    number: T,
    range: std::ops::RangeInclusive<T>,
) -> Validation {
    if range.contains(&number) {
        return Ok(());
    }

    let min = range.start();
    let max = range.end();
    invalid_field(name, format!("{name} is {number}, but must be from {min} to {max}"))
}

/// Checks that `(from, to)` is an ordered range of microseconds that ends at or before [`MAX_US`].
pub fn range_us(name: &str, (from, to): (u64, u64)) -> Validation {
    if from <= to && to <= MAX_US {
        return Ok(());
    }

    let what = format!("{name}: ({from}, {to}) is not a range of microseconds up to {MAX_US}");
    invalid_field(name, what)
}

/// Checks that the loss, duplication and reordering rates are at most 1,000 thousandths.
pub(crate) fn thousandths(owner: &str, loss: u32, duplicate: u32, reorder: u32) -> Validation {
    for (name, number) in [("loss", loss), ("duplicate", duplicate), ("reorder", reorder)] {
        within(&format!("{owner} {name}"), number, 0..=1_000)?;
    }
    Ok(())
}
