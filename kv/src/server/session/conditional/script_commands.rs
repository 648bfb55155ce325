//! EVAL, EVALSHA and SCRIPT: parses them, and hands their work to a task.
//!
//! Arguments are indexed from the command's name, which is 0: `EVAL script numkeys [key] [arg ...]`, or
//! `SCRIPT subcommand [arg ...]`. EVALSHA has the script's id, its SHA-1 in hexadecimal, in place of its
//! source.

use std::{sync::Arc, time::Instant};

use super::{NotStarted, Started, script_runner, wait_if};
use crate::{
    core::{conditional::NO_VERSION, quorum::Level, types::Key},
    node::io::delivery::SessionRequest,
    resp::{
        codec::{
            args::{Args, OwnedArgs},
            reply,
        },
        error::{CommandError, integer},
        table::verb::ScriptVerb::{self, *},
    },
    server::{
        platform::compile_script,
        session::{
            Session,
            pipeline::{Access, ReplyKind},
        },
        state::{
            Server,
            scripts::{Caller, MAX_SCRIPT_BYTES, ScriptCall, ScriptId},
        },
    },
};

const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";

/// Copies the source of a script, unless it exceeds the size limit.
fn source_of(text: &[u8]) -> Result<Arc<[u8]>, String> {
    if text.len() > MAX_SCRIPT_BYTES {
        Err(format!("ERR the script has {} bytes, the limit is {MAX_SCRIPT_BYTES}", text.len()))
    } else {
        Ok(text.into())
    }
}

impl Session {
    /// Starts a variant of EVAL, or a subcommand of SCRIPT.
    pub(super) fn script_command(&mut self, verb: ScriptVerb, args: Args<'_>) -> Started {
        let server = self.server().expect("admission requires a serving node");
        match verb {
            Eval | EvalRo | EvalSha | EvalShaRo => return self.eval(server, verb, args),
            // SCRIPT waits for the earlier commands, because they may still add to the cache.
            _ if !self.pipeline.is_empty() => return Err(NotStarted::MustWait),
            Load => {
                let source = source_of(args.get(2))?;
                let caller = self.begin_script(None, source.len());
                // Later commands wait for this one, so that a pipelined EVALSHA finds the script.
                self.is_exclusive = true;
                server.spawn(load(server.clone(), caller, source));
            }
            Exists => self.reply_with(|out, _| {
                // The ids follow the two words `SCRIPT EXISTS`.
                reply::array(out, args.len() - 2);
                for hex in args.from(2) {
                    let cached = ScriptId::parse(hex).and_then(|id| server.scripts.get(id));
                    reply::integer(out, cached.is_some().into());
                }
            }),
            Flush => {
                // The syntax is `SCRIPT FLUSH [SYNC|ASYNC]`, and both modes do the same.
                let is_mode = |word: &[u8]| {
                    word.eq_ignore_ascii_case(b"SYNC") || word.eq_ignore_ascii_case(b"ASYNC")
                };
                if args.len() > 3 || !args.from(2).all(is_mode) {
                    return Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into());
                }

                server.scripts.flush(&server.node, &server.links.connected_peers());
                self.ok();
            }
        }
        Ok(())
    }

    /// Returns the key of `EVAL script numkeys [key] [arg ...]`, if it declares one.
    fn declared_key(&self, args: Args<'_>) -> Result<Option<Key>, NotStarted> {
        let key_count = integer(args.get(2))?;
        if key_count < 0 {
            return Err("ERR Number of keys can't be negative".into());
        }
        let words_after_count = args.len() as u64 - 3;
        if key_count.cast_unsigned() > words_after_count {
            return Err("ERR Number of keys can't be greater than number of args".into());
        }

        match key_count {
            0 => Ok(None),
            1 => {
                let key = Key::new(args.get(3), &self.limits()).map_err(CommandError::from)?;
                Ok(Some(key))
            }
            _ => Err("ERR a script may declare one key at most; nothing was done".into()),
        }
    }

    /// Spawns the task that gets a script's source, runs it and answers the command.
    fn eval(&mut self, server: Arc<Server>, verb: ScriptVerb, args: Args<'_>) -> Started {
        let key = self.declared_key(args)?;
        if let Some(key) = &key {
            wait_if(self.waits_for(key, Access::Exclusive))?;
        }

        let id = if matches!(verb, EvalSha | EvalShaRo) {
            ScriptId::parse(args.get(1)).ok_or(NO_SCRIPT)?
        } else {
            server.scripts.insert(&source_of(args.get(1))?)
        };
        let cached = server.scripts.get(id);

        // The script's own arguments follow `EVAL script numkeys [key]`.
        let first_argument = if key.is_some() { 4 } else { 3 };
        let args = OwnedArgs::new(args.from(first_argument));

        // A script that is not cached is fetched from the peers, and a connection fetches only one at a time.
        self.is_exclusive |= cached.is_none();
        let held_bytes = args.bytes() + cached.as_ref().map_or(0, |source| source.len());
        let caller = self.begin_script(key.as_ref(), held_bytes);

        let (address, _) = self.connection.address_and_name();
        let user = self.auth.shared_user().expect("only a user may run a script");
        let dialect = self.dialect;
        let is_read_only = matches!(verb, EvalRo | EvalShaRo);

        // WAIT assumes that every script that may write does so.
        if key.is_some() && !is_read_only {
            self.note_write(Level::Quorum);
        }

        server.clone().spawn(async move {
            let source = match cached {
                Some(source) => Some(source),
                None => {
                    server.scripts.fetch(&server.node, &server.links.connected_peers(), id).await
                }
            };
            let Some(source) = source else {
                let outcome = Err(NO_SCRIPT.into());
                return script_runner::answer(&server, caller.request, outcome, NO_VERSION);
            };

            let call = ScriptCall { caller, source, args, user, address, dialect, is_read_only };
            script_runner::submit(&server, key, call).await;
        });
        Ok(())
    }

    /// Adds a command whose encoded reply a task will supply, and which holds `bytes` until then.
    fn begin_script(&mut self, key: Option<&Key>, bytes: usize) -> Caller {
        let received = Instant::now();

        // The task gets only a weak reference, from which it learns that the pipeline has dropped the
        // command.
        let bytes = Arc::new(bytes);
        let charge = Arc::downgrade(&bytes);
        let request_count = 1;
        let sequence = self.pipeline.begin_conditional(ReplyKind::Encoded(bytes), request_count);
        match key {
            Some(key) => self.track(sequence, key, Access::Exclusive),
            None => self.pipeline.sent_keyless(),
        }

        let handle = self.handle.as_ref().expect("admission requires a serving node");
        let request = SessionRequest { session: handle.session, sequence }.id();
        let deadline = self.pipeline.deadline.map(|limit| received + limit);
        Caller { request, era: handle.era, received, deadline, charge }
    }
}

/// Runs SCRIPT LOAD: caches a script if it compiles, and replies with its id.
async fn load(server: Arc<Server>, caller: Caller, source: Arc<[u8]>) {
    let is_wanted = || script_runner::keeps_waiting(&server, &caller);
    let Some(permit) = script_runner::wait_for_thread(&server, is_wanted).await else { return };

    let compiled =
        script_runner::on_thread(permit, move || compile_script(&source).map(|()| source)).await;

    // The outer error is a thread that failed to start, and the inner one is the compiler's. Either becomes
    // the reply.
    let encoded = compiled.flatten().map(|source| {
        let mut out = Vec::new();
        reply::bulk(&mut out, server.scripts.insert(&source).hex().as_bytes());
        out
    });
    script_runner::answer(&server, caller.request, encoded, NO_VERSION);
}
