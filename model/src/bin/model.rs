//! `cargo model`: explores all models.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context as _, Result, ensure};
use clap::{Parser, Subcommand};
use comfy_table::{ContentArrangement, Table, presets::UTF8_BORDERS_ONLY};
use harness::text;
use indicatif::{HumanCount, ProgressBar, ProgressStyle};
use model::{
    conditional::{self, ConditionalModel},
    path::ModelPath,
    replay,
    report::{Explored, Options, Stage, explore},
    summary::{Counterexample, Summary},
    world::{self, ClusterModel},
};
use serde_json::{Value, json};
use stateright::Model as _;

/// A model of either kind.
enum AnyModel {
    Cluster(Box<ClusterModel>),
    Conditional(Box<ConditionalModel>),
}

impl AnyModel {
    /// Returns the name, the description and the expected number of states.
    fn heading(&self) -> (&'static str, &'static str, usize) {
        match self {
            Self::Cluster(model) => (model.setup.name, model.setup.about, model.setup.states),
            Self::Conditional(model) => (model.name, model.about, model.states),
        }
    }
}

/// Explores every state of small clusters that run the store's own code.
#[derive(Parser)]
#[command(name = "cargo model", version, args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    /// Only these models.
    names: Vec<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    /// Also describe each model, and print its depth and speed.
    #[arg(long, short)]
    verbose: bool,
    /// Stop at the first violation, and explore the small models first.
    #[arg(long)]
    stop_at_first: bool,
    /// Write the shortest path to each violation and each required state to this directory, as scenarios for
    /// `cargo sim replay`. This doubles the run time.
    #[arg(long, value_name = "DIR")]
    write: Option<PathBuf>,
    /// Number of threads [default: the number of cores].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=256))]
    threads: Option<u16>,
}

#[derive(Subcommand)]
enum Command {
    /// Serve a model to a browser, for interactive exploration.
    Explore {
        /// The model.
        name: String,
        /// The address to listen on.
        #[arg(long, default_value = "127.0.0.1:3000")]
        address: String,
    },
}

fn main() -> ExitCode {
    world::transition::quiet_panics();
    match run(Cli::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            text::tell(&format!("error: {error:#}"));
            ExitCode::from(2)
        }
    }
}

fn run(cli: Cli) -> Result<bool> {
    if let Some(Command::Explore { name, address }) = cli.command {
        let model = select(&[name])?.pop().context("no model selected")?;
        // stateright exits silently if it cannot listen, so check first.
        std::net::TcpListener::bind(&address).with_context(|| {
            format!("cannot listen at {address}; choose another with --address")
        })?;
        text::tell(&format!("serving {} at http://{address}; Ctrl-C stops it", model.heading().0));
        match model {
            AnyModel::Cluster(model) => drop(model.checker().serve(address)),
            AnyModel::Conditional(model) => drop(model.checker().serve(address)),
        }
        return Ok(true);
    }
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = cli.threads.map_or(cores, usize::from);
    let mut models = select(&cli.names)?;
    if cli.stop_at_first {
        // Small models first, so that their violations are reported early.
        models.sort_by_key(|model| model.heading().2);
    }
    let mut all = Vec::new();
    for model in models {
        let explored = explore_one(model, threads, &cli)?;
        if !cli.json && !cli.verbose {
            text::print(&as_line(&explored))?;
        }
        for line in explored.violated.iter().flat_map(|path| &path.story).filter(|_| !cli.json) {
            text::tell(&format!("  {line}"));
        }
        let violated = !explored.violated.is_empty();
        all.push(explored);
        if violated && cli.stop_at_first {
            break;
        }
    }
    report(&all, &cli)
}

/// Explores a model with a progress bar, and writes its paths if requested.
fn explore_one(model: AnyModel, threads: usize, cli: &Cli) -> Result<Summary> {
    let (name, about, known) = model.heading();
    if cli.verbose && !cli.json {
        text::tell(&format!("{name}: {about} …"));
    }
    let bar = if cli.json { ProgressBar::hidden() } else { ProgressBar::new(known as u64) };
    let style = "{prefix} {wide_bar} {human_pos}/{human_len} states, {per_sec} {msg}";
    bar.set_style(ProgressStyle::with_template(style).context("the bar's template")?);
    bar.set_prefix(name);
    let model = match model {
        AnyModel::Cluster(model) => *model,
        AnyModel::Conditional(model) => {
            let summary =
                conditional::explore(&model, threads, &|states| bar.set_position(states as u64));
            bar.finish_and_clear();
            return Ok(summary);
        }
    };
    let options = Options {
        threads,
        stop_at_first: cli.stop_at_first,
        // With `--stop-at-first`, only the path to the violation matters.
        shortest_examples: cli.write.is_some() && !cli.stop_at_first,
    };
    let explored = explore(model, &options, &|stage, states, depth| {
        bar.set_position(states as u64);
        bar.set_message(match stage {
            Stage::Exploring => format!("depth {depth}"),
            Stage::Shortening => format!("depth {depth}, for the shortest path"),
        });
    });
    bar.finish_and_clear();
    if let Some(dir) = &cli.write {
        write(&explored, dir, cli.json)?;
    }
    Ok(summarize(&explored))
}

