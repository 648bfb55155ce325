//! `orrery ring plan`: the slot distribution of a cluster as it grows. Plain `orrery ring` is in [`membership`].

use std::{fs, path::PathBuf, str::FromStr, time::Duration};

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use comfy_table::{CellAlignment, Table, presets::UTF8_BORDERS_ONLY};
use serde_json::{Value, json};

use super::{
    membership,
    svg::{self, Axis, Curve, Panel},
};
use crate::{
    cli::{args::NodeArgs, client::print_line, units::duration_in},
    core::ring::{
        RING_SIZE,
        plan::{self, PlanStep},
    },
};

/// Tokens per member in the random rings that serve as a baseline.
const RANDOM_TOKENS: [usize; 3] = [16, 64, 256];
/// The timeout of `--wait` without `--timeout`.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10 * 60);

#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct RingArgs {
    #[command(subcommand)]
    command: Option<RingCommand>,
    /// Wait until every member is alive, no membership change is in progress, and the node is ready and has all its
    /// records. Use this between the steps of a rolling restart.
    #[arg(long)]
    wait: bool,
    /// Wait like --wait, and exit with 1 after this long [default with --wait: 10m]
    #[arg(long, value_name = "DURATION", value_parser = duration_in("1ms", "7d", None))]
    timeout: Option<Duration>,
    #[command(flatten)]
    node: NodeArgs,
}

impl RingArgs {
    /// Returns whether `--json` was given.
    pub fn wants_json(&self) -> bool {
        match &self.command {
            Some(RingCommand::Plan(plan)) => plan.json,
            None => self.node.json,
        }
    }
}

#[derive(Subcommand)]
enum RingCommand {
    /// Compute the slot balance and the data moved by each join as a cluster grows, compared with random tokens. Needs
    /// no cluster.
    Plan(PlanArgs),
}

#[derive(Args)]
struct PlanArgs {
    /// Range of cluster sizes.
    #[arg(long, value_name = "FROM..TO", default_value = "1..100")]
    nodes: NodeRange,
    /// Comma-separated replication factors.
    #[arg(
        long,
        value_name = "R,...",
        default_value = "1,3,5",
        value_delimiter = ',',
        value_parser = clap::value_parser!(u16).range(1..=100)
    )]
    replication: Vec<u16>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    /// Write an SVG plot to this file.
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
}

/// An inclusive range of cluster sizes.
#[derive(Clone, Copy, Debug, PartialEq)]
struct NodeRange {
    from: usize,
    to: usize,
}

/// An invalid `--nodes` argument.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("expected two ascending numbers from 1 to 100, such as 1..100")]
struct InvalidNodeRange;

impl FromStr for NodeRange {
    type Err = InvalidNodeRange;

    fn from_str(text: &str) -> Result<Self, InvalidNodeRange> {
        let (from, to) = text.split_once("..").ok_or(InvalidNodeRange)?;
        let number = |text: &str| text.parse::<usize>().map_err(|_| InvalidNodeRange);
        let from = number(from)?;
        let to = number(to)?;
        if 1 <= from && from <= to && to <= 100 {
            Ok(Self { from, to })
        } else {
            Err(InvalidNodeRange)
        }
    }
}

/// One cluster size: the planned ring, and the max/mean share of each random ring.
struct Row {
    step: PlanStep,
    random: [f64; RANDOM_TOKENS.len()],
}

/// The growth of a cluster at one replication factor.
struct Plan {
    replication: usize,
    rows: Vec<Row>,
}

pub fn run(args: &RingArgs) -> Result<bool> {
    match &args.command {
        Some(RingCommand::Plan(args)) => plan(args),
        None => membership::show(&args.node, args.timeout.or(args.wait.then_some(WAIT_TIMEOUT))),
    }
}

fn plan(args: &PlanArgs) -> Result<bool> {
    let plans = measure(args)?;
    if let Some(path) = &args.svg {
        let text = svg::svg(&panels(&plans), plans.len());
        fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))?;
    }
    if args.json {
        let rows: Vec<Value> = plans.iter().flat_map(json_rows).collect();
        print_line(&format_args!("{:#}", Value::Array(rows)))?;
        return Ok(true);
    }
    for plan in &plans {
        print_line(&format_args!("R = {}, {RING_SIZE} slots", plan.replication))?;
        print_line(&table(plan))?;
        print_line(&summary(plan))?;
    }
    Ok(true)
}

fn measure(args: &PlanArgs) -> Result<Vec<Plan>> {
    let NodeRange { from, to } = args.nodes;
    let replications: Vec<usize> = args.replication.iter().copied().map(usize::from).collect();
    // The same random tokens serve all replication factors.
    let random: Vec<Vec<Vec<f64>>> = (from..=to)
        .map(|nodes| {
            let each = RANDOM_TOKENS.iter();
            each.map(|tokens| plan::random_max_over_mean(nodes, *tokens, &replications)).collect()
        })
        .collect();
    let mut plans = Vec::new();
    for (index, replication) in replications.into_iter().enumerate() {
        let steps = plan::grow_spread(replication, from, to, RING_SIZE)?;
        let rows = steps.into_iter().zip(&random).map(|(step, random)| {
            let random = std::array::from_fn(|tokens| random[tokens][index]);
            Row { step, random }
        });
        plans.push(Plan { replication, rows: rows.collect() });
    }
    Ok(plans)
}

