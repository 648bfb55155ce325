//! Whether the numbers of a scenario are of a size that a run can have.

use std::fmt::Display;

use super::location::Step;

/// The longest time of a scenario, in milliseconds: one hour.
pub const MAX_MS: u64 = 3_600_000;
/// The same in microseconds.
pub const MAX_US: u64 = MAX_MS * 1_000;

/// What makes no sense about a scenario, in a sentence, and where that is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct NoSense {
    pub(super) what: String,
    pub(super) path: Vec<Step>,
}

impl NoSense {
    /// The same of a part of this field.
    #[must_use]
    pub fn in_field(mut self, name: &str) -> Self {
        self.path.splice(0..0, fields(name));
        self
    }

    /// The same of an item of this list.
    #[must_use]
    pub fn in_item(mut self, list: &str, place: usize) -> Self {
        self.path.insert(0, Step::Item(place));
        self.in_field(list)
    }
}

/// The way to what has such a name. A name for people has none.
fn fields(name: &str) -> Vec<Step> {
    let is_field = |letter: char| letter.is_ascii_lowercase() || letter == '_' || letter == '.';
    match name.chars().all(is_field) {
        true => name.split('.').map(|field| Step::Field(field.into())).collect(),
        false => Vec::new(),
    }
}

/// Whether something makes sense.
pub type Sense = Result<(), NoSense>;

/// Says what makes no sense.
pub fn no_sense(what: impl Into<String>) -> Sense {
    Err(NoSense { what: what.into(), path: Vec::new() })
}

/// Says what makes no sense about the field of this name.
pub fn no_sense_of(name: &str, what: impl Into<String>) -> Sense {
    Err(NoSense { what: what.into(), path: fields(name) })
}

/// A number that is out of its range is named, with the range.
pub fn within<T: PartialOrd + Display>(
    name: &str,
    number: T,
    range: std::ops::RangeInclusive<T>,
) -> Sense {
    match range.contains(&number) {
        true => Ok(()),
        false => {
            let (least, most) = (range.start(), range.end());
            no_sense_of(name, format!("{name} is {number}, and must be from {least} to {most}"))
        }
    }
}

/// A range of microseconds.
pub fn range_us(name: &str, (from, to): (u64, u64)) -> Sense {
    match from <= to && to <= MAX_US {
        true => Ok(()),
        false => no_sense_of(
            name,
            format!("{name}: ({from}, {to}) is no range of microseconds up to {MAX_US}"),
        ),
    }
}

/// The shares of messages that are lost, doubled and reordered.
pub(crate) fn thousandths(whose: &str, loss: u32, duplicate: u32, reorder: u32) -> Sense {
    for (name, number) in [("loss", loss), ("duplicate", duplicate), ("reorder", reorder)] {
        within(&format!("{whose} {name}"), number, 0..=1_000)?;
    }
    Ok(())
}
