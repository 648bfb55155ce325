//! Parsing of statements. The errors, and their precedence, are those of Redis 7.0.

use super::{Form, KeyOperation, Statement, StatementError};
use crate::{
    core::{
        conditional::{Condition, Operation, Ttl, TtlCondition},
        time::Timestamp,
        types::{Key, Limits, Value},
    },
    resp::{
        codec::{args::Args, reply},
        command::{Command, Transaction, value_query::ValueQuery},
        error::{CommandError, excerpt, integer},
        table::{
            spec::CommandSpec,
            verb::{UpdateVerb, Verb},
        },
        ttl::{Expiry, Unit, capped},
    },
};

type Result<T> = std::result::Result<T, StatementError>;

fn is(word: &[u8], option: &str) -> bool {
    word.eq_ignore_ascii_case(option.as_bytes())
}

fn invalid<T>(reason: &str) -> Result<T> {
    Err(StatementError::Argument(reason.into()))
}

/// The arguments of a command that satisfy its arity, and the context in which they are read.
struct Parser<'a> {
    name: &'static str,
    args: Args<'a>,
    limits: &'a Limits,
    /// The coordinator's time, from which expiry times count.
    now: &'a dyn Fn() -> Timestamp,
}

impl Statement {
    /// Parses a command, whose arguments satisfy its arity.
    pub(crate) fn parse(
        spec: &CommandSpec,
        args: Args<'_>,
        limits: &Limits,
        now: &dyn Fn() -> Timestamp,
    ) -> Result<Self> {
        let parser = Parser { name: spec.name, args, limits, now };
        let (operation, form) = match spec.verb {
            Verb::Update(verb) => parser.update(verb)?,
            Verb::Set => parser.set()?,
            Verb::Script(_)
            | Verb::ScriptContainer
            | Verb::Access(_)
            | Verb::AclContainer
            | Verb::Admin(_) => {
                return Err(StatementError::NotAllowed(spec.name));
            }
            _ => return parser.plain(),
        };
        Ok(Self::Single(KeyOperation { key: Key::new(args.get(1), limits)?, operation, form }))
    }
}