fn table(plan: &Plan) -> String {
    let mut table = Table::new();
    table.load_style(UTF8_BORDERS_ONLY);
    let random = RANDOM_TOKENS.map(|tokens| format!("random {tokens}"));
    let names = ["N", "slots: min", "mean", "max", "max/mean", "moved", "of fair"];
    table.set_header(names.into_iter().map(String::from).chain(random));
    for Row { step, random } in &plan.rows {
        let mut cells = vec![
            step.nodes.to_string(),
            step.shares.first().map_or("-".into(), ToString::to_string),
            format!("{:.1}", step.mean()),
            step.shares.last().map_or("-".into(), ToString::to_string),
            format!("{:.3}", step.max_over_mean()),
            step.moved.map_or("-".into(), |moved| moved.to_string()),
            step.moved_over_fair().map_or("-".into(), |ratio| format!("{ratio:.3}")),
        ];
        cells.extend(random.map(|ratio| format!("{ratio:.3}")));
        table.add_row(cells);
    }
    for column in table.column_iter_mut() {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table.to_string()
}

/// Summarizes the worst balance and the worst data movement of a plan.
fn summary(plan: &Plan) -> String {
    let worst = |metric: &dyn Fn(&Row) -> Option<f64>| {
        let values = plan.rows.iter().filter_map(|row| Some((metric(row)?, row.step.nodes)));
        values.max_by(|one, other| one.0.total_cmp(&other.0))
    };
    let describe = |worst: Option<(f64, usize)>| {
        worst.map_or("-".into(), |(ratio, nodes)| format!("{ratio:.3} (N = {nodes})"))
    };
    let random: Vec<String> = (RANDOM_TOKENS.iter().enumerate())
        .map(|(index, tokens)| {
            format!("{} with {tokens}", describe(worst(&|row| Some(row.random[index]))))
        })
        .collect();
    format!(
        "worst max/mean {}; worst join moves {} of its fair share\nworst max/mean of random tokens: {}\n",
        describe(worst(&|row| Some(row.step.max_over_mean()))),
        describe(worst(&|row| row.step.moved_over_fair())),
        random.join(", "),
    )
}

fn json_rows(plan: &Plan) -> impl Iterator<Item = Value> + '_ {
    plan.rows.iter().map(|Row { step, random }| {
        let random: serde_json::Map<String, Value> = (RANDOM_TOKENS.iter().zip(random))
            .map(|(tokens, ratio)| (tokens.to_string(), json!(ratio)))
            .collect();
        json!({
            "replication": plan.replication,
            "nodes": step.nodes,
            "min": step.shares.first(),
            "mean": step.mean(),
            "max": step.shares.last(),
            "max_over_mean": step.max_over_mean(),
            "moved": step.moved,
            "moved_over_fair": step.moved_over_fair(),
            "random_max_over_mean": random,
        })
    })
}

/// Returns one panel per replication factor, all with the same axes.
fn panels(plans: &[Plan]) -> Vec<Panel> {
    let curves: Vec<Vec<Curve>> = plans.iter().map(curves).collect();
    let points = || curves.iter().flatten().flat_map(|curve| &curve.points);
    let max_of = |axis: fn(&(f64, f64)) -> f64| points().map(axis).fold(0.0, f64::max);
    let max_x = max_of(|point| point.0).max(1.0);
    let max_y = max_of(|point| point.1).max(1.1);
    let axis = |name: &str, from, to| Axis { name: name.into(), from, to, is_log: false };
    let panel = |(plan, curves): (&Plan, Vec<Curve>)| Panel {
        title: format!("R = {}", plan.replication),
        x: axis("members", 0.0, max_x),
        y: axis("largest share / mean", 1.0, max_y),
        curves,
    };
    plans.iter().zip(curves).map(panel).collect()
}

fn curves(plan: &Plan) -> Vec<Curve> {
    let curve = |name: String, metric: &dyn Fn(&Row) -> f64| Curve {
        name,
        points: plan.rows.iter().map(|row| (row.step.nodes as f64, metric(row))).collect(),
    };
    let mut curves = vec![curve("allocated".into(), &|row| row.step.max_over_mean())];
    for (index, tokens) in RANDOM_TOKENS.iter().enumerate() {
        curves.push(curve(format!("random {tokens}"), &|row| row.random[index]));
    }
    curves
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_range_parses_two_ascending_numbers() {
        assert_eq!("3..100".parse(), Ok(NodeRange { from: 3, to: 100 }));
        assert_eq!("1..1".parse(), Ok(NodeRange { from: 1, to: 1 }));
        for bad in ["", "3", "3..", "..3", "0..3", "5..3", "1..101", "a..b", "1..=3", "-1..3"] {
            assert!(bad.parse::<NodeRange>().is_err(), "{bad}");
        }
    }
}
