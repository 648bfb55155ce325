//! RESP2, the protocol of Redis, with a command for each operation.

use std::{collections::BTreeMap, marker::PhantomData};

use harness::low_level::text::excerpt;
use serde_json::Value;
use sim_history::operations::{Call, NamedWorkload, Signature};

use super::{
    encoding::Place,
    interface::{Decoded, Exchange, Protocol, Redirection},
    outcome::success,
    resp_reply::{
        ParseError, Reply, {self},
    },
    template::{Template, TemplateError, parse_each},
};

/// The commands of a [`Resp`].
///
/// ```
/// use programs::{operations::KeyValue, protocol::RespBuilder};
///
/// let protocol = RespBuilder::new()
///     .command("get", ["GET", "{key}"])
///     .command("put", ["SET", "{key}", "{value}"])
///     .not_applied("LOADING")
///     .build::<KeyValue>()?;
/// # Ok::<(), programs::protocol::TemplateError>(())
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct RespBuilder {
    handshake: Vec<Vec<String>>,
    commands: BTreeMap<String, Vec<String>>,
    not_applied: Vec<String>,
}

impl RespBuilder {
    /// Starts without commands.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a command that precedes the first request of each connection. If it fails, that request's outcome is unknown.
    pub fn handshake(mut self, command: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.handshake.push(command.into_iter().map(Into::into).collect());
        self
    }

    /// Sets the command of an operation. Its reply is the result. Transactions take a command for `append` and one for `read`,
    /// which are sent between `MULTI` and `EXEC`.
    pub fn command(
        mut self,
        operation: impl Into<String>,
        command: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        self.commands.insert(operation.into(), command.into_iter().map(Into::into).collect());
        self
    }

    /// Declares that an error which starts with `prefix` means that the request had no effect. After any other error its outcome
    /// is unknown. `MOVED` and `ASK` are followed in any case.
    pub fn not_applied(mut self, prefix: impl Into<String>) -> Self {
        self.not_applied.push(prefix.into());
        self
    }

    /// Returns the protocol for the workload `W`.
    ///
    /// # Errors
    ///
    /// Fails if an operation has no command, or if a command is empty or has an unknown operation or placeholder.
    pub fn build<W: NamedWorkload>(self) -> Result<Resp<W>, TemplateError> {
        self.build_with(W::OPERATIONS)
    }

    /// Like [`build`](Self::build), for a workload whose operations depend on its value.
    ///
    /// # Errors
    ///
    /// As for `build`.
    pub fn build_for<W: NamedWorkload>(self, workload: &W) -> Result<Resp<W>, TemplateError> {
        self.build_with(&workload.signatures())
    }

    pub(crate) fn build_with<W: NamedWorkload>(
        self,
        operations: &[Signature],
    ) -> Result<Resp<W>, TemplateError> {
        let operations = if W::STEPS.is_empty() { operations } else { W::STEPS };
        let commands =
            parse_each(&self.commands, operations, |words, signature| parse(words, signature))?;
        Ok(Resp {
            handshake: self.handshake,
            commands,
            not_applied: self.not_applied,
            workload: PhantomData,
        })
    }
}

fn parse(words: &[String], signature: &Signature) -> Result<Vec<Template>, String> {
    if words.is_empty() {
        return Err("the command is empty".to_owned());
    }
    words.iter().map(|word| Template::parse(word, signature, Place::Text)).collect()
}

/// Reads an error such as `MOVED 3999 10.0.0.2:6379`.
fn redirection(error: &str) -> Option<Redirection> {
    let [code @ ("MOVED" | "ASK"), slot, server] = error.split(' ').collect::<Vec<_>>()[..] else {
        return None;
    };
    slot.parse::<u32>().ok()?;

    // An address of IPv6 has colons too.
    let (host, port) = server.rsplit_once(':')?;
    Some(Redirection {
        host: host.into(),
        port: port.parse().ok()?,
        is_temporary: code == "ASK",
        reason: excerpt(error.as_bytes()),
    })
}

/// Returns whether `ASKING` must precede a request. Without it, the server that imports a slot would refer the request back.
fn is_asking<W: NamedWorkload>(exchange: &Exchange<'_, W>) -> bool {
    exchange.redirection.is_some_and(|redirection| redirection.is_temporary)
}

