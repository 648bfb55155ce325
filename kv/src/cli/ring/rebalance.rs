//! `orrery rebalance`: assigns zones and weights, and evens out the members' shares.
//!
//! A plan builds on one ring, and lapses if the members decide on another successor, as they do when they publish their
//! addresses after a start. The command then plans again. It never does so after a cancellation.

use std::{fmt::Display, str::FromStr, time::Instant};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::Args;
use comfy_table::{CellAlignment, Table, presets::UTF8_BORDERS_ONLY};
use indicatif::HumanBytes;
use serde::Deserialize;
use serde_json::Value;

use super::{
    admin_client::{AdminClient, FollowError, OTHER_CHANGE_TIMEOUT, follow},
    status::{MemberView, View},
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

/// Maximum number of plans that one command requests.
const MAX_PLANS: usize = 5;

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
        for it in table.column_iter_mut().skip(2) {
            it.set_cell_alignment(CellAlignment::Right);
        }
        print_line(&table)?;
        let Self { slots_moved, slots_total, .. } = self;
        let percent = 100.0 * *slots_moved as f64 / *slots_total as f64;
        let bytes = HumanBytes(self.bytes_moved);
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

    /// Returns whether the members that remain have their planned zones and weights, or are getting them.
    fn has_placements_of(&self, view: &View) -> bool {
        self.members.iter().all(|planned| {
            view.member(&planned.id).is_none_or(|member| planned.is_placed_like(member))
        })
    }

    /// Returns whether a ring that is not rebalancing has the result of the plan.
    fn is_in_force(&self, before: &View, view: &View) -> bool {
        if !self.has_placements_of(view) {
            return false;
        }

        if !view.joint && self.has_members_of(view) {
            return self.members.iter().all(|planned| {
                view.member(&planned.id).is_some_and(|member| member.slots == planned.slots)
            });
        }

        // A later join or departure has changed the shares. New placements prove that the rebalance completed; a plan
        // without any was only meant to even out the shares.
        !self.has_placements_of(before) || !view.members.iter().any(MemberView::is_uneven)
    }

    fn has_members_of(&self, view: &View) -> bool {
        let planned = self.members.iter().map(|member| &member.id);
        planned.eq(view.members.iter().map(|member| &member.id))
    }

    /// Returns what became of the request, from the first ring seen after the plan's. Rings in between may have been missed,
    /// so a rebalance counts as superseded only if they cannot have included its start and its cancellation.
    fn outcome(&self, before: &View, view: &View) -> Outcome {
        let missed_rebalance = view.unexplained_epochs_since(before) >= 2;
        let is_next = view.epoch == self.epoch + 1;

        if view.rebalancing && self.has_placements_of(view) {
            Outcome::Started
        } else if !view.rebalancing && !is_next && self.is_in_force(before, view) {
            Outcome::InForce
        } else if missed_rebalance && !is_next {
            Outcome::Cancelled
        } else {
            Outcome::Superseded
        }
    }
}

impl PlannedMember {
    fn is_placed_like(&self, member: &MemberView) -> bool {
        member.zone == self.zone && member.weight == Some(self.weight)
    }
}

/// What became of a requested rebalance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// The members are moving their slots.
    Started,
    InForce,
    /// It was cancelled, or may have been. Another request could override an operator's decision.
    Cancelled,
    /// Another ring change took its epoch, so it never started.
    Superseded,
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
    let mut node = AdminClient::new(&args.change.node);

    for _ in 0..MAX_PLANS {
        let (reply, before) = node.reconfigure(&args.command())?;
        let RespValue::Bytes(text) = reply else { bail!(error_message(reply)) };
        let mut reply: Value = serde_json::from_slice(&text)?;
        let plan = Plan::deserialize(&reply)?;
        if !args.change.node.json {
            plan.print()?;
        }
        plan.print_warnings();

        let done = if !plan.changes {
            "the ring is balanced already; nothing to do".into()
        } else if args.dry_run {
            "dry run; nothing was changed".into()
        } else if args.change.no_wait {
            "requested the rebalance".into()
        } else if let Some(epoch) = wait_for(&mut node, &before, &plan)? {
            format!("rebalanced: epoch {epoch}")
        } else {
            print_diagnostic(&"another ring change was decided first; planning again");
            wait_for_final_ring(&mut node)?;
            continue;
        };

        if args.change.node.json {
            reply["done"] = done.into();
            print_line(&reply)?;
        } else {
            print_line(&done)?;
        }
        return Ok(true);
    }

    bail!(
        "another ring change was decided first, {MAX_PLANS} times in a row; nothing was changed; see `orrery ring`, and retry"
    )
}

