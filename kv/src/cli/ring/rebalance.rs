//! `orrery rebalance`: assigns zones and weights, and evens out the members' shares.

use std::{fmt::Display, str::FromStr};

use anyhow::{Context as _, Result, anyhow, bail};
use clap::Args;
use comfy_table::{CellAlignment, Table, presets::UTF8_BORDERS_ONLY};
use indicatif::HumanBytes;
use serde::Deserialize;
use serde_json::Value;

use super::{
    admin_client::{AdminClient, FollowError, follow},
    status::View,
};
use crate::{
    cli::{
        args::ChangeArgs,
        client::{error_message, print_diagnostic, print_line},
    },
    core::{
        ring::{Weight, Zone},
        types::NodeId,
    },
    resp::codec::reply_parser::RespValue,
};

#[derive(Args)]
pub struct RebalanceArgs {
    /// Put members in a zone, as in n1,n2=eu-west-1a. May be repeated.
    #[arg(long, value_name = "NODES=NAME")]
    zone: Vec<Assignment<Zone>>,
    /// Give members a weight from 1 to 100, as in n3=2. May be repeated.
    #[arg(long, value_name = "NODES=NUMBER")]
    weight: Vec<Assignment<Weight>>,
    /// Give each member the --zone and --weight with which it was started, unless this command names others.
    #[arg(long)]
    configured: bool,
    /// Print the plan, and change nothing.
    #[arg(long, conflicts_with = "no_wait")]
    dry_run: bool,
    /// Proceed even if a member would exceed its --max-memory.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    pub change: ChangeArgs,
}

/// Members, and the value that they get.
#[derive(Clone)]
struct Assignment<T>(Vec<NodeId>, T);

impl<T: FromStr<Err: Display>> FromStr for Assignment<T> {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let (nodes, value) =
            text.split_once('=').context("expected members and a value, as in n1,n2=VALUE")?;
        let nodes = nodes.split(',').map(|node| node.trim().parse()).collect::<Result<_, _>>()?;
        Ok(Self(nodes, value.parse().map_err(|error| anyhow!("{error}"))?))
    }
}

impl<T: Display> Assignment<T> {
    fn words(&self, option: &str) -> Vec<String> {
        self.0
            .iter()
            .flat_map(|node| [option.into(), node.to_string(), self.1.to_string()])
            .collect()
    }
}

/// The reply to `RING REBALANCE`.
#[derive(Deserialize)]
struct Plan {
    epoch: u64,
    changes: bool,
    slots_moved: usize,
    slots_total: usize,
    bytes_moved: u64,
    members: Vec<PlannedMember>,
    overflow: Option<String>,
    unavailable: Option<String>,
    zone_summary: Option<String>,
}

#[derive(Deserialize)]
struct PlannedMember {
    id: String,
    zone: Option<String>,
    weight: u8,
    configured_zone: Option<String>,
    slots_before: usize,
    slots: usize,
    share: f64,
    bytes: u64,
    peak_bytes: u64,
    max_memory: Option<u64>,
}

impl Plan {
    fn print(&self) -> Result<()> {
        let mut table = Table::new();
        table.load_style(UTF8_BORDERS_ONLY);
        table.set_header([
            "member",
            "zone",
            "weight",
            "slots now",
            "slots",
            "share",
            "memory",
            "at peak",
            "limit",
        ]);
        for member in &self.members {
            table.add_row([
                member.id.clone(),
                member.zone.clone().unwrap_or_default(),
                member.weight.to_string(),
                member.slots_before.to_string(),
                member.slots.to_string(),
                format!("{:.1} %", member.share * 100.0),
                HumanBytes(member.bytes).to_string(),
                HumanBytes(member.peak_bytes).to_string(),
                member.max_memory.map(|limit| HumanBytes(limit).to_string()).unwrap_or_default(),
            ]);
        }
        table.column_iter_mut().skip(2).for_each(|it| it.set_cell_alignment(CellAlignment::Right));
        print_line(&table)?;
        let Self { slots_moved, slots_total, .. } = self;
        let (percent, bytes) =
            (100.0 * *slots_moved as f64 / *slots_total as f64, HumanBytes(self.bytes_moved));
        print_line(&format_args!(
            "moves {slots_moved} of {slots_total} slot replicas ({percent:.1} %), about {bytes}"
        ))?;
        self.zone_summary
            .iter()
            .try_for_each(|summary| print_line(&format_args!("the result {summary}")))
    }

    fn print_warnings(&self) {
        for obstacle in self.overflow.iter().chain(&self.unavailable) {
            print_diagnostic(&format_args!("warning: {obstacle}"));
        }
        for PlannedMember { id, zone, configured_zone, .. } in &self.members {
            if let (Some(zone), Some(configured)) = (zone, configured_zone)
                && zone != configured
            {
                print_diagnostic(&format_args!(
                    "warning: {id} runs with --zone {configured}; change that to {zone} before its next start"
                ));
            }
        }
    }

    /// Returns whether a ring is the one that the plan leads to.
    fn is_reached(&self, view: &View) -> bool {
        self.members.iter().all(|planned| {
            // A member may have died, and others may have joined since. Either changes the shares.
            let member = view.members.iter().find(|member| member.id == planned.id);
            let is_same_ring = view.epoch <= self.epoch + 2;
            member.is_none_or(|member| {
                (&member.zone, member.weight) == (&planned.zone, Some(planned.weight))
                    && (!is_same_ring || member.slots == planned.slots)
            })
        })
    }
}

impl RebalanceArgs {
    fn command(&self) -> Vec<String> {
        let mut command = Vec::from(["RING", "REBALANCE"].map(String::from));
        command.extend(self.zone.iter().flat_map(|it| it.words("ZONE")));
        command.extend(self.weight.iter().flat_map(|it| it.words("WEIGHT")));
        let flags =
            [(self.configured, "CONFIGURED"), (self.dry_run, "DRY-RUN"), (self.force, "FORCE")];
        command
            .extend(flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag.into()));
        command
    }
}

pub fn run(args: &RebalanceArgs) -> Result<bool> {
    let (mut node, command) = (AdminClient::new(&args.change.node), args.command());
    let mut reply: Value = match node.request(&command)? {
        RespValue::Bytes(text) => serde_json::from_slice(&text)?,
        other => bail!(error_message(other)),
    };
    let plan = Plan::deserialize(&reply)?;
    if !args.change.node.json {
        plan.print()?;
    }
    plan.print_warnings();
    let outcome = match (plan.changes, args.dry_run, args.change.no_wait) {
        (false, ..) => "the ring is balanced already; nothing to do".into(),
        (true, true, _) => "dry run; nothing was changed".into(),
        (true, false, true) => "requested the rebalance".into(),
        (true, false, false) => wait_for(&mut node, &plan)?,
    };
    if args.change.node.json {
        reply["done"] = outcome.into();
        print_line(&reply)?;
    } else {
        print_line(&outcome)?;
    }
    Ok(true)
}

/// Waits for a rebalance to end, and describes the result.
fn wait_for(node: &mut AdminClient<'_>, plan: &Plan) -> Result<String> {
    // Never repeat the request: it could undo a cancellation.
    let has_ended = |view: &View| view.epoch > plan.epoch && !view.rebalancing;
    let view = follow(node, &[], |_| Vec::new(), has_ended).map_err(FollowError::into_error)?;
    if view.epoch == plan.epoch + 1 || !plan.is_reached(&view) {
        bail!(
            "the rebalance was cancelled, or another ring change was decided first; see `orrery ring`, and retry"
        );
    }
    Ok(format!("rebalanced: epoch {}", view.epoch))
}
