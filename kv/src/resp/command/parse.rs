//! Parsing of a [`Command`].

use super::{
    Command, CommandQuery, MAX_LISTED_RECORDS, RingCommand, Transaction, client::ClientCommand,
    cluster::ClusterCommand, hello, is_conditional_option, scan::Scan, script_keys,
    slowlog::SlowCommand, value_query::ValueQuery,
};
use crate::{
    core::{
        quorum::Level,
        record::{Record, Version},
        ring::RING_SIZE,
        time::{Deadline, Timestamp},
        types::{Key, LimitError, Limits, NodeId, NotANode, Value, is_address},
    },
    resp::{
        codec::args::Args,
        error::{CommandError, args_excerpt, excerpt, integer},
        table::{
            Lookup,
            introspection::filtered_names,
            spec::CommandSpec,
            unsupported,
            verb::{AccessVerb, ClientSubcommand, Verb},
        },
        ttl::Expiry,
    },
};

/// Maximum number of arguments of COMMAND INFO or COMMAND DOCS. Each name can produce a long reply, and there are far
/// fewer commands than this.
const MAX_COMMAND_NAMES: usize = 4_096;

impl<'a> Command<'a> {
    /// Parses arguments into a command, checking keys and values against `limits`.
    pub fn parse(args: Args<'a>, limits: &Limits) -> Result<Self, CommandError> {
        Self::parse_as(CommandSpec::lookup(args.get(0), args.from(1)), args, limits)
    }

