//! Introspection commands: COMMAND, CONFIG GET, HELLO and HELP.

use crate::{
    core::ring::Zone,
    resp::{
        codec::reply::{self, Dialect},
        command::CommandQuery,
        glob,
        table::{COMMANDS, REDIS_VERSION, introspection, spec::CommandSpec},
    },
    server::{
        config::settings::{Durability, Settings},
        stats::slowlog::{SLOW_THRESHOLD, SLOWLOG_MAX_LEN},
    },
};

/// Encodes the reply to `COMMAND` or one of its subcommands.
pub fn commands(out: &mut Vec<u8>, dialect: Dialect, query: &CommandQuery<'_>) {
    match query {
        CommandQuery::All => introspection::all(out, dialect),
        CommandQuery::Count => reply::integer(out, COMMANDS.len()),
        CommandQuery::List => introspection::names(out),
        CommandQuery::Info(entries) if entries.is_empty() => introspection::all(out, dialect),
        CommandQuery::Info(entries) => introspection::some(out, dialect, entries),
        CommandQuery::Docs(entries) => introspection::docs(out, dialect, entries.as_deref()),
        CommandQuery::Keys(keys) => reply::command(out, keys),
    }
}

/// Encodes the reply to `<command> HELP`: the command's subcommands, in Redis's layout.
pub fn help(out: &mut Vec<u8>, entry: &CommandSpec) {
    let name = entry.name.to_uppercase();
    // The heading, then two lines for each subcommand and for HELP itself.
    reply::array(out, 2 * entry.subcommands.len() + 3);
    let heading = format!("{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:");
    reply::simple(out, &heading);

    for sub in entry.subcommands {
        reply::simple(out, &sub.own_name().to_uppercase());
        reply::simple(out, &format!("    {}.", sub.summary.trim_end_matches('.')));
    }

    reply::simple(out, "HELP");
    reply::simple(out, "    Print this help.");
}

/// Encodes the reply to `CONFIG GET`. It covers the Redis parameters that clients and benchmarks request, with the
/// values that describe this node.
pub fn config(
    out: &mut Vec<u8>,
    dialect: Dialect,
    patterns: &[&[u8]],
    settings: &Settings,
    max_memory: u64,
    zone: Option<&Zone>,
) {
    let appendonly = if settings.data.is_some() { "yes" } else { "no" };
    let appendfsync = match settings.durability {
        Durability::Always => "always",
        Durability::Interval => "everysec",
        Durability::None => "no",
    };
    let clients = settings.places.clients.to_string();

    let known = [
        ("save", ""),
        ("appendonly", appendonly),
        ("appendfsync", appendfsync),
        ("databases", "1"),
        ("maxclients", &clients),
        ("maxmemory", &max_memory.to_string()),
        ("maxmemory-policy", "noeviction"),
        ("timeout", "0"),
        ("cluster-require-full-coverage", "no"),
        ("availability-zone", zone.map_or("", Zone::as_str)),
        ("slowlog-log-slower-than", &SLOW_THRESHOLD.as_micros().to_string()),
        ("slowlog-max-len", &SLOWLOG_MAX_LEN.to_string()),
    ];

    let patterns: Vec<Vec<u8>> =
        patterns.iter().map(|pattern| pattern.to_ascii_lowercase()).collect();
    let is_wanted =
        |name: &str| patterns.iter().any(|pattern| glob::matches(pattern, name.as_bytes()));
    let found: Vec<_> = known.iter().filter(|(name, _)| is_wanted(name)).collect();

    reply::map(out, found.len(), dialect);
    for (name, value) in found {
        reply::bulk(out, name.as_bytes());
        reply::bulk(out, value.as_bytes());
    }
}

/// Encodes the reply to `HELLO`. It reports Redis and [`REDIS_VERSION`], because clients infer the available features
/// from them. INFO reports Orrery's own version.
///
/// As in Valkey, the field for the zone is omitted if the node has none.
pub fn hello(
    out: &mut Vec<u8>,
    dialect: Dialect,
    connection: u64,
    mode: &str,
    zone: Option<&Zone>,
) {
    let text_field = |out: &mut Vec<u8>, name: &str, value: &str| {
        reply::bulk(out, name.as_bytes());
        reply::bulk(out, value.as_bytes());
    };

    // The map's header must count the fields that are written below.
    let field_count = if zone.is_some() { 8 } else { 7 };
    reply::map(out, field_count, dialect);
    text_field(out, "server", "redis");
    text_field(out, "version", REDIS_VERSION);

    reply::bulk(out, b"proto");
    reply::integer(out, if dialect == Dialect::Resp3 { 3 } else { 2 });
    reply::bulk(out, b"id");
    reply::integer(out, usize::try_from(connection).unwrap_or(usize::MAX));

    text_field(out, "mode", mode);
    text_field(out, "role", "master");
    reply::bulk(out, b"modules");
    reply::array(out, 0);

    if let Some(zone) = zone {
        text_field(out, "availability_zone", zone.as_str());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_names_each_subcommand() {
        for entry in COMMANDS.iter().filter(|entry| !entry.subcommands.is_empty()) {
            let mut out = Vec::new();
            help(&mut out, entry);
            let text = String::from_utf8(out).unwrap();
            let lines: Vec<&str> = text.lines().collect();

            assert_eq!(lines[0], format!("*{}", lines.len() - 1));
            assert!(lines[1].starts_with(&format!("+{} <subcommand>", entry.name.to_uppercase())));
            for sub in entry.subcommands {
                assert!(lines.contains(&format!("+{}", sub.own_name().to_uppercase()).as_str()));
            }
        }
    }
}
