//! Fast-path requests get the same checks as a batch.

use super::*;
use crate::core::shard::{Done, Local};

/// Runs puts and gets in `era`. Returns one word for each: `OK`, the value read, `held`, or `-` if it was not executed.
fn run(node: &Node<&Slow>, era: Era, requests: &[(&str, Option<&str>)]) -> String {
    let requests: Vec<Local<'_>> = (requests.iter())
        .map(|(key, value)| Local {
            slot: slot_of(key, RING_SIZE),
            key: key.as_bytes(),
            value: value.map(str::as_bytes),
            level: Level::Quorum,
        })
        .collect();
    let (mut told, mut outbox) = (vec!["-".to_string(); requests.len()], Outbox::default());
    node.run_local(
        (era, &requests),
        |at| RequestId(at as u64),
        &mut outbox,
        |at, ran| {
            told[at] = match ran {
                Ran::Held => "held".into(),
                Ran::Done(Done::Written(_)) => "OK".into(),
                Ran::Done(Done::Found(value)) => value.unwrap_or(b"nil").escape_ascii().to_string(),
            };
            true
        },
    );
    node.flush(&mut outbox);
    told.join(" ")
}

fn sync(world: &Slow, node: &Node<&Slow>) {
    world.durable.set(world.entries.borrow().len() as u64);
    node.durable();
}

#[test]
fn requests_for_a_key_keep_their_order_whatever_the_shards() {
    for shards in [1, 2, 7] {
        let world = Slow::default();
        world.durable.set(u64::MAX);
        let node = node(&world, 1, shards);
        let keys = ["a", "b", "c", "d", "e", "f", "g", "h"];
        let rounds = [None, Some("1"), None, Some("2"), Some(""), None, Some("3"), None];
        let all: Vec<_> = rounds.iter().flat_map(|value| keys.map(|key| (key, *value))).collect();
        assert_eq!(all.len(), MOST_LOCAL);
        let answers = ["nil", "OK", "1", "OK", "OK", "", "OK", "3"].map(|it| [it; 8].join(" "));
        assert_eq!(run(&node, node.era(), &all), answers.join(" "));
        assert_eq!(run(&node, node.era(), &[]), "");
    }
}

#[test]
fn nothing_is_told_that_a_crash_can_take_back() {
    let world = Slow::default();
    let node = node(&world, 1, 1);
    sync(&world, &node);
    let requests = [("a", None), ("a", Some("1")), ("a", None), ("a", Some("2"))];
    assert_eq!(run(&node, node.era(), &requests), "nil held - -");
    assert_eq!(run(&node, node.era(), &[("a", None)]), "-");
    assert!(world.replies.borrow().is_empty());
    sync(&world, &node);
    assert!(matches!(world.replies.borrow()[..], [(RequestId(1), Reply::Written(_))]));
    assert_eq!(run(&node, node.era(), &[("a", None)]), "1");
}

#[test]
fn nothing_of_before_a_pause_is_done() {
    let world = Slow::default();
    world.durable.set(u64::MAX);
    let node = node(&world, 1, 1);
    let era = node.era();
    world.uptime.set(2 * NodeConfig::default().pause_after.0);
    assert_eq!(run(&node, era, &[("a", Some("1")), ("a", None)]), "- -");
    assert_eq!(run(&node, node.era(), &[("a", None)]), "nil");
}

#[test]
fn nothing_is_written_while_the_disk_hangs() {
    let world = Slow::default();
    let node = node(&world, 1, 1);
    sync(&world, &node);
    assert_eq!(run(&node, node.era(), &[("a", Some("1"))]), "held");
    let timeout = NodeConfig::default().request_timeout;
    while world.uptime.get() <= 2 * timeout.0 {
        world.uptime.set(world.uptime.get() + timeout.0 / 4);
        node.look();
    }
    assert_eq!(run(&node, node.era(), &[("a", Some("2"))]), "-");
}