    /// Like [`Command::parse`], after the search for the command's name.
    #[expect(clippy::too_many_lines, reason = "it has one short arm for each command")]
    pub(crate) fn parse_as(
        search: Lookup,
        args: Args<'a>,
        limits: &Limits,
    ) -> Result<Self, CommandError> {
        let name = args.get(0);
        let entry = match search {
            Lookup::Entry(entry) => entry,
            Lookup::NoSubcommand(entry) if args.get(1).eq_ignore_ascii_case(b"HELP") => {
                return Ok(Command::Help(entry));
            }
            Lookup::NoSubcommand(entry) => {
                let command = entry.name;
                let subcommand = excerpt(args.get(1));
                return Err(CommandError::Subcommand { command, subcommand });
            }
            Lookup::Nothing => {
                return Err(match unsupported::why(name) {
                    Some(reason) => CommandError::Refused(excerpt(name), reason),
                    None => CommandError::Unknown(excerpt(name), args_excerpt(args.from(1))),
                });
            }
        };
        if !entry.takes_count(args.len()) {
            return Err(CommandError::Arity(entry.name));
        }
        let key = |at: usize| Key::new(args.get(at), limits);
        Ok(match entry.verb {
            Verb::Get => Command::Get(key(1)?),
            Verb::Set => return set(args, limits),
            Verb::SetFor(unit) => {
                let expiry = Expiry::after(unit, args.get(2), entry.name)?;
                Command::Set(key(1)?, Value::new(args.get(3), limits)?, Some(expiry))
            }
            Verb::Left(unit) => Command::Left(key(1)?, unit),
            Verb::Ends(unit) => Command::Look(key(1)?, ValueQuery::Ends(unit)),
            Verb::Del | Verb::Unlink => Command::Del(keys(args, limits)?),
            Verb::Exists => Command::Exists(keys(args, limits)?),
            Verb::Mget => Command::Mget(keys(args, limits)?),
            Verb::Mset => return mset(args, limits),
            Verb::Strlen => Command::Look(key(1)?, ValueQuery::Length),
            Verb::Type => Command::Look(key(1)?, ValueQuery::Type),
            Verb::GetRange => {
                let part = ValueQuery::Part(integer(args.get(2))?, integer(args.get(3))?);
                Command::Look(key(1)?, part)
            }
            Verb::ObjectEncoding => Command::Look(key(2)?, ValueQuery::Encoding),
            Verb::MemoryUsage => return usage(args, limits),
            Verb::Wait => return wait(args),
            Verb::Time => Command::Time,
            Verb::SlowAbout(word) => Command::Slow(SlowCommand::parse(word, args)?),
            Verb::ClusterAbout(word) => {
                Command::Cluster(ClusterCommand::parse(word, args, limits)?)
            }
            Verb::Ping if args.len() > 2 => return Err(CommandError::Arity(entry.name)),
            Verb::Ping => Command::Ping(args.from(1).next()),
            Verb::Echo => Command::Echo(args.get(1)),
            Verb::Command => Command::Commands(CommandQuery::All),
            Verb::CommandCount => Command::Commands(CommandQuery::Count),
            Verb::CommandList => command_list(args)?,
            Verb::CommandInfo | Verb::CommandDocs if args.len() > MAX_COMMAND_NAMES => {
                return Err(CommandError::Arity(entry.name));
            }
            Verb::CommandInfo => Command::Commands(CommandQuery::Info(
                args.from(2).map(CommandSpec::named).collect(),
            )),
            Verb::CommandDocs => {
                let named = args.from(2).filter_map(CommandSpec::named).collect();
                Command::Commands(CommandQuery::Docs((args.len() > 2).then_some(named)))
            }
            Verb::CommandGetkeys => Command::Commands(CommandQuery::Keys(keys_of(args)?)),
            Verb::Info => Command::Info(args.from(1).collect()),
            Verb::ClientAbout(word) => Command::Client(ClientCommand::parse(word, args)?),
            Verb::OnOrOff => return on_or_off(args.get(2)),
            Verb::Accepted => Command::Accepted,
            Verb::Select if args.get(1) == b"0" => Command::Accepted,
            Verb::Select => {
                integer(args.get(1))?;
                return Err(CommandError::Database);
            }
            Verb::ConfigGet => Command::ConfigGet(args.from(2).collect()),
            Verb::Dbsize => Command::Dbsize,
            Verb::Flush => return flush(args),
            Verb::Keys => Command::Keys(args.get(1)),
            Verb::RandomKey => Command::RandomKey,
            Verb::Scan => Command::Scan(Scan::parse(args)?),
            Verb::Quit => Command::Quit,
            Verb::Reset => Command::Reset,
            Verb::Multi => Command::Transaction(Transaction::Multi),
            Verb::Exec => Command::Transaction(Transaction::Exec),
            Verb::Discard => Command::Transaction(Transaction::Discard),
            Verb::Watch => Command::Transaction(Transaction::Watch),
            Verb::Unwatch => Command::Transaction(Transaction::Unwatch),
            Verb::Consistency => return consistency(args),
            Verb::Ring => Command::Ring(RingCommand::Show),
            Verb::RingCancel => Command::Ring(RingCommand::Cancel),
            Verb::RingEvict => Command::Ring(evict(args)?),
            Verb::RingJoin => Command::Ring(RingCommand::Join(address(args.get(2))?)),
            Verb::RingLeave => Command::Ring(RingCommand::Leave(node(args.get(2))?)),
            Verb::RecordsList => return records_list(args, limits),
            Verb::RecordsRestore => return records_restore(args, limits),
            // These require a subcommand.
            Verb::Client
            | Verb::Config
            | Verb::Records
            | Verb::Cluster
            | Verb::Object
            | Verb::Memory
            | Verb::Slowlog
            | Verb::Latency => {
                return Err(CommandError::Arity(entry.name));
            }
            // A server gives the others to their own parsers.
            Verb::Access(AccessVerb::Hello) => return hello(args),
            Verb::Access(AccessVerb::ClientKill) => {
                Command::Client(ClientCommand::parse(ClientSubcommand::Kill, args)?)
            }
            Verb::Access(_) | Verb::AclContainer => return Err(CommandError::NoUsers),
            Verb::Update(_) | Verb::Script(_) | Verb::ScriptContainer | Verb::Admin(_) => {
                return Err(CommandError::Refused(
                    excerpt(name),
                    "this parser cannot represent it",
                ));
            }
        })
    }
}