impl Parser<'_> {
    fn value(&self, at: usize) -> Result<Value> {
        Ok(Value::new(self.args.get(at), self.limits)?)
    }

    /// Parses a command that depends on the current value.
    fn update(&self, verb: UpdateVerb) -> Result<(Operation, Form)> {
        let number = || integer(self.args.get(2));
        let set = |condition| {
            self.value(2).map(|value| Operation::Set(value.into(), Ttl::Never, condition))
        };
        let length = Form::Query(ValueQuery::Length);
        Ok(match verb {
            UpdateVerb::Incr => (Operation::Increment(1), Form::Integer),
            UpdateVerb::Decr => (Operation::Increment(-1), Form::Integer),
            UpdateVerb::IncrBy => (Operation::Increment(number()?), Form::Integer),
            UpdateVerb::DecrBy => match number()?.checked_neg() {
                Some(by) => (Operation::Increment(by), Form::Integer),
                None => return invalid("decrement would overflow"),
            },
            UpdateVerb::IncrByFloat => (
                Operation::IncrementFloat(Value::new(self.args.get(2), &Limits::MAX)?.into()),
                Form::Text,
            ),
            UpdateVerb::SetNx => (set(Condition::Absent)?, Form::Flag),
            UpdateVerb::GetSet => (set(Condition::Always)?, Form::Previous),
            UpdateVerb::GetDel => (Operation::Delete, Form::Previous),
            UpdateVerb::GetEx => (self.getex()?, Form::Previous),
            UpdateVerb::Append => (Operation::Append(self.value(2)?.into()), length),
            UpdateVerb::SetRange => match usize::try_from(number()?) {
                Ok(offset) => (Operation::Overwrite(offset, self.value(3)?.into()), length),
                Err(_) => return invalid("offset is out of range"),
            },
            UpdateVerb::Expire => (self.expire(Unit::Seconds, false)?, Form::Flag),
            UpdateVerb::PExpire => (self.expire(Unit::Milliseconds, false)?, Form::Flag),
            UpdateVerb::ExpireAt => (self.expire(Unit::Seconds, true)?, Form::Flag),
            UpdateVerb::PExpireAt => (self.expire(Unit::Milliseconds, true)?, Form::Flag),
            UpdateVerb::Persist => (
                Operation::Expire(Ttl::Never, TtlCondition { exists: Some(true), is_later: None }),
                Form::Flag,
            ),
        })
    }

    fn set(&self) -> Result<(Operation, Form)> {
        let mut condition = Condition::Always;
        let mut form = Form::Status;
        let ttl = self.options(3, ("KEEPTTL", Ttl::Keep), |word, following| {
            condition = match (&condition, word) {
                (_, word) if is(word, "GET") => {
                    form = Form::Previous;
                    return Ok(());
                }
                (Condition::Always | Condition::Absent, word) if is(word, "NX") => {
                    Condition::Absent
                }
                (Condition::Always | Condition::Present, word) if is(word, "XX") => {
                    Condition::Present
                }
                (Condition::Always, word) if is(word, "IFEQ") => {
                    let expected = following.next().ok_or(CommandError::Syntax)?;
                    Condition::Equals(Value::new(expected, self.limits)?.into())
                }
                _ => return Err(CommandError::Syntax.into()),
            };
            Ok(())
        })?;
        Ok((Operation::Set(self.value(2)?.into(), ttl.unwrap_or(Ttl::Never), condition), form))
    }

    fn getex(&self) -> Result<Operation> {
        let ttl =
            self.options(2, ("PERSIST", Ttl::Never), |_, _| Err(CommandError::Syntax.into()))?;
        Ok(ttl.map_or(Operation::Read, |ttl| Operation::Expire(ttl, TtlCondition::default())))
    }

    /// Parses the options from an index on, and returns the expiry time that they name. `keyword` names one without an
    /// argument, and `other` takes any further option.
    fn options(
        &self,
        first: usize,
        keyword: (&str, Ttl),
        mut other: impl FnMut(&[u8], &mut dyn Iterator<Item = &[u8]>) -> Result<()>,
    ) -> Result<Option<Ttl>> {
        let mut words = self.args.from(first);
        let mut chosen = None::<(&[u8], Option<&[u8]>)>;
        while let Some(word) = words.next() {
            let time = match Expiry::option(word, None) {
                Some(_) => Some(words.next().ok_or(CommandError::Syntax)?),
                None if is(word, keyword.0) => None,
                None => {
                    other(word, &mut words)?;
                    continue;
                }
            };
            // The same option may be repeated, and the last one wins.
            if chosen
                .replace((word, time))
                .is_some_and(|(before, _)| !before.eq_ignore_ascii_case(word))
            {
                return Err(CommandError::Syntax.into());
            }
        }
        let Some((word, time)) = chosen else { return Ok(None) };
        match Expiry::option(word, time) {
            Some(Ok(expiry)) => Ok(Some(self.ttl(expiry))),
            Some(Err(CommandError::Expiry(_))) => Err(CommandError::Expiry(self.name).into()),
            Some(Err(error)) => Err(error.into()),
            None => Ok(Some(keyword.1)),
        }
    }

    fn ttl(&self, expiry: Expiry) -> Ttl {
        let now = (self.now)();
        Some(expiry.deadline(now))
            .filter(|deadline| !deadline.has_passed(now))
            .map_or(Ttl::Past, Ttl::At)
    }

    fn expire(&self, unit: Unit, is_absolute: bool) -> Result<Operation> {
        const OPTIONS: [&str; 4] = ["NX", "XX", "GT", "LT"];
        if let Some(word) =
            self.args.from(3).find(|word| !OPTIONS.iter().any(|option| is(word, option)))
        {
            return invalid(&format!("Unsupported option {}", excerpt(word)));
        }
        let [nx, xx, gt, lt] = OPTIONS.map(|option| self.args.from(3).any(|word| is(word, option)));
        if nx && (xx || gt || lt) {
            return invalid("NX and XX, GT or LT options at the same time are not compatible");
        }
        if gt && lt {
            return invalid("GT and LT options at the same time are not compatible");
        }
        let now = ((self.now)().micros() / 1_000).cast_signed();
        let time = integer(self.args.get(2))?.checked_mul(unit.in_ms().cast_signed());
        let time = time.and_then(|time| time.checked_add(if is_absolute { 0 } else { now }));
        let time = time.ok_or(CommandError::Expiry(self.name))?;
        let ttl = if time > now { Ttl::At(capped(time.cast_unsigned())) } else { Ttl::Past };
        Ok(Operation::Expire(
            ttl,
            TtlCondition { exists: (nx || xx).then_some(xx), is_later: (gt || lt).then_some(gt) },
        ))
    }

    /// Parses a command that is a plain request outside a transaction or a script.
    fn plain(&self) -> Result<Statement> {
        let part = |operation: Operation, form| {
            move |key| KeyOperation { key, operation: operation.clone(), form }
        };
        let single =
            |key, operation, form| Statement::Single(KeyOperation { key, operation, form });
        let set = |value: Value, ttl| Operation::Set(value.into(), ttl, Condition::Always);
        let literal = |encode: &dyn Fn(&mut Vec<u8>)| {
            let mut bytes = Vec::new();
            encode(&mut bytes);
            Statement::Literal(bytes)
        };
        Ok(match Command::parse(self.args, self.limits)? {
            Command::Get(key) => single(key, Operation::Read, Form::Previous),
            Command::Set(key, value, expiry) => single(
                key,
                set(value, expiry.map_or(Ttl::Never, |expiry| self.ttl(expiry))),
                Form::Status,
            ),
            Command::Look(key, query) => single(key, Operation::Read, Form::Query(query)),
            Command::Left(key, unit) => single(
                key,
                Operation::Read,
                Form::Query(ValueQuery::Left(unit, (self.now)().micros() / 1_000)),
            ),
            Command::Del(keys) => Statement::Count(
                keys.into_iter().map(part(Operation::Delete, Form::Flag)).collect(),
            ),
            Command::Exists(keys) => {
                Statement::Count(keys.into_iter().map(part(Operation::Read, Form::Flag)).collect())
            }
            Command::Mget(keys) => Statement::Array(
                keys.into_iter().map(part(Operation::Read, Form::Previous)).collect(),
            ),
            Command::Mset(pairs) => {
                let write = |(key, value)| KeyOperation {
                    key,
                    operation: set(value, Ttl::Never),
                    form: Form::Status,
                };
                Statement::All(pairs.into_iter().map(write).collect())
            }
            Command::Ping(None) => literal(&|out| reply::simple(out, "PONG")),
            Command::Ping(Some(text)) | Command::Echo(text) => {
                literal(&|out| reply::bulk(out, text))
            }
            Command::Time => {
                let micros = (self.now)().micros();
                let parts = [micros / 1_000_000, micros % 1_000_000].map(|part| part.to_string());
                literal(&|out| reply::command(out, &parts))
            }
            Command::Accepted | Command::Transaction(Transaction::Unwatch) => {
                Statement::All(Vec::new())
            }
            _ => return Err(StatementError::NotAllowed(self.name)),
        })
    }
}
