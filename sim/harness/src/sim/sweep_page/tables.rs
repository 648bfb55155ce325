//! The counters of a sweep, as the tables of its page.

use std::collections::BTreeMap;

use sim_engine::{
    check::known_failure::KNOWN_FAILURE,
    explore::sweep::SweepResult,
    input::{fault_table::FaultName, plan::CodeSite},
    platform::role_site::RoleSite,
    record::tally::{Tally, Topic},
    util::markup::element,
};

use crate::{
    node::{checks::Checks, task::TaskKind},
    sim::summary::{Summary, is_property},
    verdict::{
        failure::Failure,
        observer::SOMETIMES,
        outcomes::{self, Attempts},
        role_faults,
    },
};

struct Row {
    cells: Vec<String>,
    /// Whether it has failed, or was never reached.
    is_alarming: bool,
}

fn row<const N: usize>(cells: [&dyn ToString; N], is_alarming: bool) -> Row {
    Row { cells: cells.iter().map(|cell| cell.to_string()).collect(), is_alarming }
}

/// Formats the tables that have rows.
pub(super) fn all(summary: &Summary, failures: &[&Failure], checks: &Checks) -> String {
    let tally = &summary.swept.tally;
    let style = checks.run_settings().story_style;
    let mut faults = tally.titled_faults(style);
    faults.remove(FaultName::HotSpot.title(style));
    let known = tally
        .checks()
        .filter_map(|(name, runs)| Some(row([&name.strip_prefix(KNOWN_FAILURE)?, &runs], true)));

    [
        table(&["Property", "Checks", "Failures"], properties(&summary.swept, failures, checks)),
        table(&["Known failure", "Runs"], known.collect()),
        table(&["Assertion", "Reached"], assertions(tally)),
        table(
            &["Operation or command", "Attempts", "Successes", "Commonest error"],
            operations(tally),
        ),
        table(
            &["Fault", "Injected"],
            faults.iter().map(|(name, count)| row([name, count], false)).collect(),
        ),
        faults_of_roles(tally),
        table(&["Sites", "Reached", "With a fault"], sites(tally, checks)),
    ]
    .concat()
}

fn table(heads: &[&str], rows: Vec<Row>) -> String {
    if rows.is_empty() {
        return String::new();
    }

    let mut html = format!(
        "<table><tr>{}</tr>",
        String::from_iter(heads.iter().map(|head| element("th", head)))
    );
    for Row { cells, is_alarming } in rows {
        html += if is_alarming { "<tr class=\"failed\">" } else { "<tr>" };
        html.extend(cells.iter().map(|cell| element("td", cell)));
        html += "</tr>";
    }
    html + "</table>"
}

#[derive(Default)]
struct Property {
    /// The number of its checks, if they are counted.
    checks: Option<u64>,
    failures: u64,
}

fn properties(swept: &SweepResult, failures: &[&Failure], checks: &Checks) -> Vec<Row> {
    let mut properties = BTreeMap::<&str, Property>::new();
    let without_seed =
        failures.iter().filter(|failure| failure.seed.is_none()).map(|failure| &failure.violation);
    for violation in swept.failed.iter().map(|failed| &failed.violation).chain(without_seed) {
        properties.entry(violation.property).or_default().failures += 1;
    }

    for (name, count) in swept.tally.checks().filter(|(name, _)| is_property(name)) {
        properties.entry(name).or_default().checks = Some(count);
    }

    // A sweep counts a check only when it holds.
    for task in checks.tasks().filter(|task| matches!(task.kind, TaskKind::Check { .. })) {
        let held = outcomes::attempts(&swept.tally)
            .find(|it| it.label == task.label())
            .map_or(0, |it| it.total);
        let property = properties.entry(&task.name).or_default();
        *property.checks.get_or_insert(property.failures) += held;
    }

    let describe = |(name, Property { checks, failures })| {
        row(
            [&name, &checks.map_or_else(|| "–".into(), |count| count.to_string()), &failures],
            failures > 0,
        )
    };
    properties.into_iter().map(describe).collect()
}

fn assertions(tally: &Tally) -> Vec<Row> {
    let own = tally.checks().filter_map(|(name, _)| {
        Some((name, tally.count(Topic::Event, name.strip_prefix(SOMETIMES)?)))
    });
    outcomes::assertions(tally)
        .chain(own)
        .map(|(name, count)| row([&name, &count], count == 0))
        .collect()
}

fn operations(tally: &Tally) -> Vec<Row> {
    let describe = |Attempts { label, total, successes, commonest_error, .. }| {
        row([&label, &total, &successes, &commonest_error.unwrap_or_default()], successes == 0)
    };
    outcomes::attempts(tally).map(describe).collect()
}

fn faults_of_roles(tally: &Tally) -> String {
    let describe = |role_faults::Row { role, counts }| {
        let cells = [role.to_string()].into_iter().chain(counts.iter().map(u64::to_string));
        Row { cells: cells.collect(), is_alarming: counts.iter().all(|count| *count == 0) }
    };
    let heads = [vec!["Faults of"], role_faults::heads()].concat();
    table(&heads, role_faults::rows(tally).into_iter().map(describe).collect())
}

fn sites(tally: &Tally, checks: &Checks) -> Vec<Row> {
    // For each role and kind, whether each site has had a fault.
    let mut groups = BTreeMap::<String, BTreeMap<CodeSite, bool>>::new();
    for (RoleSite { role, site, .. }, faults) in RoleSite::all(tally) {
        let kind = match site {
            CodeSite::File(_) => "file operations",
            CodeSite::Send(_) | CodeSite::Ack | CodeSite::Reply => "messages and replies",
            CodeSite::Log(_) => "log lines",
            CodeSite::Call(_) | CodeSite::Instruction(_) => "system calls",
        };
        let Some(role) = checks.roles.get(role) else { continue };
        *groups.entry(format!("{}: {kind}", role.name)).or_default().entry(site).or_default() |=
            faults > 0;
    }

    groups
        .iter()
        .map(|(name, sites)| {
            row([name, &sites.len(), &sites.values().filter(|is_hit| **is_hit).count()], false)
        })
        .collect()
}
