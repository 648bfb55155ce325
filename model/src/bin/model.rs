//! `cargo model`: explores all models. A model's *family* is its name up to the first `-`. A *witness* is a saved path.

use std::{
    io::Read as _,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context as _, Result, ensure};
use clap::{Parser, Subcommand};
use comfy_table::{ContentArrangement, Table, presets::UTF8_BORDERS_ONLY};
use indicatif::{HumanCount, ProgressBar, ProgressStyle};
use model::{
    conditional::{self, ConditionalModel},
    path::ModelPath,
    replay,
    report::{Explored, Options, Stage, explore},
    summary::{Counterexample, Summary},
    witness::{Replayed, Witness},
    world::{self, ClusterModel},
};
use serde_json::{Value, json};
use sim_engine::low_level::text;
use stateright::Model as _;

/// The maximum number of models that get a line each. With more, each family gets one.
const MAX_LINES: usize = 20;
/// Far more than any witness takes, so that a wrong file is rejected without being read to its end.
const MAX_WITNESS_BYTES: u64 = 1 << 20;

/// A model of either kind.
enum AnyModel {
    Cluster(Box<ClusterModel>),
    Conditional(Box<ConditionalModel>),
}

impl AnyModel {
    fn name(&self) -> &'static str {
        match self {
            Self::Cluster(model) => model.setup.name,
            Self::Conditional(model) => model.name,
        }
    }

    fn about(&self) -> &'static str {
        match self {
            Self::Cluster(model) => model.setup.about,
            Self::Conditional(model) => model.about,
        }
    }

    fn expected_states(&self) -> usize {
        match self {
            Self::Cluster(model) => model.setup.states,
            Self::Conditional(model) => model.states,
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
    /// Describe each model, and print its states, depth and speed.
    #[arg(long, short)]
    verbose: bool,
    /// Stop at the first violation, and explore the small models first.
    #[arg(long)]
    stop_at_first: bool,
    /// Write the shortest path to each violation and each required state to this directory, as scenarios for
    /// `cargo sim replay`. This doubles the run time.
    #[arg(long, value_name = "DIR")]
    write: Option<PathBuf>,
    /// Write the path to the first violation to this file, for `cargo model replay`.
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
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
    /// Follow a path from `--save`, and check every state on it. Exits with 1 if a property is violated.
    Replay {
        /// The saved path.
        file: PathBuf,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
}

fn main() -> ExitCode {
    world::transition::quiet_panics();
    match run(&Cli::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            text::print_stderr(&format!("error: {error:#}"));
            ExitCode::from(2)
        }
    }
}

/// Returns whether every property holds. The exit code is 1 if one does not, and 2 after an error.
fn run(cli: &Cli) -> Result<bool> {
    match &cli.command {
        Some(Command::Explore { name, address }) => serve(name, address).map(|()| true),
        Some(Command::Replay { file, json }) => {
            replay_witness(file, *json).with_context(|| format!("cannot replay {}", file.display()))
        }
        None => explore_all(cli),
    }
}

fn serve(name: &str, address: &str) -> Result<()> {
    let model = select_one(name)?;

    // stateright exits silently if it cannot listen, so check first.
    std::net::TcpListener::bind(address)
        .with_context(|| format!("cannot listen at {address}; choose another with --address"))?;

    text::print_stderr(&format!("serving {name} at http://{address}; Ctrl-C stops it"));
    match model {
        AnyModel::Cluster(model) => drop(model.checker().serve(address)),
        AnyModel::Conditional(model) => drop(model.checker().serve(address)),
    }
    Ok(())
}

/// Replays a stored path, and returns whether every property holds on it.
fn replay_witness(file: &Path, json: bool) -> Result<bool> {
    let mut contents = String::new();
    let mut reader = std::fs::File::open(file)?.take(MAX_WITNESS_BYTES);
    reader.read_to_string(&mut contents)?;
    ensure!(reader.limit() > 0, "the file is too large to be a witness");

    let witness: Witness = contents.parse()?;
    let Replayed { followed, violated, .. } = match select_one(&witness.model)? {
        AnyModel::Cluster(model) => witness.replay(&*model)?,
        AnyModel::Conditional(model) => witness.replay(&*model)?,
    };

    let name = &witness.model;
    let steps = witness.steps.len();
    if let Some(step) = witness.steps.get(followed) {
        text::print_stderr(&format!(
            "stopped at step {}, which is not enabled: {step}",
            followed + 1
        ));
    }

    let verdict = if violated.is_empty() {
        "no property is violated in these steps".into()
    } else {
        format!("FAILED {}", violated.join("; "))
    };
    let output = if json {
        let result =
            json!({ "model": name, "steps": steps, "followed": followed, "violated": violated });
        format!("{result:#}")
    } else {
        format!("{name}: followed {followed} of {steps} steps\nverdict: {verdict}")
    };
    text::print(&output)?;
    Ok(violated.is_empty())
}

/// Explores the selected models, and returns whether they all hold.
fn explore_all(cli: &Cli) -> Result<bool> {
    // Reject a bad path before the exploration, whose result would be lost.
    if let Some(file) = &cli.save {
        let has_directory = std::path::absolute(file)?.parent().is_some_and(Path::is_dir);
        ensure!(
            has_directory && !file.is_dir(),
            "cannot save to {}; name a file in an existing directory",
            file.display()
        );
    }

    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = cli.threads.map_or(cores, usize::from);
    let mut models = select(&cli.names)?;
    if cli.stop_at_first {
        // Small models first, so that their violations are reported early.
        models.sort_by_key(AnyModel::expected_states);
    }
    let names: Vec<&str> = models.iter().map(AnyModel::name).collect();

    let mut all = Vec::new();
    for model in models {
        let position = format!("[{}/{}]", all.len() + 1, names.len());
        let explored = explore_one(model, &position, threads, cli)?;
        let violated = !explored.violated.is_empty();
        all.push(explored);

        if !cli.json {
            print_latest(&all, &names, cli.verbose)?;
        }
        if violated && cli.stop_at_first {
            break;
        }
    }

    let holds = report(&all, cli)?;
    if let Some(file) = &cli.save {
        save(&all, file)?;
    }
    Ok(holds)
}

/// Prints the latest result: at once and in full if it is a failure, and otherwise with the last model of its line.
fn print_latest(all: &[Summary], names: &[&'static str], verbose: bool) -> Result<()> {
    let Some(latest) = all.last() else { return Ok(()) };
    if !latest.holds() {
        text::print(&as_line(latest.name, &[latest], &verdict(latest)))?;
    }
    for path in &latest.violated {
        text::print_stderr(&format!("  {}\n    {}", path.property, path.story.join("\n    ")));
    }

    // With `--verbose`, the final table shows the models that hold.
    if verbose { Ok(()) } else { print_line_if_complete(latest, all, names) }
}

/// Prints the line that sums up `latest` and its family, once all of them are explored. Failed models are left out.
fn print_line_if_complete(latest: &Summary, all: &[Summary], names: &[&'static str]) -> Result<()> {
    let label_of_line = |name: &'static str| match name.split_once('-') {
        Some((family, _)) if names.len() > MAX_LINES => family,
        _ => name,
    };
    let line = label_of_line(latest.name);
    let unexplored = &names[all.len()..];
    if unexplored.iter().any(|name| label_of_line(name) == line) {
        return Ok(());
    }

    let holding: Vec<_> =
        all.iter().filter(|it| it.holds() && label_of_line(it.name) == line).collect();
    let label = match holding[..] {
        [] => return Ok(()),
        [only] => only.name.to_string(),
        _ => format!("{line} ({} models)", holding.len()),
    };
    Ok(text::print(&as_line(&label, &holding, "holds"))?)
}

/// Writes the witness of the first violation, if there is one.
fn save(all: &[Summary], file: &Path) -> Result<()> {
    let Some(failed) = all.iter().find(|summary| !summary.violated.is_empty()) else {
        text::print_stderr(&format!("no violation, so {} was not written", file.display()));
        return Ok(());
    };

    let path = &failed.violated[0];
    // The story may end with an explanation of the violation, which is not a step.
    let witness = Witness::new(failed.name, path.property, &path.story[..path.steps]);
    std::fs::write(file, witness.to_string())
        .with_context(|| format!("failed to write {}", file.display()))?;
    text::print_stderr(&format!("saved the path: cargo model replay {}", file.display()));
    Ok(())
}

/// Explores a model with a progress bar, and writes its paths if requested.
fn explore_one(model: AnyModel, position: &str, threads: usize, cli: &Cli) -> Result<Summary> {
    let name = model.name();
    if cli.verbose && !cli.json {
        text::print_stderr(&format!("{name}: {} …", model.about()));
    }

    let expected_states = model.expected_states() as u64;
    let bar = if cli.json { ProgressBar::hidden() } else { ProgressBar::new(expected_states) };
    let style = "{prefix} {wide_bar} {human_pos}/{human_len} states, {per_sec} {msg}";
    bar.set_style(ProgressStyle::with_template(style).context("the bar's template")?);
    bar.set_prefix(format!("{position} {name}"));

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
        write_scenarios(&explored, dir, cli.json)?;
    }
    Ok(summarize(&explored))
}

fn summarize(explored: &Explored) -> Summary {
    let counterexample = |path: &ModelPath| {
        let no_file =
            replay::unsupported_reason(&explored.setup, &path.actions).map(|it| it.to_string());
        let file = if no_file.is_none() { Some(file_name(explored, path)) } else { None };
        Counterexample {
            property: path.property,
            steps: path.actions.len(),
            file,
            no_file,
            story: path.actions.iter().map(ToString::to_string).collect(),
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

fn select_one(name: &str) -> Result<AnyModel> {
    select(&[name.to_string()])?.pop().context("no model selected")
}

/// Returns the models with these names, or all models if there are no names.
fn select(names: &[String]) -> Result<Vec<AnyModel>> {
    let cluster = model::all().into_iter().map(|model| AnyModel::Cluster(model.into()));
    let conditional =
        conditional::all().into_iter().map(|model| AnyModel::Conditional(model.into()));
    let all: Vec<_> = cluster.chain(conditional).collect();

    let known: Vec<&str> = all.iter().map(AnyModel::name).collect();
    for name in names {
        ensure!(
            known.contains(&name.as_str()),
            "unknown model {name:?}; choose from {}",
            known.join(", ")
        );
    }

    let is_chosen =
        |model: &AnyModel| names.is_empty() || names.iter().any(|name| name == model.name());
    Ok(all.into_iter().filter(is_chosen).collect())
}

/// Writes each path as a scenario file.
fn write_scenarios(explored: &Explored, dir: &Path, json: bool) -> Result<()> {
    std::fs::create_dir_all(dir).with_context(|| format!("failed to create {}", dir.display()))?;

    for path in explored.violated.iter().chain(&explored.seen) {
        let Some(scenario) = replay::scenario(&explored.setup, &path.actions) else {
            continue;
        };

        let file = dir.join(file_name(explored, path));
        std::fs::write(&file, scenario.text())
            .with_context(|| format!("failed to write {}", file.display()))?;
        if !json {
            text::print_stderr(&format!(
                "  {}: cargo sim replay {}",
                path.property,
                file.display()
            ));
        }
    }
    Ok(())
}

/// Returns the file name for a path: the model, and the words of the property up to its first colon.
fn file_name(explored: &Explored, path: &ModelPath) -> String {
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

fn as_line(label: &str, models: &[&Summary], verdict: &str) -> String {
    let states = HumanCount(models.iter().map(|it| it.states as u64).sum()).to_string();
    let seconds: f64 = models.iter().map(|it| it.seconds).sum();
    format!("{label:<22} {states:>11} states {seconds:>6.1} s  {verdict}")
}

fn as_table(all: &[Summary]) -> String {
    let mut table = Table::new();
    table.load_style(UTF8_BORDERS_ONLY);
    table.set_content_arrangement(ContentArrangement::Dynamic);
    table.set_width(u16::try_from(text::width()).unwrap_or(u16::MAX));
    table.set_header(["model", "states", "depth", "s", "states/s", "reached", "verdict"]);

    for explored in all {
        let rate = explored.states as f64 / explored.seconds.max(1e-9); // Never divide by zero.
        let reached = explored.seen.len();
        let required = reached + explored.impossible.len();
        table.add_row([
            explored.name.to_string(),
            explored.states.to_string(),
            explored.depth.to_string(),
            format!("{:.1}", explored.seconds),
            format!("{rate:.0}"),
            format!("{reached} of {required}"),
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

fn path_json(path: &Counterexample) -> Value {
    let Counterexample { property, steps, file, no_file, .. } = path;
    json!({ "property": property, "steps": steps, "file": file, "no_file": no_file })
}

fn model_json(explored: &Summary) -> Value {
    json!({
        "model": explored.name,
        "about": explored.about,
        "states": explored.states,
        "pinned": explored.pinned,
        "depth": explored.depth,
        "seconds": explored.seconds,
        "complete": explored.is_complete,
        "violated": explored.violated.iter().map(|path| path.property).collect::<Vec<_>>(),
        "paths": explored.violated.iter().map(path_json).collect::<Vec<_>>(),
        "seen": explored.seen,
        "never_seen": explored.impossible,
    })
}
