//! The model of scripts. There is one, which runs the commands in its arguments.

use redis_model::{Command, Keyspace, Reply};

pub const SOURCE: &str = include_str!("script.lua");
/// The SHA-1 digest of [`SOURCE`].
pub const DIGEST: &str = "f75f8b3eac882ecbdfdaa0ca74d9e630ba0e3c09";

/// Runs EVAL or one of its variants.
pub fn eval(keyspace: &mut Keyspace, command: &Command<'_>) -> Reply {
    let (keys, arguments) = command.args[2..].split_at(command.args[1].parse().expect("a count"));
    if keys.len() > 1 && !keyspace.is_redis {
        return Reply::error("a script may declare one key at most; nothing was done");
    }
    if ![SOURCE, DIGEST].contains(&command.args[0]) {
        return Reply::Error("NOSCRIPT No matching script. Please use EVAL.".into());
    }
    keyspace.renew_tombstones(keys);
    let mut script =
        Script { draft: keyspace.clone(), keys, is_read_only: command.name.ends_with("_ro") };
    let outcome = script.run(arguments);
    if outcome.is_ok() || keyspace.is_redis {
        *keyspace = script.draft;
    }
    match outcome {
        Err(Reply::Error(text)) if keyspace.is_redis => {
            Reply::ErrorPrefix(format!("{text} script: {DIGEST}"))
        }
        Ok(reply) | Err(reply) => reply,
    }
}

struct Script<'a> {
    draft: Keyspace,
    keys: &'a [&'a str],
    is_read_only: bool,
}

impl Script<'_> {
    /// Returns the script's result, or the error that it raises.
    fn run(&mut self, arguments: &[&str]) -> Result<Reply, Reply> {
        let mut rest = &arguments[1..];
        let mut replies = Vec::new();
        let writes = self.draft.writes;
        while let [function, count, tail @ ..] = rest {
            let words;
            (words, rest) = tail.split_at(count.parse().expect("a count"));
            match self.call(words) {
                error @ (Reply::Error(_) | Reply::ErrorPrefix(_)) if *function == "call" => {
                    return Err(error);
                }
                reply => replies.push(reply),
            }
        }
        match arguments[0] {
            "raise" => Err(Reply::Error("MINE raised".into())),
            "refuse" if self.draft.writes > writes && !self.draft.is_redis => {
                Ok(Reply::Error("BUSY refused (returned by a script that wrote its key)".into()))
            }
            "refuse" => Ok(Reply::Error("BUSY refused".into())),
            "last" => Ok(replies.pop().unwrap_or(Reply::Null)),
            _ => Ok(Reply::Array(replies)),
        }
    }

    fn call(&mut self, words: &[&str]) -> Reply {
        let Ok(command) = Command::parse(words) else {
            return Reply::error("Wrong number of args calling Redis command from script");
        };
        if command.name == "watch" {
            return Reply::error("This Redis command is not allowed from script");
        }
        if command.is_write && self.is_read_only {
            return Reply::error("Write commands are not allowed from read-only scripts.");
        }
        if !self.draft.is_redis
            && self.draft.accessed_keys(&command).iter().any(|key| !self.keys.contains(key))
        {
            return Reply::error("a script may access only the key that it declares");
        }
        // Lua's numbers are doubles. Redis converts one beyond 64 bits as its processor does.
        match self.draft.run(&command) {
            Reply::Integer(number) if self.draft.is_redis && number as f64 >= i64::MAX as f64 => {
                Reply::Between(i64::MIN, i64::MAX)
            }
            Reply::Integer(number) => Reply::Integer(number as f64 as i64),
            reply => reply,
        }
    }
}
