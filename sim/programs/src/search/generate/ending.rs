//! The end of a run with test commands: its final command, and whether it waits for the others.

use harness::{
    guest::{TaskKind, TestStage},
    policy::plans::{AdminStep, Plan},
};

/// One in this many runs waits for its test commands in any case. Otherwise a slow one would never have a result, and if all
/// did, each one that hangs would cost its entire timeout.
const AWAITING_INTERVAL: u64 = 4;

/// Plans the end of a run. The final commands take turns, so that a short sweep runs each of them.
pub(super) fn plan_ending(plan: &mut Plan, turn: u64) {
    let checks = &plan.cluster.checks;
    if !checks.tasks().any(|task| matches!(task.kind, TaskKind::Test(_))) {
        return;
    }

    let names_of = |stage| {
        let mut names = Vec::new();
        for role in checks.roles.iter() {
            let tasks = role.duties.tasks.iter().filter(|task| task.kind == TaskKind::Test(stage));
            names.extend(tasks.map(|task| task.qualified_name(&role.name)));
        }
        names
    };
    let eventual = names_of(TestStage::Eventually);
    let all = [eventual.clone(), names_of(TestStage::Finally)].concat();
    let in_turn =
        |names: &[String]| Some(names[turn.checked_rem(names.len() as u64)? as usize].clone());

    // A `finally_` command cannot run if a fault kills a test command, so it has a substitute.
    let mut commands = Vec::from_iter(in_turn(&all));
    let is_finally = commands.iter().any(|command| !eventual.contains(command));
    if is_finally {
        commands.extend(in_turn(&eventual));
    }

    plan.cluster.awaits_tests =
        is_finally || has_singleton(plan) || turn.is_multiple_of(AWAITING_INTERVAL);
    plan.cluster.final_commands = commands;
}

fn has_singleton(plan: &Plan) -> bool {
    let layout = plan.cluster.layout();
    plan.changes.iter().any(|change| {
        let AdminStep::Task(name, node) = &change.kind else { return false };
        let task = layout.role_of(*node).and_then(|role| role.duties.task(name));
        task.is_some_and(|task| task.kind == TaskKind::Test(TestStage::SingletonDriver))
    })
}
