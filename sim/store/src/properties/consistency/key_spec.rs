//! The sequential specification of one key under plain and conditional commands. It shares no code with the store.

use sim_engine::{Random, Spec};

use crate::scenario::conditional::Op;

/// A key's value, and whether it has an expiry time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct KeySpec(Option<(i64, bool)>);

/// The answer to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Response {
    /// A plain write has taken effect.
    Done,
    /// Whether the condition held.
    Applied(bool),
    /// The value that a read found, or that an increment left.
    Value(Option<i64>),
}

impl Response {
    /// Returns the answer to a request that ran on this value.
    pub fn of(request: Op, previous: Option<i64>) -> Self {
        KeySpec(previous.map(|value| (value, false))).apply(&request)
    }
}

impl Spec for KeySpec {
    type Request = Op;
    type Response = Response;

    fn apply(&mut self, request: &Op) -> Response {
        let Self(current) = *self;
        let value = current.map(|(value, _)| value);
        let lasting = |value| Some((value, false));
        let applied_if = |holds, new| (if holds { new } else { current }, Response::Applied(holds));

        let (next, response) = match *request {
            Op::Get => (current, Response::Value(value)),
            Op::Set(new) => (lasting(new), Response::Done),
            Op::SetExpiring(new) => (Some((new, true)), Response::Done),
            Op::Unlink => (None, Response::Done),
            Op::Expire => (current.filter(|(_, expires)| !expires), Response::Done),

            Op::SetIfAbsent(new) => applied_if(value.is_none(), lasting(new)),
            Op::SetIfEqual(expected, new) => applied_if(value == Some(expected), lasting(new)),
            Op::Delete => applied_if(value.is_some(), None),
            Op::Persist => applied_if(value.is_some(), value.and_then(lasting)),
            Op::Increment => {
                let (value, expires) = current.unwrap_or_default();
                (Some((value + 1, expires)), Response::Value(Some(value + 1)))
            }
        };

        *self = Self(next);
        response
    }

    fn generate(random: &mut Random, unique: u64) -> Op {
        let value = 1_000 * unique.cast_signed();
        let choices = [Op::Get, Op::Set(value), Op::SetIfAbsent(value), Op::Delete, Op::Increment];
        choices[random.random_range(0..choices.len())]
    }

    fn is_read_only(request: &Op) -> bool {
        *request == Op::Get
    }
}
