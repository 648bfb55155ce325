//! The arguments of `RING REBALANCE`, `RING LIMITS` and `RING LEAVE-ZONE`.

use std::{collections::BTreeMap, fmt::Display, str::FromStr};

use crate::{
    core::{
        ring::{MAX_MEMBERS, Weight, Zone},
        types::NodeId,
    },
    resp::codec::args::Args,
};

/// `RING REBALANCE [ZONE node name | WEIGHT node weight]... [CONFIGURED] [DRY-RUN] [FORCE]`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Rebalance {
    pub zones: BTreeMap<NodeId, Zone>,
    pub weights: BTreeMap<NodeId, Weight>,
    /// Whether members get the zones and weights in their own options, unless the command names others.
    pub is_configured: bool,
    pub is_dry_run: bool,
    /// Whether to proceed although a member would exceed its memory limit.
    pub is_forced: bool,
}

/// `RING LIMITS [MAX-KEY length] [MAX-VALUE length]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RaiseLimits {
    pub key: Option<usize>,
    pub value: Option<usize>,
}

const SYNTAX: &str = "syntax error";

/// Parses the next argument.
fn next<'a, T: FromStr<Err: Display>>(
    words: &mut impl Iterator<Item = &'a [u8]>,
) -> Result<T, String> {
    let word = String::from_utf8_lossy(words.next().ok_or(SYNTAX)?);
    word.parse().map_err(|error: T::Err| error.to_string())
}

/// Parses a member, and the value that it gets.
fn assign<'a, T: FromStr<Err: Display> + PartialEq + Display>(
    words: &mut impl Iterator<Item = &'a [u8]>,
    values: &mut BTreeMap<NodeId, T>,
) -> Result<(), String> {
    let node: NodeId = next(words)?;
    let value: T = next(words)?;
    if let Some(other) = values.get(&node).filter(|other| **other != value) {
        return Err(format!("{node} is given both {other} and {value}"));
    }
    values.insert(node, value);
    if values.len() > MAX_MEMBERS {
        return Err(format!("a ring has at most {MAX_MEMBERS} members"));
    }
    Ok(())
}

/// Returns whether a word is this option, in any letter case.
fn is(word: &[u8], option: &str) -> bool {
    word.eq_ignore_ascii_case(option.as_bytes())
}

/// Parses the argument of `RING LEAVE-ZONE`.
pub(crate) fn parse_zone(args: Args<'_>) -> Result<Zone, String> {
    next(&mut args.from(2))
}

impl Rebalance {
    pub(crate) fn parse(args: Args<'_>) -> Result<Self, String> {
        let mut request = Self::default();
        let mut words = args.from(2);
        while let Some(word) = words.next() {
            match word {
                _ if is(word, "zone") => assign(&mut words, &mut request.zones)?,
                _ if is(word, "weight") => assign(&mut words, &mut request.weights)?,
                _ if is(word, "configured") => request.is_configured = true,
                _ if is(word, "dry-run") => request.is_dry_run = true,
                _ if is(word, "force") => request.is_forced = true,
                _ => return Err(SYNTAX.into()),
            }
        }
        Ok(request)
    }
}

impl RaiseLimits {
    pub(crate) fn parse(args: Args<'_>) -> Result<Self, String> {
        let mut request = Self::default();
        let mut words = args.from(2);
        while let Some(word) = words.next() {
            let limit = match word {
                _ if is(word, "max-key") => &mut request.key,
                _ if is(word, "max-value") => &mut request.value,
                _ => return Err(SYNTAX.into()),
            };
            let length = String::from_utf8_lossy(words.next().ok_or(SYNTAX)?).parse();
            *limit = Some(length.map_err(|_| "value is not an integer or out of range")?);
        }
        Ok(request)
    }
}
