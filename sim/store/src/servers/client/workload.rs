//! A client of the load phase, which sends its share of a scenario's operations in random pipelines.

use std::{
    collections::{BTreeSet, VecDeque},
    mem::discriminant,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use madsim::{
    rand::{Rng as _, thread_rng},
    time::sleep,
};

use super::{Connection, behavior::Behavior};
use crate::{
    scenario::{Action, Operation},
    servers::{cluster::Cluster, recorder::Recorder, stalls::Stalls},
};

/// The delay before a client retries a failed connection.
const RECONNECT_DELAY: Duration = Duration::from_millis(20);
/// The maximum number of operations in one pipeline.
const MAX_PIPELINE: usize = 6;
/// The share of connections that set `CLIENT DEADLINE`.
const DEADLINE_SHARE: f64 = 0.2;

/// Runs one client's operations until they or the load phase end.
pub async fn run(
    cluster: Arc<Cluster>,
    recorder: Arc<Recorder>,
    stalls: Arc<Stalls>,
    client_timeout: Duration,
    mut operations: VecDeque<Operation>,
) {
    // The current node, and the connection to it. It is reused while the operations go to that node.
    let mut connection: Option<(u32, Connection)> = None;
    while let Some(first) = operations.pop_front() {
        sleep(Duration::from_micros(first.after_us)).await;
        if recorder.is_load_over.load(Ordering::Relaxed) {
            return;
        }

        // An operation whose node cannot be reached is skipped, and never enters the history.
        let node = stalls.divert(first.client).unwrap_or(first.node);
        if connection.as_ref().is_none_or(|(connected, _)| *connected != node) {
            let Some(server) = cluster.server(node) else { continue };
            let opened = Connection::open(server, &recorder, client_timeout).await;
            connection = opened.map(|opened| (node, opened));
            if let Some((_, open)) = &mut connection
                && thread_rng().gen_bool(DEADLINE_SHARE)
            {
                open.set_deadline(draw_deadline_ms(client_timeout));
            }
        }
        let Some((_, open)) = &mut connection else {
            sleep(RECONNECT_DELAY).await;
            continue;
        };

        // Some of the next operations for the same node join the pipeline, without their delays.
        let mut pipeline = vec![first.action];
        for _ in 0..thread_rng().gen_range(0..MAX_PIPELINE) {
            let Some(next) = operations.pop_front_if(|next| next.node == node) else { break };
            pipeline.push(next.action);
        }
        add_all(open, &pipeline);
        if thread_rng().gen_ratio(1, 1_000) {
            open.add_many_keys();
        }

        let behavior = Behavior::draw();
        let is_answered = open.flush_with(behavior).await;
        if !is_answered || behavior == Behavior::HalfClosed {
            connection = None;
        }
    }
}

/// Draws a deadline from 5% to 100% of the client's timeout. It is never zero, which would turn it off.
fn draw_deadline_ms(client_timeout: Duration) -> u64 {
    let timeout_ms = u64::try_from(client_timeout.as_millis()).unwrap_or(u64::MAX);
    thread_rng().gen_range(timeout_ms / 20..timeout_ms).max(1)
}

/// Queues operations, randomly merging consecutive ones into multi-key commands.
fn add_all(connection: &mut Connection, mut actions: &[Action]) {
    while let Some(first) = actions.first() {
        // Writes with a TTL and scans have no multi-key command.
        let is_alone =
            matches!(first, Action::PutFor(..) | Action::List(_)) || thread_rng().gen_bool(0.5);
        let count = if is_alone { 1 } else { mergeable_count(actions) };

        if count == 1 {
            connection.add(first);
        } else {
            connection.add_several(&actions[..count]);
        }
        actions = &actions[count..];
    }
}

/// Returns how many leading actions have the same kind and level, and distinct keys.
fn mergeable_count(actions: &[Action]) -> usize {
    let first = &actions[0];
    let is_same_kind = |other: &Action| {
        discriminant(other) == discriminant(first) && other.level() == first.level()
    };

    let mut keys = BTreeSet::new();
    for action in actions {
        if !is_same_kind(action) || keys.contains(action.key()) {
            break;
        }
        keys.insert(action.key());
    }
    keys.len()
}
