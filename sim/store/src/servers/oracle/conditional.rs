//! The oracle's conditional commands, transactions and scripts. Each runs on a new key outside the map, so it has one right
//! reply. The differential workload covers keys with a history, and the contenders and appenders cover concurrency.
//!
//! The map is the oracle's model of its other keys. A step is a command with its expected reply. A script has one
//! command on each line, in which `KEY` stands for its key.

use kv::{
    core::ring::RING_SIZE,
    resp::table::{
        spec::CommandSpec,
        verb::{ScriptVerb as Script, UpdateVerb as Update},
    },
};
use sim_engine::Violation;

use super::{
    KEY_MARK, Oracle,
    session::Levels,
    step::{Expect, Query, Step},
};
use crate::{generate::keys::in_slot, servers::client::reply_parser::Reply};

/// A well-formed digest that belongs to no script.
const UNKNOWN_SCRIPT: &str = "0123456789012345678901234567890123456789";

fn integer(number: i64) -> Expect {
    Expect::Reply(Reply::Integer(number))
}

impl Oracle {
    /// Returns what to expect of a command that needs conditional writes.
    fn if_allowed(&self, expect: Expect) -> Expect {
        if self.setup.config.allows_conditional_writes() { expect } else { Expect::Error("ERR") }
    }

    /// Returns whether a step is a DEL that runs as conditional commands.
    pub(super) fn is_exact_delete(&self, step: &Step) -> bool {
        step.words[0] == "del"
            && self.session.write.is_majority()
            && self.setup.config.allows_conditional_writes()
    }

    /// Returns a key that no command has used, without adding it to the map.
    fn unused_key(&mut self) -> String {
        self.serial += 1;
        format!("{{new{KEY_MARK}{}", self.serial)
    }

    /// Generates a conditional command on a key that does not exist yet.
    #[warn(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    pub(super) fn update(&mut self, verb: Update, spec: &CommandSpec) -> Step {
        let key = &self.unused_key();
        // The map has no value for this key, so it expects a read of it to return null.
        let null = Expect::Read(key.clone(), Query::Value);

        let (args, expect): (&[&str], _) = match verb {
            Update::Incr => (&[key], integer(1)),
            Update::Decr => (&[key], integer(-1)),
            Update::IncrBy => (&[key, "5"], integer(5)),
            Update::DecrBy => (&[key, "5"], integer(-5)),
            Update::IncrByFloat => (&[key, "0.5"], Expect::Reply(Reply::Bulk("0.5".into()))),
            Update::SetNx => (&[key, "v"], integer(1)),
            Update::GetSet => (&[key, "v"], null),
            Update::GetDel | Update::GetEx => (&[key], null),
            Update::Append => (&[key, "ab"], integer(2)),
            Update::SetRange => (&[key, "3", "ab"], integer(5)),
            Update::Expire | Update::PExpire | Update::ExpireAt | Update::PExpireAt => {
                (&[key, "9"], integer(0))
            }
            Update::Persist => (&[key], integer(0)),
        };
        self.conditional(spec, args, expect)
    }

    /// Generates a call of a script, or a command on the script cache.
    #[warn(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    pub(super) fn script(&mut self, verb: Script, spec: &CommandSpec) -> Step {
        let key = &self.unused_key();

        let (args, expect): (&[&str], _) = match verb {
            Script::Eval => (&["INCR KEY\nINCR KEY", "1", key], integer(2)),
            Script::EvalRo => (&["EXISTS KEY", "1", key], integer(0)),
            Script::EvalSha | Script::EvalShaRo => {
                (&[UNKNOWN_SCRIPT, "1", key], Expect::Error("NOSCRIPT"))
            }
            Script::Load => (&["PING"], Expect::Success),
            Script::Exists => {
                (&[UNKNOWN_SCRIPT], Expect::Reply(Reply::Array(vec![Reply::Integer(0)])))
            }
            Script::Flush => (&[], Expect::ok()),
        };
        self.conditional(spec, args, expect)
    }

    /// Builds the step of a command that needs conditional writes.
    fn conditional(&self, spec: &CommandSpec, args: &[&str], expect: Expect) -> Step {
        // The table names a subcommand like `script|load`.
        let mut words: Vec<&str> = spec.name.split('|').collect();
        words.extend_from_slice(args);
        Step { is_conditional: true, ..Step::new(&words, self.if_allowed(expect)) }
    }

    /// Pipelines increments of new keys in a slot that has had no proposer, so that no ballot can be refused.
    pub(super) async fn increment_in_unused_slot(&mut self) -> Result<(), Violation> {
        let unused = (0..RING_SIZE).find(|slot| !self.used_slots.contains(slot));
        let Some(slot) = unused else { return Ok(()) };

        let steps = ["~first", "~second", "~third"].map(|name| Step {
            is_conditional: true,
            ..Step::new(&["INCR", &in_slot(slot, name)], Expect::Reply(Reply::Integer(1)))
        });
        self.connect(Levels::QUORUM).await?;
        self.exchange(&steps).await.map(drop)
    }

    /// Generates a MULTI block that is discarded or aborted, so that its commands must have no effect.
    pub(super) fn transaction(&mut self) -> Vec<Step> {
        let queued = Step {
            expect: self.if_allowed(Expect::Reply(Reply::Simple("QUEUED".into()))),
            ..self.plain_step()
        };

        let end = if self.random.random_bool(0.5) {
            vec![
                Step::refused(&["NO-SUCH-COMMAND"]),
                Step::new(&["EXEC"], Expect::Error("EXECABORT")),
            ]
        } else {
            vec![Step::ok(&["DISCARD"])]
        };
        [vec![Step::ok(&["MULTI"]), queued], end].concat()
    }

    /// Generates a WATCH that ends at once.
    pub(super) fn watch(&mut self) -> Vec<Step> {
        let key = self.key();
        vec![Step::new(&["WATCH", &key], self.if_allowed(Expect::ok())), Step::ok(&["UNWATCH"])]
    }
}
