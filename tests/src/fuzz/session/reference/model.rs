//! The model of a server with two connections: their protocols, blocks and watches.

use std::{collections::BTreeMap, mem};

use redis_model::{Command, Failure, History, Keyspace, Replies, Reply};

use super::{generator::Pipeline, script};

#[derive(Default)]
pub struct Model {
    pub keyspace: Keyspace,
    connections: [Connection; 2],
}

#[derive(Default)]
struct Connection {
    is_resp3: bool,
    /// The history of each key at its WATCH, or `None` if that failed.
    watched: BTreeMap<String, Option<History>>,
    block: Option<Block>,
}

#[derive(Default)]
struct Block {
    commands: Vec<Vec<String>>,
    /// The only key that Orrery allows in it.
    key: Option<String>,
    is_aborted: bool,
}

impl Model {
    /// Runs a pipeline, and describes the first reply that the model does not allow.
    pub fn check(&mut self, pipeline: &Pipeline, replies: &Replies) -> Result<(), String> {
        for (index, (words, found)) in pipeline.commands.iter().zip(&replies.complete).enumerate() {
            let is_null = matches!(&found[..], b"*-1\r\n" | b"_\r\n");
            let expected = self.run(pipeline.connection, words, is_null);
            if expected.strip(found, self.connections[pipeline.connection].is_resp3) != Some(&[]) {
                let name = &words[0];
                let found = found.escape_ascii();
                return Err(format!(
                    "command {index} of the last pipeline, {name}, got {found} instead of {expected:?}"
                ));
            }
        }
        let sent = pipeline.commands.len();
        let received = replies.complete.len();
        if sent != received || !replies.partial.is_empty() {
            return Err(format!(
                "{sent} commands got {received} replies and {} more bytes",
                replies.partial.len()
            ));
        }
        Ok(())
    }

    /// Runs a command. `prefers_conflict` decides an EXEC that may either run or fail.
    pub fn run(&mut self, connection: usize, words: &[String], prefers_conflict: bool) -> Reply {
        let connection = &mut self.connections[connection];
        let keyspace = &mut self.keyspace;
        let command = match Command::parse(words) {
            Ok(command) => command,
            Err(failure) => return connection.reject(failure.reply()),
        };
        match (&*command.name, &mut connection.block) {
            ("reset", _) => {
                *connection = Connection::default();
                Reply::Status("RESET")
            }
            ("multi", Some(_)) => Reply::error("MULTI calls can not be nested"),
            ("watch", Some(_)) => Reply::error("WATCH inside MULTI is not allowed"),
            ("discard", None) => Reply::error("DISCARD without MULTI"),
            ("multi", None) => {
                let key = connection.watched.keys().next().cloned();
                connection.block = Some(Block { key, ..Block::default() });
                Reply::OK
            }
            ("discard", Some(_)) | ("unwatch", None) => {
                connection.block = None;
                connection.watched.clear();
                Reply::OK
            }
            ("exec", _) => connection.exec(keyspace, prefers_conflict),
            (_, Some(block)) => {
                if !keyspace.is_redis
                    && let Err(error) = block.admit(keyspace, &command)
                {
                    return connection.reject(error);
                }
                block.commands.push(words.to_vec());
                Reply::Status("QUEUED")
            }
            ("watch", None) => connection.watch(keyspace, &command.args),
            ("hello", None) => {
                connection.is_resp3 = command.args == ["3"];
                Reply::Map
            }
            ("script|load", None) => Reply::Bulk(script::DIGEST.into()),
            (_, None) => execute(keyspace, &command),
        }
    }
}

fn execute(keyspace: &mut Keyspace, command: &Command<'_>) -> Reply {
    if command.is_script() { script::eval(keyspace, command) } else { keyspace.run(command) }
}

impl Connection {
    fn reject(&mut self, error: Reply) -> Reply {
        if let Some(block) = &mut self.block {
            block.is_aborted = true;
        }
        error
    }

    fn watch(&mut self, keyspace: &Keyspace, keys: &[&str]) -> Reply {
        for key in keys {
            self.watched.entry(key.to_string()).or_insert(Some(keyspace.history(key)));
        }
        if self.watched.len() > 1 && !keyspace.is_redis {
            self.watched = [(keys[0].into(), None)].into();
            return Reply::error("WATCH takes one key only; the next EXEC will fail");
        }
        Reply::OK
    }

    fn exec(&mut self, keyspace: &mut Keyspace, prefers_conflict: bool) -> Reply {
        let Some(block) = self.block.take() else { return Reply::error("EXEC without MULTI") };
        let watched = mem::take(&mut self.watched);
        if block.is_aborted {
            return Reply::Error(
                "EXECABORT Transaction discarded because of previous errors.".into(),
            );
        }
        for (key, then) in watched {
            let now = keyspace.history(&key);
            if then
                .is_none_or(|then| then.changes != now.changes || then != now && prefers_conflict)
            {
                return Reply::NullArray;
            }
        }
        keyspace.renew_tombstones(block.key.as_deref().as_slice());
        let commands = block.commands.iter().flat_map(|words| Command::parse(words));
        Reply::Array(commands.map(|command| execute(keyspace, &command)).collect())
    }
}

impl Block {
    /// Checks Orrery's own rules for the commands of a block.
    fn admit(&mut self, keyspace: &Keyspace, command: &Command<'_>) -> Result<(), Reply> {
        let name = &command.name;
        if command.is_script() {
            return Err(Reply::ErrorPrefix(format!(
                "ERR '{name}' is not allowed in a transaction"
            )));
        }
        if name == "mset" && command.args.len() % 2 == 1 {
            return Err(Failure::arity(name).reply());
        }
        for key in keyspace.accessed_keys(command) {
            if !self.is_aborted && self.key.get_or_insert_with(|| key.into()) != key {
                return Err(Reply::ErrorPrefix(
                    "ERR a transaction is atomic on one key only; ".into(),
                ));
            }
        }
        Ok(())
    }
}
