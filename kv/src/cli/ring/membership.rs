//! `orrery ring`, `leave`, `evict`, `cancel` and `join`: inspecting and changing the membership.

use std::{
    collections::BTreeSet,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use comfy_table::{CellAlignment, Table, presets::UTF8_BORDERS_ONLY};

use super::{
    admin_client::{AdminClient, FollowError, POLL_INTERVAL, follow, wait_until_settled},
    status::{MemberView, View},
};
use crate::{
    cli::{
        args::{ChangeArgs, NodeArgs},
        client::{print_diagnostic, print_line},
    },
    core::{ring::Zone, types::NodeId},
};

/// How long a node may be unreachable while it joins another cluster.
const JOIN_UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(60);

const TOO_LATE: &str = "too late: the change has already completed";

/// `orrery ring`.
pub fn show(args: &NodeArgs, wait: Option<Duration>) -> Result<bool> {
    let mut node = AdminClient::new(args);
    if let Some(timeout) = wait {
        wait_until_settled(&mut node, timeout)?;
    }
    if args.json {
        print_line(&format_args!("{:#}", node.json()?))?;
        return Ok(true);
    }
    let view = node.view()?;
    print_line(&format_args!(
        "cluster {}, epoch {} ({}), R = {}, reported by {}",
        view.cluster,
        view.epoch,
        view.phase(),
        view.replication,
        view.node
    ))?;
    print_line(&member_table(&view))?;
    view.zone_notes().iter().try_for_each(|note| print_line(note))?;
    if !view.is_settled() {
        print_line(&view.progress())?;
    }
    if let Some(blocker) = view.blocker() {
        print_line(&format_args!("blocked: {blocker}"))?;
    }
    Ok(true)
}

/// Lists the members. Zones and weights have columns only in a ring that uses them.
fn member_table(view: &View) -> Table {
    let mut table = Table::new();
    table.load_style(UTF8_BORDERS_ONLY);
    let is_placed =
        view.members.iter().any(|member| member.zone.is_some() || member.weight > Some(1));
    let mut header = vec!["member", "clients", "peers", "state", "liveness"];
    header.extend(is_placed.then_some(["zone", "weight"]).into_iter().flatten());
    table.set_header(header.into_iter().chain(["tokens", "slots", "share"]));
    for member in &view.members {
        let mut row = vec![
            member.id.clone(),
            member.client.clone().unwrap_or_default(),
            member.address.clone(),
            member.state.clone(),
            member.seems.clone().unwrap_or_default(),
        ];
        if is_placed {
            row.extend([
                member.zone.clone().unwrap_or_default(),
                member.weight.unwrap_or(1).to_string(),
            ]);
        }
        let share = format!("{:.1} %", member.share * 100.0);
        table.add_row(row.into_iter().chain([
            member.tokens.to_string(),
            member.slots.to_string(),
            share,
        ]));
    }
    for column in table.column_iter_mut().skip(5 + usize::from(is_placed)) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table
}

/// `orrery leave`.
pub fn leave(leaver: Option<NodeId>, args: &ChangeArgs) -> Result<bool> {
    let mut node = AdminClient::new(&args.node);
    let before = node.view()?;
    let connected: NodeId = before.node.parse()?;
    let leaver = leaver.unwrap_or(connected);
    let name = leaver.to_string();
    ensure!(
        !before.is_down(leaver),
        "{name} is down, so it cannot hand over its data; nothing was done. Restart it, or, if it is permanently \
         lost, run orrery evict {name}"
    );
    let command = ["RING", "LEAVE", &name].map(String::from);
    node.change(&command)?;
    // Stop repeating the request once the member is out of the ring.
    let retry_command =
        |view: &View| if view.has_member(leaver) { command.to_vec() } else { Vec::new() };
    let is_departing =
        |m: &MemberView| m.id == name && (m.state == "Leaving" || m.state == "Evicted");
    if before.joint && !before.members.iter().any(is_departing) {
        print_diagnostic(&format_args!(
            "another change is in progress; {name} will leave after it"
        ));
    }
    if args.no_wait {
        return node.finish(&format!("requested that {name} leave"));
    }
    // A leaving node exits soon after it reports that it is released. If it disappears without that report, it may have
    // exited for another reason.
    let is_connected_node = leaver == connected;
    let is_complete = |view: &View| {
        !view.has_member(leaver)
            && (!is_connected_node || view.released || view.node != before.node)
    };
    // Waiting for a dead leaver would end in its eviction, which must not be reported as a handover.
    let has_ended = |view: &View| is_complete(view) || view.is_down(leaver);
    let view = follow(&mut node, &[leaver], retry_command, has_ended).map_err(|lost| match lost {
        FollowError::Connection(error) if is_connected_node => error.context(format!(
            "lost contact with {name} before it confirmed the handover of its data; run orrery ring at another \
             member to see whether it has left"
        )),
        lost => lost.into_error(),
    })?;
    ensure!(
        is_complete(&view),
        "{name} went down before it had handed over its data, and its leave may still be in progress. Restart it, \
         or, if it is permanently lost, run orrery evict {name}"
    );
    let epoch = view.epoch;
    let remaining = members(view.members.len());
    for note in view.zone_notes().iter() {
        print_diagnostic(note);
    }
    // If the connected node is the one that left, it is about to exit: suggest another.
    let other = view.members.iter().find_map(|member| member.client.as_ref());
    let next = match other.filter(|_| is_connected_node) {
        Some(other) => format!("; from now on use --connect {other}"),
        None => String::new(),
    };
    node.finish(&format!("{name} has left the ring: epoch {epoch} has {remaining}{next}"))
}

/// `orrery leave --zone`.
pub fn leave_zone(zone: &Zone, args: &ChangeArgs) -> Result<bool> {
    let mut node = AdminClient::new(&args.node);
    let before = node.view()?;
    let leavers = before.members_in(zone);
    ensure!(
        !leavers.contains(&before.node.parse()?),
        "{} is in zone {zone} itself; nothing was done. Use --connect with a member that stays",
        before.node
    );
    let down_leaver = |view: &View| leavers.iter().copied().find(|leaver| view.is_down(*leaver));
    if let Some(down) = down_leaver(&before) {
        bail!(
            "{down} is down, so it cannot hand over its data; nothing was done. Restart it, or, if the zone is permanently \
             lost, run orrery evict --zone {zone}"
        );
    }

    let command = ["RING", "LEAVE-ZONE", zone.as_str()].map(String::from);
    node.change(&command)?;
    if args.no_wait {
        return node.finish(&format!("requested that the members of zone {zone} leave"));
    }

    let is_complete = |view: &View| !leavers.iter().any(|leaver| view.has_member(*leaver));
    let has_ended = |view: &View| is_complete(view) || down_leaver(view).is_some();
    let view = follow(&mut node, &leavers, |_| command.to_vec(), has_ended)
        .map_err(FollowError::into_error)?;
    if let Some(down) = down_leaver(&view) {
        bail!(
            "{down} went down before it had handed over its data, and the change may still be in progress. Restart it, or, if \
             it is permanently lost, run orrery evict {down}"
        );
    }

    for note in view.zone_notes() {
        print_diagnostic(&note);
    }
    let remaining = members(view.members.len());
    node.finish(&format!("zone {zone} has left the ring: epoch {} has {remaining}", view.epoch))
}

/// Formats a member count.
fn members(count: usize) -> String {
    match count {
        1 => "1 member".into(),
        _ => format!("{count} members"),
    }
}

/// `orrery evict`.
pub fn evict(
    (nodes, zone): (&[NodeId], Option<&Zone>),
    force: bool,
    accept_loss: bool,
    args: &ChangeArgs,
) -> Result<bool> {
    let mut node = AdminClient::new(&args.node);
    let mut targets: BTreeSet<NodeId> = nodes.iter().copied().collect();
    if let Some(zone) = zone {
        let members = node.view()?.members_in(zone);
        ensure!(!members.is_empty(), "no member is in zone {zone}; nothing was done");
        targets.extend(members);
    }
    let nodes = &Vec::from_iter(targets.iter().copied());
    let names: Vec<String> = targets.iter().map(ToString::to_string).collect();
    let command = |names: Vec<&'_ str>| {
        let mut command = [vec!["RING", "EVICT"], names].concat();
        command.extend(force.then_some("FORCE"));
        command.extend(accept_loss.then_some("ACCEPT-LOSS"));
        command.into_iter().map(String::from).collect::<Vec<String>>()
    };
    let reply = node.change(&command(names.iter().map(String::as_str).collect()))?;
    let list = names.join(", ");
    match (accept_loss, args.no_wait) {
        (true, _) => return node.finish(&reply),
        (false, true) => return node.finish(&format!("requested eviction of {list}")),
        (false, false) => {}
    }
    let is_complete = |view: &View| !targets.iter().any(|node| view.has_member(*node));
    // Repeat the request only for those that are still in the ring.
    let retry_command = |view: &View| {
        let rest = targets.iter().zip(&names).filter(|(node, _)| view.has_member(**node));
        let rest: Vec<&str> = rest.map(|(_, name)| name.as_str()).collect();
        if rest.is_empty() { Vec::new() } else { command(rest) }
    };
    let view =
        follow(&mut node, nodes, retry_command, is_complete).map_err(FollowError::into_error)?;
    let epoch = view.epoch;
    let remaining = members(view.members.len());
    for note in view.zone_notes().iter() {
        print_diagnostic(note);
    }
    node.finish(&format!("{list} evicted: epoch {epoch} has {remaining}"))
}