fn command_list(args: Args<'_>) -> Result<Command<'_>, CommandError> {
    Ok(Command::Commands(match args.len() {
        2 => CommandQuery::List,
        _ => CommandQuery::Keys(filtered_names(args)?),
    }))
}

fn usage<'a>(args: Args<'a>, limits: &Limits) -> Result<Command<'a>, CommandError> {
    let options: Vec<&[u8]> = args.from(3).collect();
    for option in options.chunks(2) {
        match option {
            // SAMPLES is ignored, because a string has no elements to sample.
            [word, count] if word.eq_ignore_ascii_case(b"SAMPLES") && integer(count)? >= 0 => {}
            _ => return Err(CommandError::Syntax),
        }
    }
    let key = Key::new(args.get(2), limits)?;
    let usage = ValueQuery::Usage(key.as_bytes().len());
    Ok(Command::Look(key, usage))
}

fn wait(args: Args<'_>) -> Result<Command<'_>, CommandError> {
    integer(args.get(1))?;
    match integer(args.get(2)).map_err(|_| CommandError::Timeout)? {
        0.. => Ok(Command::Wait),
        _ => Err(CommandError::NegativeTimeout),
    }
}

fn flush(args: Args<'_>) -> Result<Command<'_>, CommandError> {
    let is_known = |word: &[u8]| {
        ["ASYNC", "SYNC"]
            .iter()
            .any(|option_name| word.eq_ignore_ascii_case(option_name.as_bytes()))
    };
    if args.from(1).all(is_known) && args.len() <= 2 {
        Ok(Command::Flush)
    } else {
        Err(CommandError::Syntax)
    }
}

fn on_or_off(word: &[u8]) -> Result<Command<'_>, CommandError> {
    let is_valid =
        ["ON", "OFF"].iter().any(|option_name| word.eq_ignore_ascii_case(option_name.as_bytes()));
    if is_valid { Ok(Command::Accepted) } else { Err(CommandError::Syntax) }
}

fn set<'a>(args: Args<'a>, limits: &Limits) -> Result<Command<'a>, CommandError> {
    let mut expiry: Option<(&[u8], _)> = None;
    let mut options = args.from(3);
    while let Some(word) = options.next() {
        if is_conditional_option(word) {
            let option = excerpt(word).to_uppercase();
            return Err(CommandError::Option { command: "SET", option });
        }
        let time = options.next().ok_or(CommandError::Syntax)?;
        let parsed = Expiry::option(word, Some(time)).ok_or(CommandError::Syntax)?;
        // As in Redis, the same option may be repeated, and the last one wins.
        if expiry.as_ref().is_some_and(|(before, _)| !before.eq_ignore_ascii_case(word)) {
            return Err(CommandError::Syntax);
        }
        expiry = Some((word, parsed));
    }
    // Only the time that wins must be valid, and a syntax error takes precedence.
    let expiry = expiry.map(|(_, expiry)| expiry).transpose()?;
    Ok(Command::Set(Key::new(args.get(1), limits)?, Value::new(args.get(2), limits)?, expiry))
}

fn keys(args: Args<'_>, limits: &Limits) -> Result<Vec<Key>, CommandError> {
    Ok(args.from(1).map(|bytes| Key::new(bytes, limits)).collect::<Result<_, _>>()?)
}

fn mset<'a>(args: Args<'a>, limits: &Limits) -> Result<Command<'a>, CommandError> {
    if args.len().is_multiple_of(2) {
        return Err(CommandError::Arity("mset"));
    }
    let pair = |at: usize| -> Result<(Key, Value), LimitError> {
        Ok((Key::new(args.get(at), limits)?, Value::new(args.get(at + 1), limits)?))
    };
    Ok(Command::Mset((1..args.len()).step_by(2).map(pair).collect::<Result<_, _>>()?))
}