/// Waits for a rebalance to end. Returns the epoch at which it is in force, or `None` if it was superseded.
fn wait_for(node: &mut AdminClient<'_>, before: &View, plan: &Plan) -> Result<Option<u64>> {
    let mut view = watch(node, |view| view.epoch > plan.epoch)?;
    let mut outcome = plan.outcome(before, &view);

    if outcome == Outcome::Started {
        view = watch(node, |view| !view.rebalancing)?;
        outcome =
            if plan.is_in_force(before, &view) { Outcome::InForce } else { Outcome::Cancelled };
    }

    match outcome {
        Outcome::InForce => Ok(Some(view.epoch)),
        Outcome::Superseded => Ok(None),
        Outcome::Started | Outcome::Cancelled => bail!(
            "the rebalance was cancelled, or another ring change replaced it; see `orrery ring`, and retry"
        ),
    }
}

/// Waits for the change that superseded a rebalance to complete.
fn wait_for_final_ring(node: &mut AdminClient<'_>) -> Result<()> {
    let deadline = Instant::now() + OTHER_CHANGE_TIMEOUT;
    let view = watch(node, |view| !view.joint || Instant::now() >= deadline)?;
    ensure!(
        !view.joint,
        "another ring change was decided first, and is still in progress after {} s; nothing was changed; run `orrery ring \
         --wait`, and retry",
        OTHER_CHANGE_TIMEOUT.as_secs()
    );
    Ok(())
}

/// Follows the ring without repeating the request, which could undo a cancellation.
fn watch(node: &mut AdminClient<'_>, is_complete: impl Fn(&View) -> bool) -> Result<View> {
    follow(node, &[], |_| Vec::new(), is_complete).map_err(FollowError::into_error)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns a final ring of two members with equal shares, and without client addresses.
    fn ring(epoch: u64) -> View {
        let member = |id: &str| {
            json!({
                "id": id, "address": id, "state": "Active", "tokens": 1, "slots": 100, "share": 0.5,
                "entitled_slots": 100, "weight": 1,
            })
        };
        let view = json!({
            "cluster": "c", "epoch": epoch, "joint": false, "replication": 1, "node": "n1", "serves": true,
            "conditional_writes": true, "max_key": 1, "max_value": 1, "rebalancing": false, "awaits_zones": false,
            "layout": "0", "ready": true, "released": false, "members": [member("n1"), member("n2")], "slots_to_pull": 0, "slots_to_hand_over": 0,
            "peers_to_compare": [], "records_behind": 0,
        });
        serde_json::from_value(view).unwrap()
    }

    /// Returns a plan at epoch 1 that gives n1 this weight, and 150 of the 200 slots.
    fn plan(weight: u8) -> Plan {
        let member = |id: &str, weight: u8, slots: usize| {
            json!({
                "id": id, "weight": weight, "slots_before": 100, "slots": slots, "share": 0.5, "bytes": 0,
                "peak_bytes": 0,
            })
        };
        let plan = json!({
            "epoch": 1, "changes": true, "slots_moved": 50, "slots_total": 200, "bytes_moved": 0,
            "members": [member("n1", weight, 150), member("n2", 1, 50)],
        });
        serde_json::from_value(plan).unwrap()
    }

    fn announced(mut view: View) -> View {
        view.members[0].client = Some("client".into());
        view
    }

    fn rebalanced(mut view: View, weight: u8) -> View {
        view.members[0].weight = Some(weight);
        view.members[0].slots = 150;
        view.members[1].slots = 50;
        view
    }

    fn in_progress(view: View) -> View {
        View { joint: true, rebalancing: true, ..view }
    }

    #[test]
    fn rebalance_is_superseded_only_if_no_missed_rings_could_have_cancelled_it() {
        for (view, expected) in [
            (announced(ring(2)), Outcome::Superseded),
            (announced(ring(3)), Outcome::Superseded),
            (in_progress(rebalanced(ring(2), 7)), Outcome::Superseded),
            (rebalanced(ring(3), 7), Outcome::Superseded),
            (announced(rebalanced(ring(4), 7)), Outcome::Superseded),
            (ring(3), Outcome::Cancelled),
            (announced(ring(4)), Outcome::Cancelled),
            (in_progress(rebalanced(ring(2), 3)), Outcome::Started),
            (rebalanced(ring(3), 3), Outcome::InForce),
            (announced(rebalanced(ring(4), 3)), Outcome::InForce),
        ] {
            assert_eq!(plan(3).outcome(&ring(1), &view), expected, "{view:?}");
        }
    }

    #[test]
    fn plan_that_only_moves_tokens_is_in_force_only_with_its_shares() {
        let plan = plan(1);

        assert!(plan.is_in_force(&ring(1), &announced(rebalanced(ring(4), 1))));
        assert!(!plan.is_in_force(&ring(1), &announced(ring(4))));
    }
}