/// `orrery cancel`.
pub fn cancel(args: &ChangeArgs) -> Result<bool> {
    let mut node = AdminClient::new(&args.node);
    let mut before = node.view()?;

    loop {
        let reply = node.change(&["RING", "CANCEL"])?;
        let reply = reply.strip_prefix("OK, ").unwrap_or(&reply).to_string();
        if args.no_wait {
            return node.finish(&reply);
        }

        // The change may have begun just before the request. Queued joins are rejected immediately.
        if !before.joint {
            let after = node.view()?;
            ensure!(!before.change_completed_by(&after), "{TOO_LATE}; {}", after.progress());
            if !after.joint {
                return node.finish(&reply);
            }
            before = after;
        }

        let view = follow(&mut node, &[], |_| Vec::new(), |view| view.epoch > before.epoch)
            .map_err(FollowError::into_error)?;
        ensure!(!before.change_completed_by(&view), "{TOO_LATE}; {}", view.progress());
        if !before.change_continues_in(&view) {
            return node.finish(&format!("{reply}; {}", view.progress()));
        }

        // Only the very next ring is sure to be the same change, in which a member was evicted or replaced.
        ensure!(
            view.epoch == before.epoch + 1,
            "the change is still in progress, or has begun again; {}",
            view.progress()
        );
        before = view;
    }
}