/// RESP2 for the workload `W`. [`RespBuilder`] creates it.
#[derive_where::derive_where(Clone, Debug)]
pub struct Resp<W> {
    handshake: Vec<Vec<String>>,
    commands: BTreeMap<String, Vec<Template>>,
    not_applied: Vec<String>,
    workload: PhantomData<fn() -> W>,
}

impl<W: NamedWorkload> Resp<W> {
    fn handshake(&self, exchange: &Exchange<'_, W>) -> &[Vec<String>] {
        if exchange.is_first { &self.handshake } else { &[] }
    }

    fn command(&self, call: &Call) -> Option<Vec<String>> {
        let words = self.commands.get(call.operation())?;
        Some(words.iter().map(|word| word.fill(call)).collect())
    }

    fn interpret(
        &self,
        exchange: &Exchange<'_, W>,
        mut input: &[u8],
    ) -> Result<Decoded<W::Response>, ParseError> {
        // The request was sent behind these commands, so it may have run without their effect.
        for _ in self.handshake(exchange) {
            if let Reply::Error(error) = resp_reply::parse(&mut input)? {
                return Ok(Decoded::Unknown(format!("handshake: {}", excerpt(error.as_bytes()))));
            }
        }

        // Even if `ASKING` fails, the request's own reply states its outcome.
        if is_asking(exchange) {
            resp_reply::parse(&mut input)?;
        }

        // `MULTI` and each queued step have a reply before that of `EXEC`. If `MULTI` fails, the steps may have run.
        let is_transaction = !W::STEPS.is_empty();
        let mut step_redirection = None;
        if is_transaction {
            if let Reply::Error(error) = resp_reply::parse(&mut input)? {
                return Ok(Decoded::Unknown(format!("MULTI: {}", excerpt(error.as_bytes()))));
            }
            for _ in W::steps(exchange.request) {
                if let Reply::Error(error) = resp_reply::parse(&mut input)? {
                    step_redirection = step_redirection.or_else(|| redirection(&error));
                }
            }
        }

        let reply = resp_reply::parse(&mut input)?;
        if !input.is_empty() {
            return Err(ParseError::Invalid);
        }

        // The redirection of a step counts only if the server has then refused the entire transaction.
        if let Reply::Error(error) = &reply
            && let Some(redirection) = redirection(error).or(step_redirection)
        {
            return Ok(Decoded::Redirected(redirection));
        }

        Ok(match reply {
            Reply::Value(Value::Null) if is_transaction => Decoded::Failed("aborted".to_owned()),
            Reply::Value(result) => success(exchange, &result),
            Reply::Error(error)
                if self.not_applied.iter().any(|start| error.starts_with(start)) =>
            {
                Decoded::Failed(excerpt(error.as_bytes()))
            }
            Reply::Error(error) | Reply::PartialError(error) => {
                Decoded::Unknown(excerpt(error.as_bytes()))
            }
        })
    }
}

impl<W: NamedWorkload> Protocol for Resp<W> {
    type Workload = W;

    fn describe_request(request: &W::Request) -> Call {
        W::call(request)
    }

    fn describe_response(request: &W::Request, response: &W::Response) -> Value {
        W::result(request, response)
    }

    fn encode(&self, exchange: &Exchange<'_, W>) -> Option<Vec<u8>> {
        let mut commands = self.handshake(exchange).to_vec();
        if is_asking(exchange) {
            commands.push(vec!["ASKING".to_owned()]);
        }

        if W::STEPS.is_empty() {
            commands.push(self.command(&W::call(exchange.request))?);
        } else {
            commands.push(vec!["MULTI".to_owned()]);
            for step in W::steps(exchange.request) {
                commands.push(self.command(&step)?);
            }
            commands.push(vec!["EXEC".to_owned()]);
        }

        let mut text = String::new();
        for words in commands {
            text += &format!("*{}\r\n", words.len());
            for word in words {
                text += &format!("${}\r\n{word}\r\n", word.len());
            }
        }
        Some(text.into_bytes())
    }

    fn decode(&self, exchange: &Exchange<'_, W>, reply: &[u8]) -> Decoded<W::Response> {
        match self.interpret(exchange, reply) {
            Ok(decoded) => decoded,
            Err(ParseError::Incomplete) => Decoded::Incomplete,
            Err(ParseError::Invalid) => Decoded::Invalid(format!(
                "expected one reply in RESP2, but found {}",
                excerpt(reply)
            )),
        }
    }
}
