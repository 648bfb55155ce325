//! `orrery config check`.

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};

use super::{
    layers::{Layers, Setting, Source},
    options::ServeArgs,
    settings::DEFAULT_DATA_DIR,
};
use crate::{
    cli::{
        args::exit_with_usage_error,
        client::{print_diagnostic, print_line},
    },
    log::Escaped,
    server::{
        self, DEFAULT_REPLICATION, Settings, Start,
        config::redundancy::{NEEDS_BOTH_REPLICAS, needs_both_replicas},
    },
};

/// Lines are aligned up to this width.
const MAX_ALIGNED_WIDTH: usize = 48;

#[derive(Subcommand)]
pub enum ConfigCommand {
    /// Print the settings with which `orrery serve` would run, and their sources. Exits with 2 if they are invalid.
    Check(ConfigCheckArgs),
}

#[derive(Args)]
pub struct ConfigCheckArgs {
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
    /// Also print the options that are unset or off.
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    serve: ServeArgs,
}

/// Checks the settings and the files that they name, and prints the settings. Binds no port and changes no file.
pub fn run(args: &ConfigCheckArgs, layers: &Layers) -> Result<bool> {
    let checked = args.serve.check_usage().and_then(|()| {
        let (settings, options) = args.serve.to_settings(layers)?;
        server::check_files(&settings, &options).map(|()| settings)
    });
    let settings =
        checked.unwrap_or_else(|error| exit_with_usage_error(Escaped(format!("{error:#}"))));
    if let Start::Form { members, .. } = &settings.start
        && !members.contains(&settings.advertise_peer)
    {
        print_diagnostic(&format_args!(
            "warning: --initial-cluster lacks {}, so this node starts only with a member's data; add --join",
            settings.advertise_peer
        ));
    }
    let replication = args.serve.replication.map_or(DEFAULT_REPLICATION, usize::from);
    if needs_both_replicas(replication, [settings.default_read, settings.default_write]) {
        print_diagnostic(&format_args!("warning: {NEEDS_BOTH_REPLICAS}"));
    }
    for text in layers.warnings.iter() {
        print_diagnostic(&format_args!("warning: {text}"));
    }
    let rows = layers.settings.iter().map(|it| (it, effective(it, &args.serve, &settings)));
    if args.json {
        let entry = |(setting, value): (&Setting, Value)| {
            (setting.name().into(), json!({ "value": value, "source": setting.source.to_string() }))
        };
        return print_line(&Value::Object(rows.map(entry).collect::<Map<_, _>>())).map(|()| true);
    }
    let is_shown = |(setting, value): &(&Setting, Value)| {
        args.verbose
            || setting.source != Source::Default
            || !matches!(value, Value::Null | Value::Bool(false))
    };
    let assignment = |(setting, value): (&Setting, Value)| match value {
        Value::Null => (format!("# {} =", setting.name()), "unset".to_string()),
        _ if setting.name() == "config" => {
            (format!("# config = {value}"), setting.source.to_string())
        }
        value => (format!("{} = {value}", setting.name()), setting.source.to_string()),
    };
    let lines: Vec<(String, String)> = rows.filter(is_shown).map(assignment).collect();
    let widths = lines.iter().map(|(text, _)| text.chars().count());
    let width = widths.filter(|width| *width <= MAX_ALIGNED_WIDTH).max().unwrap_or_default();
    for (text, source) in lines {
        print_line(&Escaped(format_args!("{text:width$}  # {source}")))?;
    }
    Ok(true)
}

/// Returns the value of an option as it would be written in the file, including defaults that depend on other options.
fn effective(setting: &Setting, args: &ServeArgs, settings: &Settings) -> Value {
    let Some(value) = &setting.value else {
        return match setting.name() {
            "advertise-client" => json!(settings.advertise_client),
            "advertise-peer" => json!(settings.advertise_peer),
            "replication" if args.join.is_empty() => json!(DEFAULT_REPLICATION),
            "data" if !args.in_memory => json!(DEFAULT_DATA_DIR),
            "shards" => json!(settings.node.shards),
            "workers" => json!(args.worker_count()),
            _ => Value::Null,
        };
    };
    let text = value.to_string_lossy();
    match text.parse::<u64>() {
        _ if setting.is_switch() => json!(text == "true"),
        _ if setting.arg.get_value_delimiter().is_some() => text.split(',').collect(),
        Ok(number) if number.to_string() == text => json!(number),
        _ => json!(text),
    }
}