/// `orrery upgrade`.
pub fn upgrade(args: &ChangeArgs) -> Result<bool> {
    let mut node = AdminClient::new(&args.node);
    if args.no_wait {
        node.change(&["RING", "UPGRADE"])?;
        return node.finish("the members enable conditional writes by themselves");
    }

    follow(&mut node, &[], |_| Vec::new(), |view| view.conditional_writes)
        .map_err(FollowError::into_error)?;
    node.finish("conditional writes are enabled")
}

/// `orrery join`.
pub fn join(member: &str, args: &ChangeArgs) -> Result<bool> {
    let mut node = AdminClient::new(&args.node);
    let before = node.view()?;
    node.change(&["RING", "JOIN", member])?;
    if args.no_wait {
        return node.finish("requested to join");
    }
    let mut absent_since = Instant::now();
    loop {
        sleep(POLL_INTERVAL);
        match node.view() {
            Ok(view) if view.cluster != before.cluster => {
                let is_joining =
                    |view: &View| view.member(&view.node).is_some_and(|it| it.state == "Joining");
                let view = follow(&mut node, &[], |_| Vec::new(), |view| !is_joining(view))
                    .map_err(FollowError::into_error)?;
                ensure!(view.member(&view.node).is_some(), "the join was cancelled");
                return node.finish(&format!("joined as {}: {}", view.node, view.progress()));
            }
            Ok(View { join_error: Some(error), .. }) => bail!(error),
            Ok(_) => absent_since = Instant::now(),
            // The node disconnects its clients before it joins.
            Err(error) => ensure!(absent_since.elapsed() < JOIN_UNREACHABLE_TIMEOUT, "{error:#}"),
        }
    }
}
