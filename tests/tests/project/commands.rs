//! Generates the tables of `docs/store/commands.md` from the command table, and checks that they are current.

use std::{fmt::Write as _, fs, path::Path};

use kv::resp::table::{
    COMMANDS, REDIS_VERSION,
    spec::{Argument, CommandSpec},
    unsupported::UNSUPPORTED,
};

const MARKER: &str = "<!-- The rest of this page is generated from the table of commands. -->\n";

/// Formats an argument in the syntax of the Redis documentation.
fn argument(argument: &Argument) -> String {
    let parts: Vec<String> = argument.parts.iter().map(self::argument).collect();
    let mut text = match (parts.is_empty(), argument.kind) {
        (true, "pure-token") => String::new(),
        // Redis publishes this choice as one word.
        (true, _) if argument.name == "normal_master_replica_pubsub" => {
            "NORMAL | MASTER | REPLICA | PUBSUB".to_string()
        }
        (true, _) => argument.name.to_string(),
        (false, "oneof") => parts.join(" | "),
        (false, _) => parts.join(" "),
    };
    if let Some(token) = argument.token {
        text = format!("{token} {text}").trim_end().to_string();
    }
    match (argument.is_optional, argument.is_multiple) {
        (true, true) => format!("[{text} …]"),
        (true, false) => format!("[{text}]"),
        (false, true) => format!("{text} [{text} …]"),
        (false, false) => text,
    }
}

fn line(entry: &CommandSpec) -> String {
    let name = entry.name.replace('|', " ").to_uppercase();
    let words: Vec<String> =
        [name].into_iter().chain(entry.arguments.iter().map(argument)).collect();
    // An unescaped bar would end the table cell.
    format!("| `{}` | {} |\n", words.join(" ").replace('|', "\\|"), entry.summary)
}

fn tables() -> String {
    let mut text = format!(
        "\n## Supported commands\n\n\
         Names, options and replies are those of Redis {REDIS_VERSION}, with [some differences](#differences-from-redis).\n\n\
         | Command | Summary |\n| --- | --- |\n"
    );
    for entry in COMMANDS {
        // Skip container commands that require a subcommand.
        if entry.subcommands.is_empty() || entry.arity == -1 {
            text += &line(entry);
        }
        for entry in entry.subcommands.iter() {
            text += &line(entry);
        }
    }
    text += "\n## Unsupported commands\n\nThese have no effect, and the error gives the reason.\n\n| Redis commands | Reason |\n| --- | --- |\n";
    for refused in UNSUPPORTED {
        writeln!(text, "| {} | {} |", refused.names.join(" "), refused.why).unwrap();
    }
    text
}

#[test]
fn commands_page_matches_the_command_table() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/store/commands.md");
    let page = fs::read_to_string(&path).unwrap();
    let (introduction, _) = page.split_once(MARKER).expect("the page has its marker");
    let document = [introduction, MARKER, &tables()].concat();
    if std::env::var_os("RENEW_DOCS").is_some() {
        fs::write(&path, &document).unwrap();
    }

    let written = fs::read_to_string(path).unwrap();
    assert!(
        written == document,
        "stale page: run RENEW_DOCS=1 cargo test -p tests --test project commands::"
    );
}