/// Parses a HELLO without credentials.
fn hello(args: Args<'_>) -> Result<Command<'_>, CommandError> {
    let hello = hello::parse_hello(args)?;
    if hello.credentials.is_some() {
        return Err(CommandError::NoUsers);
    }
    Ok(Command::Hello(hello.version, hello.name))
}

/// Returns the keys of the command that follows `COMMAND GETKEYS`.
fn keys_of(args: Args<'_>) -> Result<Vec<&[u8]>, CommandError> {
    let words: Vec<&[u8]> = args.from(2).collect();
    let Lookup::Entry(entry) = CommandSpec::lookup(words[0], words[1..].iter().copied()) else {
        return Err(CommandError::NoCommand);
    };
    if entry.script_key_access().is_some() && entry.takes_count(words.len()) {
        return script_keys(words[2], words[3..].iter().copied()).ok_or(CommandError::ArityToo);
    }
    let keys = entry.keys.ok_or(CommandError::NoKeys)?;
    if !entry.takes_count(words.len()) {
        return Err(CommandError::ArityToo);
    }
    Ok(keys.indices(words.len()).map(|index| words[index]).collect())
}

fn consistency(args: Args<'_>) -> Result<Command<'_>, CommandError> {
    let mut read = None;
    let mut write = None;
    let mut words = args.from(1);
    while let Some(word) = words.next() {
        let level = words.next().ok_or(CommandError::Arity("consistency"))?;
        let level: Level = String::from_utf8_lossy(level).parse()?;
        if word.eq_ignore_ascii_case(b"READ") {
            read = Some(level);
        } else if word.eq_ignore_ascii_case(b"WRITE") {
            write = Some(level);
        } else {
            let option = excerpt(word).to_uppercase();
            return Err(CommandError::Option { command: "CONSISTENCY", option });
        }
    }
    Ok(Command::Consistency { read, write })
}

fn address(bytes: &[u8]) -> Result<&str, CommandError> {
    let text = std::str::from_utf8(bytes).ok().filter(|text| is_address(text));
    text.ok_or_else(|| CommandError::Address(excerpt(bytes)))
}

fn node(bytes: &[u8]) -> Result<NodeId, NotANode> {
    excerpt(bytes).parse()
}

/// Parses a number from `min` to `max`.
fn number(bytes: &[u8], min: u64, max: u64) -> Result<u64, CommandError> {
    let number = std::str::from_utf8(bytes).ok().and_then(|text| text.parse().ok());
    let number = number.filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| CommandError::Number(excerpt(bytes), min, max))
}

fn slot(bytes: &[u8], min: u16) -> Result<u16, CommandError> {
    let number = number(bytes, min.into(), u64::from(RING_SIZE) - 1)?;
    Ok(u16::try_from(number).expect("a slot is less than the size of the ring"))
}

fn records_list<'a>(args: Args<'a>, limits: &Limits) -> Result<Command<'a>, CommandError> {
    if args.len() > 6 {
        return Err(CommandError::Arity("records|list"));
    }
    let first = slot(args.get(2), 0)?;
    let slots = first..=slot(args.get(3), first)?;
    let count = number(args.get(4), 1, MAX_LISTED_RECORDS)? as usize;
    let after = args.from(5).next().map(|key| Key::new(key, limits)).transpose()?;
    Ok(Command::RecordsList { slots, after, count })
}

fn records_restore<'a>(args: Args<'a>, limits: &Limits) -> Result<Command<'a>, CommandError> {
    if args.len() > 7 {
        return Err(CommandError::Arity("records|restore"));
    }
    let key = Key::new(args.get(2), limits)?;
    let timestamp = Timestamp(number(args.get(3), 0, u64::MAX)?);
    let version = Version { timestamp, node: node(args.get(4))? };
    let value = args.from(5).next().map(|value| Value::new(value, limits)).transpose()?;
    let deadline = args.from(6).next().map(|ms| number(ms, 1, Deadline::MAX_MS)).transpose()?;
    let deadline = deadline.and_then(|ms| Deadline::try_from(ms).ok());
    let value = value.map(|value| value.until(deadline));
    Ok(Command::RecordsRestore(key, Record { version, value }))
}

