//! The CPU time of a run of programs, as `doctor` reports it.

use std::time::Duration;

use serde_json::{Map, Value, json};
use sim_engine::{
    record::cpu_time::{CpuUsage, Phase},
    util::text::one_line,
};

fn seconds_per_run(usage: &CpuUsage, time: Duration) -> f64 {
    time.as_secs_f64() / f64::from(usage.runs.max(1))
}

/// Returns lines that each begin with a line break.
pub(super) fn text(usage: &CpuUsage) -> String {
    if usage.runs == 0 {
        return String::new();
    }

    let seconds = |time| format!("{:.2}", seconds_per_run(usage, time));
    let mut text = format!(
        "\ncosts:   {} CPU seconds for a run without faults or snapshots",
        seconds(usage.total())
    );
    for (role, times) in &usage.roles {
        let phases = Phase::NAMES
            .iter()
            .zip(times)
            .map(|(phase, time)| format!("{phase} {}", seconds(*time)));
        text += &format!("\n  {role}: {}", Vec::from_iter(phases).join(", "));
    }
    text += &format!("\n  the simulator: {}", seconds(usage.simulator));

    text.extend(usage.advice.iter().map(|advice| format!("\nwastes:  {}", one_line(advice))));
    text
}

pub(super) fn json(usage: &CpuUsage) -> Value {
    let mut roles = Map::new();
    for (role, times) in &usage.roles {
        let seconds = times.map(|time| seconds_per_run(usage, time));
        roles.insert(role.clone(), Phase::NAMES.into_iter().zip(seconds).collect());
    }

    json!({
        "total": seconds_per_run(usage, usage.total()),
        "simulator": seconds_per_run(usage, usage.simulator),
        "roles": roles,
        "advice": usage.advice,
    })
}
