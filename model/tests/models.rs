//! Tests of the models. Each is explored completely, satisfies its properties, has its pinned state count, and reaches
//! its required states. The simulator replays every reported path that a script can express, which excludes ring
//! changes.

use harness::scenario::script::ScriptStep;
use kv::core::{
    env::Reply,
    message::{Body, KeyAnswer, ShardBody},
    quorum::Level,
    record::Record,
    types::NodeId,
};
use model::{
    models::{put_get, register},
    path::ModelPath,
    replay,
    report::{Explored, Options, explore},
    shortest::{Until, shortest},
    world::{Action, Budget, ClusterModel, Envelope, Hashed, Outcome, Setup, get, put},
};
use sim::{
    runner::nodes,
    scenario::TunedScenario,
    system::{self, Answer, Done, of_failure},
    text::as_text::AsText as _,
};

fn all() -> Vec<Explored> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let options = Options { threads, ..Options::default() };
    let explored = |model: ClusterModel| explore(model, &options, &|_, _, _| {});
    model::all().into_iter().map(explored).collect()
}

/// Returns whether an operation had the same outcome in the simulation as in the model.
fn is_same(modelled: &Outcome, simulated: &Done) -> bool {
    let Outcome::Answered { reply, .. } = modelled else {
        return simulated.outcome == system::Outcome::Unknown("node crashed");
    };
    match (reply, &simulated.outcome) {
        (Reply::Written(_), system::Outcome::Ok(Answer::Written(_))) => true,
        (Reply::Found(found), system::Outcome::Ok(Answer::Found(record))) => {
            let value =
                |record: &Option<Record>| record.as_ref().map(|record| record.value.clone());
            value(found) == value(record)
        }
        (Reply::Failed(failure), outcome) => of_failure(*failure) == *outcome,
        (Reply::Written(_) | Reply::Found(_) | Reply::Listed(..), _) => false,
    }
}

/// Replays a path in the simulator, and asserts the same outcomes. Returns false if the path is unsupported.
fn is_replayed(setup: &Setup, path: &ModelPath) -> bool {
    let name = format!("{}: {}", setup.name, path.property);
    let Some(written) = replay::scenario(setup, &path.actions) else {
        assert!(replay::unsupported_reason(setup, &path.actions).is_some(), "{name}");
        return false;
    };
    let scenario =
        TunedScenario::parse(&written.text()).unwrap_or_else(|error| panic!("{name}: {error}"));
    let verdict = nodes::run(&scenario, true);
    assert_eq!(verdict.violation, None, "{name}");
    for (client, modelled) in (0..).zip(path.last.clients.iter()) {
        let of_client = verdict.history.iter().filter(|done| done.client == client);
        let same = modelled.outcomes.iter().zip(of_client).all(|(one, other)| is_same(one, other));
        assert!(same, "{name}: {modelled:?}, but {:?}\n{:#?}", verdict.history, path.actions);
    }
    true
}

/// Returns whether a read returned this value.
fn holds(reply: &Reply, value: &str) -> bool {
    matches!(reply, Reply::Found(Some(Record { value: Some(held), .. })) if held.as_str() == value)
}

/// Returns whether a message is a read response with the first value.
fn is_old_answer(body: &Body) -> bool {
    let Body::Shard(ShardBody::KeyAnswer(KeyAnswer::Found { record, .. })) = body else {
        return false;
    };
    holds(&Reply::Found(record.clone()), "a")
}

/// n1 responds twice to one read, with different values, and the second response arrives first. Both messages have the
/// same name, so the script must specify which one to deliver.
#[test]
fn replay_distinguishes_messages_with_same_name() {
    const LATER_FIRST: &str = "the later answer is read, and the earlier one waits";
    let setup = Setup {
        name: "two answers",
        clocks: vec![1, 1, 1],
        plans: vec![
            vec![put(1, "a", Level::One), get(2, Level::Quorum)],
            vec![put(1, "b", Level::One)],
        ],
        budget: Budget { hedges: 1, doubles: 1, ..Budget::default() },
        // With n3 down, n2 must read from n1.
        dead: vec![NodeId(3)],
        ..Setup::default()
    };
    let model = ClusterModel::new(setup).without_pruning().sometimes(LATER_FIRST, |_, world| {
        let is_old = |envelope: &Hashed<Envelope>| is_old_answer(&envelope.message.body);
        world.replies(0).nth(1).is_some_and(|reply| holds(reply, "b"))
            && world.network.iter().any(is_old)
    });
    let paths = shortest(&model, &[LATER_FIRST], Until::All, 2, &|_, _| {});
    let [path] = &paths[..] else { panic!("{} paths", paths.len()) };
    let written =
        replay::scenario(&model.setup, &path.actions).expect("a single-ring path can be replayed");
    let is_later = |step: &ScriptStep| matches!(step, ScriptStep::Deliver(wire) if wire.after == 1);
    assert!(written.script.iter().any(is_later), "{:#?}", written.script);
    assert!(is_replayed(&model.setup, path));
}