fn evict(args: Args<'_>) -> Result<RingCommand<'_>, CommandError> {
    let mut nodes = Vec::new();
    let mut force = false;
    let mut accept_loss = false;
    for word in args.from(2) {
        match word {
            word if word.eq_ignore_ascii_case(b"FORCE") => force = true,
            word if word.eq_ignore_ascii_case(b"ACCEPT-LOSS") => accept_loss = true,
            word => nodes.push(node(word)?),
        }
    }
    if nodes.is_empty() {
        Err(CommandError::Arity("ring|evict"))
    } else {
        Ok(RingCommand::Evict { nodes, force, accept_loss })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::table::COMMANDS;

    fn parse(words: &[&str]) -> Result<String, CommandError> {
        let mut buffer = Vec::new();
        let mut ranges = Vec::new();
        for word in words {
            ranges.push(buffer.len()..buffer.len() + word.len());
            buffer.extend_from_slice(word.as_bytes());
        }
        let parsed = Command::parse(Args::new(&buffer, &ranges), &Limits::default());
        parsed.map(|command| format!("{command:?}"))
    }

    fn error(words: &[&str]) -> String {
        parse(words).unwrap_err().to_string()
    }

    #[test]
    fn command_names_are_case_insensitive() {
        let get = r#"Get(Key("a"))"#;
        assert_eq!(parse(&["gEt", "a"]).unwrap(), get);
        assert_eq!(parse(&["SET", "", ""]).unwrap(), r#"Set(Key(""), Value(""), None)"#);
        let for_two = r#"Set(Key("a"), Value("b"), Some(For(2000)))"#;
        for words in [&["SET", "a", "b", "ex", "2"][..], &["setex", "a", "2", "b"]] {
            assert_eq!(parse(words).unwrap(), for_two);
        }
        assert_eq!(
            parse(&["consistency", "read", "one", "WRITE", "ALL"]).unwrap(),
            "Consistency { read: Some(One), write: Some(All) }"
        );
    }

    #[test]
    fn ring_subcommands_parse_node_ids_and_flags() {
        for (words, parsed) in [
            (&["ring"][..], "Ring(Show)"),
            (&["RING", "leave", "n4"], "Ring(Leave(NodeId(4)))"),
            (
                &["RING", "EVICT", "4", "N5"],
                "Ring(Evict { nodes: [NodeId(4), NodeId(5)], force: false, accept_loss: false })",
            ),
            (
                &["RING", "evict", "1", "force"],
                "Ring(Evict { nodes: [NodeId(1)], force: true, accept_loss: false })",
            ),
            (
                &["RING", "EVICT", "1", "Accept-Loss"],
                "Ring(Evict { nodes: [NodeId(1)], force: false, accept_loss: true })",
            ),
            (&["RING", "CANCEL"], "Ring(Cancel)"),
            (&["RING", "JOIN", "h:1"], r#"Ring(Join("h:1"))"#),
        ] {
            assert_eq!(parse(words).unwrap(), parsed);
        }
        for bad in [&["EVICT", "FORCE"][..], &["EVICT"], &["LEAVE"], &["CANCEL", "1"]] {
            let name = format!("ring|{}", bad[0].to_lowercase());
            let arity = format!("ERR wrong number of arguments for '{name}' command");
            assert_eq!(error(&[&["RING"], bad].concat()), arity);
        }
        assert_eq!(
            error(&["RING", "LEAVE", "x4"]),
            r#"ERR invalid node id "x4": ids are written n4 or 4"#
        );
        assert_eq!(
            error(&["RING", "JOIN", "host"]),
            r#"ERR "host" is not an address; expected host:port"#
        );
        for bad in ["h: 1", "h:0", ":1", "a b:1", "h:65536"] {
            assert!(error(&["RING", "JOIN", bad]).contains("is not an address"), "{bad}");
        }
        let unknown = error(&["RING", "FORCE", "EVICT", "1"]);
        assert_eq!(unknown, error(&["RING", "NEVER", "EVICT", "1"]).replace("NEVER", "FORCE"));
        let unknown = "ERR unknown subcommand 'x'. Try RING HELP.";
        assert_eq!(error(&["RING", "x"]), unknown);
    }

    /// A panic in the parser, as for a missing argument, would stop the node.
    #[test]
    fn no_argument_count_makes_the_parser_panic() {
        assert_eq!(parse(&["HELLO"]).unwrap(), "Hello(None, None)");
        for entry in COMMANDS.iter().flat_map(|entry| [entry].into_iter().chain(entry.subcommands))
        {
            for count in 0..6 {
                let words: Vec<&str> =
                    entry.name.split('|').chain((0..count).map(|_| "1")).collect();
                let _ = parse(&words);
            }
        }
    }

    #[test]
    fn command_getkeys_follows_the_table() {
        let keys = |words: &[&str]| parse(&[&["COMMAND", "GETKEYS"], words].concat());
        for (words, found) in [
            (&["get", "a"][..], "[[97]]"),
            (&["MSET", "a", "1", "b", "2"], "[[97], [98]]"),
            (&["mget", "a", "b"], "[[97], [98]]"),
        ] {
            assert_eq!(keys(words).unwrap(), format!("Commands(Keys({found}))"));
        }
        for (words, reason) in [
            (&["ping", "a"][..], "ERR The command has no key arguments"),
            (&["nope", "a"], "ERR Invalid command specified"),
            (&["get", "a", "b"], "ERR Invalid number of arguments specified for command"),
        ] {
            assert_eq!(keys(words).unwrap_err().to_string(), reason);
        }
    }

    #[test]
    fn errors_name_the_limit_or_the_command() {
        let key = "k".repeat(51);
        let value = "v".repeat(201);
        assert_eq!(
            error(&["GET", &key]),
            "ERR the key has 51 characters, the limit is 50 (--max-key); nothing was done; `orrery limits` raises the limit"
        );
        assert_eq!(
            error(&["MSET", "a", &value]),
            "ERR the value has 201 characters, the limit is 200 (--max-value); nothing was done; `orrery limits` raises the limit"
        );
        assert_eq!(error(&["GET"]), "ERR wrong number of arguments for 'get' command");
        assert_eq!(error(&["MSET", "a"]), "ERR wrong number of arguments for 'mset' command");
        let unknown =
            |rest: &str| format!("ERR unknown command 'NOPE', with args beginning with: {rest}");
        assert_eq!(error(&["NOPE"]), unknown(""));
        assert_eq!(error(&["NOPE", "a", "b\0c"]), unknown("'a' 'b' "));
        assert_eq!(
            error(&["NOPE", &key, &value]),
            unknown(&format!("'{key}' '{}' ", &value[..74]))
        );
        assert_eq!(
            error(&["SWAPDB"]),
            "ERR unknown command 'SWAPDB': only database 0 exists; nothing was done"
        );
        assert_eq!(
            error(&["SET", "a", "b", "ex", "10", "nx"]),
            "ERR SET does not support option 'NX'; nothing was done"
        );
        assert_eq!(error(&["SET", "a", "b", "EX", "1", "PX", "1"]), "ERR syntax error");
        assert_eq!(
            error(&["PSETEX", "a", "0", "b"]),
            "ERR invalid expire time in 'psetex' command"
        );
        assert_eq!(
            error(&["CONFIG", "SET", "save", ""]),
            "ERR unknown subcommand 'SET'. Try CONFIG HELP."
        );
        assert_eq!(
            error(&["CONFIG", "GET"]),
            "ERR wrong number of arguments for 'config|get' command"
        );
        assert_eq!(
            error(&["CONSISTENCY", "READ", "two"]),
            "ERR unknown level \"two\": the levels are one, session, quorum, all and linearizable"
        );
        assert_eq!(error(&["SELECT", "1"]), "ERR DB index is out of range: only database 0 exists");
        assert_eq!(error(&["HELLO", "4"]), "NOPROTO unsupported protocol version");
        assert_eq!(
            error(&["HELLO", "3", "AUTH", "default", "secret"]),
            CommandError::NoUsers.to_string()
        );
    }
}