fn summarize(explored: &Explored) -> Summary {
    let counterexample = |path: &ModelPath| {
        let no_file =
            replay::unsupported_reason(&explored.setup, &path.actions).map(|it| it.to_string());
        let file = no_file.is_none().then(|| file(explored, path));
        Counterexample {
            property: path.property,
            steps: path.actions.len(),
            file,
            no_file,
            story: Vec::new(),
        }
    };
    Summary {
        name: explored.setup.name,
        about: explored.setup.about,
        states: explored.states,
        pinned: explored.setup.states,
        depth: explored.depth,
        seconds: explored.seconds,
        is_complete: explored.is_complete,
        violated: explored.violated.iter().map(counterexample).collect(),
        seen: explored.seen.iter().map(|path| path.property).collect(),
        impossible: explored.impossible.clone(),
    }
}

/// Prints the result, and returns whether every model holds.
fn report(all: &[Summary], cli: &Cli) -> Result<bool> {
    let holds = all.iter().all(Summary::holds);
    let text = match (cli.json, cli.verbose) {
        (true, _) => as_json(all, holds),
        (false, true) => format!("{}\n{}", as_table(all), totals(all, holds)),
        (false, false) => totals(all, holds),
    };
    text::print(&text)?;
    Ok(holds)
}

fn select(names: &[String]) -> Result<Vec<AnyModel>> {
    let cluster = model::all().into_iter().map(|model| AnyModel::Cluster(model.into()));
    let conditional =
        conditional::all().into_iter().map(|model| AnyModel::Conditional(model.into()));
    let all: Vec<_> = cluster.chain(conditional).collect();
    let known: Vec<&str> = all.iter().map(|model| model.heading().0).collect();
    for name in names {
        ensure!(
            known.contains(&name.as_str()),
            "unknown model {name:?}; choose from {}",
            known.join(", ")
        );
    }
    let is_chosen =
        |model: &AnyModel| names.is_empty() || names.iter().any(|n| n == model.heading().0);
    Ok(all.into_iter().filter(is_chosen).collect())
}

/// Writes each path as a scenario file.
fn write(explored: &Explored, dir: &Path, json: bool) -> Result<()> {
    std::fs::create_dir_all(dir).with_context(|| format!("failed to create {}", dir.display()))?;
    for path in explored.violated.iter().chain(&explored.seen) {
        let Some(scenario) = replay::scenario(&explored.setup, &path.actions) else {
            continue;
        };
        let file = dir.join(file(explored, path));
        std::fs::write(&file, scenario.text())
            .with_context(|| format!("failed to write {}", file.display()))?;
        if !json {
            text::tell(&format!("  {}: cargo sim replay {}", path.property, file.display()));
        }
    }
    Ok(())
}

/// Returns the file name for a path: the model and the property.
fn file(explored: &Explored, path: &ModelPath) -> String {
    let short = path.property.split(':').next().unwrap_or(path.property);
    let words = short.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
    let words: Vec<&str> = words.collect();
    format!("{}-{}.ron", explored.setup.name, words.join("-"))
}

fn verdict(explored: &Summary) -> String {
    let violated: Vec<&str> = explored.violated.iter().map(|path| path.property).collect();
    if !violated.is_empty() {
        format!("FAILED {}", violated.join("; "))
    } else if !explored.is_complete {
        "incomplete".into()
    } else if !explored.impossible.is_empty() {
        format!("not reached: {}", explored.impossible.join("; "))
    } else if explored.states != explored.pinned {
        format!("holds, but has {} states, not {}", explored.states, explored.pinned)
    } else {
        "holds".into()
    }
}

fn as_line(explored: &Summary) -> String {
    let (name, states) = (explored.name, HumanCount(explored.states as u64).to_string());
    format!("{name:<22} {states:>11} states {:>6.1} s  {}", explored.seconds, verdict(explored))
}

fn as_table(all: &[Summary]) -> String {
    let mut table = Table::new();
    table.load_style(UTF8_BORDERS_ONLY);
    table.set_content_arrangement(ContentArrangement::Dynamic);
    table.set_width(u16::try_from(harness::text::width()).unwrap_or(u16::MAX));
    table.set_header(["model", "states", "depth", "s", "states/s", "reached", "verdict"]);
    for explored in all {
        let rate = explored.states as f64 / explored.seconds.max(1e-9);
        table.add_row([
            explored.name.to_string(),
            explored.states.to_string(),
            explored.depth.to_string(),
            format!("{:.1}", explored.seconds),
            format!("{rate:.0}"),
            format!(
                "{} of {}",
                explored.seen.len(),
                explored.seen.len() + explored.impossible.len()
            ),
            verdict(explored),
        ]);
    }
    table.to_string()
}

fn totals(all: &[Summary], holds: bool) -> String {
    let states: usize = all.iter().map(|explored| explored.states).sum();
    let seconds: f64 = all.iter().map(|explored| explored.seconds).sum();
    let verdict = if holds {
        "all models hold"
    } else {
        "a property is violated, or a model's coverage has changed"
    };
    format!("{} states in {seconds:.1} s\nverdict: {verdict}", HumanCount(states as u64))
}

fn as_json(all: &[Summary], holds: bool) -> String {
    let models: Vec<Value> = all.iter().map(model_json).collect();
    format!("{:#}", json!({ "models": models, "holds": holds }))
}

fn model_json(explored: &Summary) -> Value {
    let steps = |Counterexample { property, steps, file, no_file, .. }: &Counterexample| json!({ "property": property, "steps": steps, "file": file, "no_file": no_file });
    json!({
        "model": explored.name,
        "about": explored.about,
        "states": explored.states,
        "pinned": explored.pinned,
        "depth": explored.depth,
        "seconds": explored.seconds,
        "complete": explored.is_complete,
        "violated": explored.violated.iter().map(|path| path.property).collect::<Vec<_>>(),
        "paths": explored.violated.iter().map(steps).collect::<Vec<_>>(),
        "seen": explored.seen,
        "never_seen": explored.impossible,
    })
}