/// A single test, so that each model in turn has all cores.
#[test]
fn every_model_holds_and_its_paths_replay() {
    let mut paths = 0;
    for explored in all() {
        let name = explored.setup.name;
        let violated: Vec<&str> = explored.violated.iter().map(|path| path.property).collect();
        assert!(violated.is_empty(), "{name}: {violated:?} violated");
        assert!(explored.is_complete, "{name}: an unfinished search proves nothing");
        assert_eq!(explored.impossible, Vec::<&str>::new(), "{name}: never seen");
        assert_eq!(explored.states, explored.setup.states, "{name}: states");
        paths += explored.seen.iter().filter(|path| is_replayed(&explored.setup, path)).count();
    }
    assert!(paths > 15, "{paths} paths were replayed");
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    for model in model::conditional::all() {
        let summary = model::conditional::explore(&model, threads, &|_| {});
        let stories: Vec<_> = summary.violated.iter().map(|path| &path.story).collect();
        let (name, states, impossible) = (summary.name, summary.states, &summary.impossible);
        assert!(
            summary.holds(),
            "{name}: {states} states, never seen {impossible:?}, {stories:#?}"
        );
    }
}

const PLANTED: &str = "planted: no client is ever answered";

fn planted(model: ClusterModel) -> ClusterModel {
    model.always(PLANTED, |_, world| {
        (0..world.clients.len()).all(|client| world.replies(client).next().is_none())
    })
}

/// Returns the counterexamples found with 1, 2 and 3 threads.
fn paths(
    model: impl Fn() -> ClusterModel,
    stop_at_first: bool,
) -> Vec<Vec<(&'static str, Vec<Action>)>> {
    let explored = |threads| {
        let options = Options { threads, stop_at_first, ..Options::default() };
        let explored = explore(model(), &options, &|_, _, _| {});
        explored.violated.into_iter().map(|path| (path.property, path.actions)).collect()
    };
    [1, 2, 3].into_iter().map(explored).collect()
}

fn assert_same_paths(paths: &[Vec<(&'static str, Vec<Action>)>], lengths: &[(&str, usize)]) {
    for violated in paths {
        let found: Vec<_> = violated.iter().map(|(name, path)| (*name, path.len())).collect();
        assert_eq!(found, lengths);
        assert_eq!(violated, &paths[0], "the path depends on the thread count");
    }
}

#[test]
fn counterexample_is_shortest_for_any_thread_count() {
    // Three steps: the client's request, a replica's receipt of it, and the response that completes the majority.
    let explored_to_its_end = paths(|| planted(put_get::model(Level::Quorum)), false);
    assert_same_paths(&explored_to_its_end, &[(PLANTED, 3)]);
    let stopped = paths(|| planted(register::model()), true);
    assert_same_paths(&stopped, &[(PLANTED, 3)]);
    let at_one = paths(|| put_get::model(Level::One), false);
    // Two steps: the put completes with the coordinator's own acknowledgement, and the get reads another node.
    assert_same_paths(&at_one, &[("P3: a read after an ok write finds it", 2)]);
}

#[test]
fn search_without_discovery_visits_every_state() {
    let model = put_get::model(Level::Quorum);
    let last = std::cell::Cell::new(0);
    let names = ["P3: a read after an ok write finds it"];
    let found = shortest(&model, &names, Until::All, 2, &|states, _| last.set(states));
    assert!(found.is_empty());
    assert_eq!(last.get(), model.setup.states);
}

#[test]
fn model_finds_stale_read_at_level_one() {
    let options = Options { threads: 1, ..Options::default() };
    let explored = explore(put_get::model(Level::One), &options, &|_, _, _| {});
    let violated: Vec<&str> = explored.violated.iter().map(|path| path.property).collect();
    // Only the guarantee that needs QUORUM is violated.
    assert_eq!(violated, ["P3: a read after an ok write finds it"]);
}
