//! The model's parser: the names, arities, keys and options of commands.

use crate::reply::Reply;

pub const NOT_AN_INTEGER: &str = "value is not an integer or out of range";

/// The reason why a command changes nothing.
pub enum Failure {
    /// An argument is invalid, whatever the key holds.
    Argument(String),
    /// The operation does not apply to the value.
    Value(&'static str),
    /// The new value would exceed the limit.
    TooLong,
    /// The result depends on where a [`Time`](crate::Time) lies within its bounds. An exact clock never causes this.
    Undecidable,
}

impl Failure {
    pub(crate) fn syntax() -> Self {
        Self::Argument("syntax error".into())
    }

    /// Creates the failure of a command with too few or too many arguments.
    pub fn arity(name: &str) -> Self {
        Self::Argument(format!("wrong number of arguments for '{name}' command"))
    }

    pub(crate) fn expiry(name: &str) -> Self {
        Self::Argument(format!("invalid expire time in '{name}' command"))
    }

    /// Returns the error that a server sends.
    ///
    /// # Panics
    ///
    /// Panics if the failure is [`Self::Undecidable`].
    pub fn reply(self) -> Reply {
        match self {
            Self::Argument(text) => Reply::error(&text),
            Self::Value(text) => Reply::error(text),
            // Each server names its own limit.
            Self::TooLong => Reply::ErrorPrefix("ERR string exceeds maximum allowed size (".into()),
            Self::Undecidable => panic!("the reply depends on the exact time"),
        }
    }
}

/// A known command with a valid number of arguments.
pub struct Command<'a> {
    /// In lowercase, and `command|subcommand` for a subcommand.
    pub name: String,
    /// The words after the name.
    pub args: Vec<&'a str>,
    /// Whether it may change a key.
    pub is_write: bool,
}

impl<'a> Command<'a> {
    /// Parses the name, and checks the number of arguments.
    ///
    /// # Errors
    ///
    /// The model does not know the command, or the number is wrong.
    pub fn parse(words: &'a [impl AsRef<str>]) -> Result<Self, Failure> {
        const ANY: usize = usize::MAX;
        let mut args: Vec<&str> = words.iter().map(AsRef::as_ref).collect();
        let first = args.remove(0);
        let mut name = first.to_lowercase();
        if ["object", "memory", "script"].contains(&&*name) {
            name = format!("{name}|{}", args.remove(0).to_lowercase());
        }
        let (arity, is_write) = match &*name {
            "ping" | "multi" | "exec" | "discard" | "unwatch" | "reset" => (0..=0, false),
            "echo" | "hello" | "script|load" => (1..=1, false),
            "get" | "strlen" | "type" | "object|encoding" => (1..=1, false),
            "ttl" | "pttl" | "expiretime" | "pexpiretime" => (1..=1, false),
            "mget" | "exists" | "touch" | "watch" | "memory|usage" => (1..=ANY, false),
            "eval" | "evalsha" | "eval_ro" | "evalsha_ro" => (2..=ANY, false),
            "getrange" | "substr" => (3..=3, false),
            "incr" | "decr" | "getdel" | "persist" => (1..=1, true),
            "del" | "unlink" | "getex" => (1..=ANY, true),
            "incrby" | "decrby" | "incrbyfloat" | "setnx" | "getset" | "append" => (2..=2, true),
            "set" | "mset" | "expire" | "pexpire" | "expireat" | "pexpireat" => (2..=ANY, true),
            "setex" | "psetex" | "setrange" => (3..=3, true),
            _ => {
                let quoted: String = args.iter().map(|arg| format!("'{arg}' ")).collect();
                let text = format!("unknown command '{first}', with args beginning with: {quoted}");
                return Err(Failure::Argument(text));
            }
        };
        if arity.contains(&args.len()) {
            Ok(Self { name, args, is_write })
        } else {
            Err(Failure::arity(&name))
        }
    }

    /// Returns whether it is EVAL or one of its variants.
    pub fn is_script(&self) -> bool {
        self.name.starts_with("eval")
    }

    /// Returns the keys of a command that a block may hold.
    pub fn keys(&self) -> Vec<&'a str> {
        match &*self.name {
            "ping" | "echo" | "unwatch" => Vec::new(),
            "mget" | "exists" | "touch" | "del" | "unlink" => self.args.clone(),
            "mset" => self.args.iter().step_by(2).copied().collect(),
            _ => vec![self.args[0]],
        }
    }
}

/// Parses an integer in its shortest form.
pub fn integer(text: &str) -> Result<i64, Failure> {
    let number = text.parse().ok().filter(|number: &i64| number.to_string() == text);
    number.ok_or_else(|| Failure::Argument(NOT_AN_INTEGER.into()))
}

/// The options of SET or GETEX, in lowercase, each with its argument or an empty one.
#[derive(Default)]
pub struct Options<'a> {
    pub condition: Option<(&'a str, &'a str)>,
    pub expiry: Option<(&'a str, &'a str)>,
    pub get: Option<(&'a str, &'a str)>,
}

impl<'a> Options<'a> {
    /// Parses the expiry times, and the `others`.
    pub fn parse(words: &[&'a str], others: &[&'a str]) -> Result<Self, Failure> {
        const TIMES: [&str; 4] = ["ex", "px", "exat", "pxat"];
        let mut options = Self::default();
        let mut words = words.iter().copied();
        while let Some(word) = words.next() {
            let known = TIMES.iter().chain(others).find(|name| name.eq_ignore_ascii_case(word));
            let name = *known.ok_or_else(Failure::syntax)?;
            let has_argument = name == "ifeq" || TIMES.contains(&name);
            let argument =
                if has_argument { words.next().ok_or_else(Failure::syntax)? } else { "" };
            let group = match name {
                "nx" | "xx" | "ifeq" => &mut options.condition,
                "get" => &mut options.get,
                _ => &mut options.expiry,
            };
            if group.replace((name, argument)).is_some_and(|(old, _)| old != name || old == "ifeq")
            {
                return Err(Failure::syntax());
            }
        }
        Ok(options)
    }
}
