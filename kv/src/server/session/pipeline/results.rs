//! What the answers to a command's requests told, and how some of it is encoded.

use std::vec;

use crate::{
    core::{
        env::Failure,
        ring::RING_SIZE,
        types::{Key, Slot, Value},
    },
    resp::{
        codec::reply::{self, Dialect},
        command::scan::{Cursor, Scan},
    },
};

/// What answers told: no more of it is kept than the command's own answer needs.
#[derive(Debug, Default)]
pub struct Told {
    /// How many keys have a value.
    pub found: u32,
    /// The value of a command that asks for one.
    pub value: Option<Value>,
    /// What is told to a command that asks for much. Most do not, and there may be many of them.
    pub much: Option<Box<Much>>,
    /// Why the command failed.
    pub failure: Option<Failure>,
    /// Something was written.
    pub is_written: bool,
    /// Its values were too many bytes, and are dropped.
    pub is_too_much: bool,
}

/// The values of an answer whose beginning has left.
#[derive(Debug, Default)]
pub struct Leaving {
    /// Those that are left.
    pub values: vec::IntoIter<Option<Value>>,
    /// What they are counted as.
    pub held: usize,
}

/// What is told to a command that asks for much.
#[derive(Debug, Default)]
pub struct Much {
    /// Values, in the order of the requests.
    pub values: Vec<Option<Value>>,
    /// Keys of slots, and the place of the first in each that is left out.
    pub slots: Vec<(Vec<Key>, Option<u32>)>,
    /// Keys that are wanted, whatever slot they are in.
    pub keys: Vec<Key>,
    /// The bytes of all these.
    pub bytes: usize,
}

impl Told {
    /// What is told of much.
    pub fn much(&mut self) -> &mut Much {
        self.much.get_or_insert_default()
    }

    /// The bytes of that.
    pub fn bytes(&self) -> usize {
        self.much.as_ref().map_or(0, |much| much.bytes)
    }

    /// Whether the command's reply is certain to be an error.
    pub fn is_refused(&self) -> bool {
        self.failure.is_some() || self.is_too_much
    }

    /// Of several failures one that leaves open what happened is told.
    pub fn failed(&mut self, failure: Failure) {
        if self.failure.is_none_or(|before| before.is_definite() && !failure.is_definite()) {
            self.failure = Some(failure);
        }
    }

    /// What a client is told. A failure that says of itself that nothing was done is one of a single request.
    pub fn why(&self, failure: &Failure) -> String {
        let text = failure.to_string();
        match text.split_once(' ') {
            Some((code, _)) if self.is_written && failure.is_definite() => {
                format!("{PARTIAL} ({code})")
            }
            _ => text,
        }
    }
}

/// The answer to a command of which some keys were written and others refused. The code of the refusal follows.
const PARTIAL: &str = "PARTIAL some keys of this command were written, and others were not; send it again, or read \
                       the keys to find out";

/// What a client is told whose answer would be too large.
pub const TOO_MUCH: &str =
    "ERR the values are too many bytes for one answer here; ask for fewer keys";

/// What a client is told that asks for more keys than one answer may have.
pub const TOO_MANY_KEYS: &str =
    "ERR the keys are too many bytes for one command here; SCAN lists them in parts";

/// What keys are counted as.
pub fn held_of(keys: &[Key]) -> usize {
    keys.iter().map(|key| size_of::<Key>() + key.as_bytes().len()).sum()
}

/// Encodes the keys of slots: up to the first slot that has more. Those of further ones are told again then.
pub fn scanned(out: &mut Vec<u8>, scan: &Scan, slots: &[(Vec<Key>, Option<u32>)]) {
    let complete = slots.iter().take_while(|(_, next)| next.is_none()).count();
    let slot = usize::from(scan.cursor.slot.0) + complete;
    let next = match (slots.get(complete), u16::try_from(slot)) {
        (Some((_, Some(from))), Ok(slot)) => Cursor { slot: Slot(slot), from: *from },
        (None, Ok(slot)) if slot < RING_SIZE => Cursor { slot: Slot(slot), from: 0 },
        _ => Cursor::START,
    };
    let told = slots.iter().take(complete + 1).flat_map(|(keys, _)| keys);
    let keys: Vec<&Key> = told.filter(|key| scan.wants(key.as_bytes())).collect();
    reply::array(out, 2);
    reply::bulk(out, next.number().to_string().as_bytes());
    reply::array(out, keys.len());
    keys.iter().for_each(|key| reply::bulk(out, key.as_bytes()));
}

/// Encodes a value, or that there is none.
pub fn bulk_or_null(out: &mut Vec<u8>, value: Option<&Value>, dialect: Dialect) {
    match value {
        Some(value) => reply::bulk(out, value.as_bytes()),
        None => reply::null(out, dialect),
    }
}
