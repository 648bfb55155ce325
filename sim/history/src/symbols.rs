//! Numbers that stand for a history's values, so that the checkers need know no other type.
//!
//! A small non-negative integer stands for itself. Any other value gets a number from a range that no index or count reaches,
//! so it can be recognized in an explanation, and replaced by its text.

use std::{collections::HashMap, rc::Rc};

use harness::low_level::text::excerpt;

use super::syntax::Datum;

/// The first number for the keys of transactions and for clients, which have 32 bits.
const FIRST_NARROW: u64 = 4_000_000_000;
/// The number of nil, which is the first for all other values. No signed integer is as large.
pub(super) const NIL: u64 = 10_000_000_000_000_000_000;

const MAX_SYMBOLS: usize = 2_000_000;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Format {
    /// Ours, in which a string may spell a number, as the replies of RESP and HTTP do.
    Native,
    Jepsen,
}

pub(super) struct Symbols {
    pub(super) format: Format,
    indices: HashMap<Rc<str>, u32>,
    texts: Vec<Rc<str>>,
    has_narrow_numbers: bool,
}

impl Symbols {
    pub(super) fn new(format: Format) -> Self {
        let nil = if format == Format::Native { "null" } else { "nil" };
        Self { format, indices: HashMap::new(), texts: vec![nil.into()], has_narrow_numbers: false }
    }

    /// Reads an integer for arithmetic.
    pub(super) fn integer<T: TryFrom<i128>>(
        &self,
        datum: &Datum<'_>,
        expected: &str,
    ) -> Result<T, String> {
        let number = match datum {
            Datum::Text(text) if self.format == Format::Native => text.trim().parse().ok(),
            _ => self.number(datum),
        };
        number.and_then(|number| number.try_into().ok()).ok_or_else(|| datum.mismatch(expected))
    }

    fn number(&self, datum: &Datum<'_>) -> Option<i128> {
        match datum {
            Datum::Integer(integer) => Some((*integer).into()),
            Datum::Atom(digits) => digits.parse().ok(),
            _ => datum.spelled_number().filter(|_| self.format == Format::Native),
        }
    }

    pub(super) fn of(&mut self, datum: &Datum<'_>) -> Result<u64, String> {
        let text = match self.number(datum) {
            Some(small) if (0..FIRST_NARROW.into()).contains(&small) => return Ok(small as u64),
            Some(number) => number.to_string(),
            None if *datum == Datum::Nil => return Ok(NIL),
            None => datum.to_string(),
        };
        if let Some(&index) = self.indices.get(&*text) {
            return Ok(NIL + u64::from(index));
        }

        let index = self.texts.len();
        if index > MAX_SYMBOLS {
            return Err(format!(
                "the history has more than {MAX_SYMBOLS} distinct values, apart from small numbers"
            ));
        }
        self.texts.push(text.into());
        self.indices.insert(self.texts[index].clone(), index as u32);
        Ok(NIL + index as u64)
    }

    pub(super) fn narrow(&mut self, datum: &Datum<'_>) -> Result<u32, String> {
        let symbol = self.of(datum)?;
        self.has_narrow_numbers = true;
        Ok(symbol.checked_sub(NIL).map_or(symbol, |index| FIRST_NARROW + index) as u32)
    }

    /// Returns the string that a symbol stands for. It keeps its escapes, with which strings concatenate as they do without.
    pub(super) fn string(&self, symbol: u64) -> String {
        let Some(index) = symbol.checked_sub(NIL) else { return symbol.to_string() };
        let text = &*self.texts[index as usize];

        // One that spells a number has no quotes.
        text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text).into()
    }

    /// Replaces the numbers in a text by the values that they stand for.
    pub(super) fn restore(&self, mut text: &str) -> String {
        let mut restored = String::new();
        while let Some(start) = text.find(|it: char| it.is_ascii_digit()) {
            let end = text[start..]
                .find(|it: char| !it.is_ascii_digit())
                .map_or(text.len(), |length| start + length);
            let digits = &text[start..end];

            restored += &text[..start];
            restored += &self
                .text_of(digits)
                .map_or_else(|| digits.into(), |value| excerpt(value.as_bytes()));
            text = &text[end..];
        }
        restored + text
    }

    fn text_of(&self, digits: &str) -> Option<&str> {
        let number: u64 = digits.parse().ok()?;
        let index = number
            .checked_sub(NIL)
            .or(number.checked_sub(FIRST_NARROW).filter(|_| self.has_narrow_numbers))?;
        self.texts.get(usize::try_from(index).ok()?).map(AsRef::as_ref)
    }
}
