//! Tests of the models. Each is explored completely, satisfies its properties, has its pinned state count, and reaches
//! its required states. The simulator replays every reported path that a script can express, which excludes ring
//! changes.

use std::{
    collections::BTreeSet, fmt::Display, hash::Hash, ops::RangeBounds, path::Path, process::Command,
};

use kv::core::{
    env::{Reply, ShardTimer},
    message::{Body, KeyAnswer, ShardBody},
    quorum::Level,
    record::Record,
    types::NodeId,
};
use model::{
    models::{put_get, register},
    path::ModelPath,
    replay,
    report::{Options, explore},
    shortest::{Until, shortest},
    witness::Witness,
    world::{Action, Budget, ClusterModel, Envelope, Hashed, Outcome, Setup, get, put},
};
use serde_json::{Value, json};
use sim::{
    runner::nodes,
    scenario::Scenario,
    system::{self, Answer, Done, of_failure},
    text::as_text::AsText as _,
};
use sim_engine::low_level::scenario::script::ScriptStep;
use stateright::Model;

/// The number of states from which a model counts as large.
const LARGE: usize = 300_000;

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
        Scenario::parse(&written.text()).unwrap_or_else(|error| panic!("{name}: {error}"));
    let keep_text = true;
    let verdict = nodes::run(&scenario, keep_text);
    assert_eq!(verdict.violation, None, "{name}");

    // A path may end before its plans do, so the simulated history may have more operations.
    for (client, modelled) in (0..).zip(path.last.clients.iter()) {
        let of_client = verdict.history.iter().filter(|done| done.client == client);
        assert!(
            of_client.clone().count() >= modelled.outcomes.len(),
            "{name}: an operation is missing"
        );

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
        // The first client's second request is its read.
        let has_read_new = world.replies(0).nth(1).is_some_and(|reply| holds(reply, "b"));
        has_read_new && world.network.iter().any(is_old)
    });

    let threads = 2;
    let paths = shortest(&model, &[LATER_FIRST], Until::All, threads, &|_, _| {});
    let [path] = &paths[..] else { panic!("{} paths", paths.len()) };

    let written =
        replay::scenario(&model.setup, &path.actions).expect("a single-ring path can be replayed");
    // `after` counts the older messages of the same name that are in flight.
    let is_later = |step: &ScriptStep| matches!(step, ScriptStep::Deliver(wire) if wire.after == 1);
    assert!(written.script.iter().any(is_later), "{:#?}", written.script);
    assert!(is_replayed(&model.setup, path));
}

#[test]
fn small_models_hold_and_their_paths_replay() {
    let paths = check_models(&(..LARGE));
    assert!(paths > 15, "{paths} paths were replayed");
}

#[test]
fn large_models_hold_and_their_paths_replay() {
    let paths = check_models(&(LARGE..));
    assert!(paths > 5, "{paths} paths were replayed");
}

/// Explores the models whose pinned state count is in a range, each in turn on all cores. Returns the number of paths
/// that the simulator replayed.
fn check_models(sizes: &impl RangeBounds<usize>) -> usize {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let options = Options { threads, ..Options::default() };
    let mut paths = 0;

    for model in model::all().into_iter().filter(|model| sizes.contains(&model.setup.states)) {
        let explored = explore(model, &options, &|_, _, _| {});

        let name = explored.setup.name;
        let violated: Vec<&str> = explored.violated.iter().map(|path| path.property).collect();
        assert!(violated.is_empty(), "{name}: {violated:?} violated");
        assert!(explored.is_complete, "{name}: an unfinished search proves nothing");
        assert_eq!(explored.impossible, Vec::<&str>::new(), "{name}: never seen");
        assert_eq!(explored.states, explored.setup.states, "{name}: states");

        paths += explored.seen.iter().filter(|path| is_replayed(&explored.setup, path)).count();
    }

    for model in model::conditional::all().into_iter().filter(|it| sizes.contains(&it.states)) {
        let summary = model::conditional::explore(&model, threads, &|_| {});

        let stories: Vec<_> = summary.violated.iter().map(|path| &path.story).collect();
        let name = summary.name;
        let states = summary.states;
        let impossible = &summary.impossible;
        assert!(
            summary.holds(),
            "{name}: {states} states, never seen {impossible:?}, {stories:#?}"
        );
    }

    paths
}

/// The values of `stop_at_first`.
const STOP_AT_FIRST: bool = true;
const EXPLORE_ALL: bool = false;

const PLANTED: &str = "planted: no client is ever answered";

/// Adds a property that the first reply violates.
fn planted(model: ClusterModel) -> ClusterModel {
    model.always(PLANTED, |_, world| {
        (0..world.clients.len()).all(|client| world.replies(client).next().is_none())
    })
}

/// The violated properties of one exploration, each with the actions that lead to its violation.
type Counterexamples = Vec<(&'static str, Vec<Action>)>;

/// Returns the counterexamples found with 1, 2 and 3 threads.
fn paths(model: impl Fn() -> ClusterModel, stop_at_first: bool) -> Vec<Counterexamples> {
    let explored = |threads| {
        let options = Options { threads, stop_at_first, ..Options::default() };
        let explored = explore(model(), &options, &|_, _, _| {});
        explored.violated.into_iter().map(|path| (path.property, path.actions)).collect()
    };
    [1, 2, 3].into_iter().map(explored).collect()
}

/// Asserts that all explorations found the same paths, with these properties and numbers of steps.
fn assert_same_paths(paths: &[Counterexamples], lengths: &[(&str, usize)]) {
    for violated in paths {
        let found: Vec<_> = violated.iter().map(|(name, path)| (*name, path.len())).collect();
        assert_eq!(found, lengths);
        assert_eq!(violated, &paths[0], "the path depends on the thread count");
    }
}

#[test]
fn counterexample_is_shortest_for_any_thread_count() {
    // Three steps: the client's request, a replica's receipt of it, and the response that completes the majority.
    let explored_to_its_end = paths(|| planted(put_get::model(Level::Quorum)), EXPLORE_ALL);
    assert_same_paths(&explored_to_its_end, &[(PLANTED, 3)]);

    let stopped = paths(|| planted(register::model()), STOP_AT_FIRST);
    assert_same_paths(&stopped, &[(PLANTED, 3)]);

    let at_one = paths(|| put_get::model(Level::One), EXPLORE_ALL);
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

#[test]
fn coverage_names_actions_that_are_never_enabled_or_have_no_effect() {
    // No node pulls on a stable ring, and the GC timer fires but finds no tombstone. Only the loss matters.
    let model = ClusterModel::new(Setup {
        clocks: vec![1, 1],
        plans: vec![vec![put(1, "a", Level::Quorum)]],
        budget: Budget { pulls: 1, collects: 1, losses: 1, ..Budget::default() },
        ..Setup::default()
    });

    let mut explored = explore(model, &Options { threads: 1, ..Options::default() }, &|_, _, _| {});
    assert_eq!(
        explored.impossible,
        ["action with an effect: Pull timer", "action with an effect: Collect timer"]
    );

    // With the right state count, only the missing coverage fails the model.
    explored.setup.states = explored.states;
    assert!(!explored.holds());
}

#[test]
fn coverage_names_scripted_timer_without_effect() {
    let model = model::conditional::all().into_iter().find(|it| it.name == "batch-increment");
    let model = model.unwrap().with_timer(NodeId(1), ShardTimer::Hint);
    let summary = model::conditional::explore(&model, 1, &|_| {});
    assert_eq!(summary.impossible, ["action with an effect: fire Hint at n1 (incident 1)"]);
}

#[test]
fn conditional_panic_is_a_violation_and_its_witness_replays() {
    // The step panics because there is no such node.
    let correct =
        model::conditional::all().into_iter().find(|it| it.name == "cas-restart").unwrap();
    let faulty = correct.clone().with_timer(NodeId(9), ShardTimer::Hint);

    let summary = model::conditional::explore(&faulty, 2, &|_| {});
    assert!(!summary.is_complete);
    assert!(summary.states < summary.pinned);

    let path = &summary.violated[0];
    let witness = Witness::new(summary.name, path.property, &path.story[..path.steps]);
    assert_eq!(replayed(&witness, &faulty), (path.steps, vec![model::world::broken::INVARIANT]));
    assert_eq!(replayed(&witness, &correct), (path.steps - 1, vec![]));
}

/// Writes, reads and replays a witness. Returns the number of steps followed, and the violated properties.
fn replayed(
    witness: &Witness,
    model: &impl Model<State: Hash, Action: Display>,
) -> (usize, Vec<&'static str>) {
    let read: Witness = witness.to_string().parse().unwrap();
    assert_eq!(read, *witness);
    let replayed = read.replay(model).unwrap();
    (replayed.followed, replayed.violated)
}

#[test]
fn witness_fails_with_its_bug_and_passes_without() {
    let options = Options { threads: 1, stop_at_first: true, ..Options::default() };
    let explored = explore(put_get::model(Level::One), &options, &|_, _, _| {});
    let path = &explored.violated[0];
    let witness = Witness::new("put-get", path.property, &path.actions);

    assert_eq!(replayed(&witness, &put_get::model(Level::One)), (2, vec![path.property]));
    // At QUORUM the put is still in flight after the first step, so the second step is not enabled.
    assert_eq!(replayed(&witness, &put_get::model(Level::Quorum)), (1, vec![]));
}

#[test]
fn witness_follows_every_matching_action() {
    let plans = vec![vec![put(1, "a", Level::One), put(1, "b", Level::One)]];
    let model = ClusterModel::new(Setup { clocks: vec![1, 1], plans, ..Setup::default() })
        .always("n2 lacks a", |_, world| !holds(&Reply::Found(world.nodes[1].record.clone()), "a"))
        .always("n2 lacks b", |_, world| !holds(&Reply::Found(world.nodes[1].record.clone()), "b"));

    let submit = "submit the next request of client 1";
    let witness =
        Witness::new("two writes", "any", &[submit, submit, "deliver write from n1 to n2"]);
    assert_eq!(replayed(&witness, &model), (3, vec!["n2 lacks a", "n2 lacks b"]));
}

/// Replays arbitrary paths of a model as witnesses, and returns their steps.
fn replay_walks(name: &str, model: &impl Model<State: Hash, Action: Display>) -> Vec<String> {
    let walk = |seed: u64| {
        let mut state = model.init_states().remove(0);
        let mut steps = Vec::new();
        for depth in 0..40 {
            let mut actions = Vec::new();
            model.actions(&state, &mut actions);
            if actions.is_empty() {
                break;
            }

            let random = xxhash_rust::xxh3::xxh3_64_with_seed(&[depth], seed) as usize;
            let index = random % actions.len();
            steps.push(actions[index].to_string());
            state = model.next_state(&state, actions.swap_remove(index)).unwrap();
        }

        let witness = Witness::new(name, "none", &steps);
        assert_eq!(replayed(&witness, model), (steps.len(), vec![]), "{witness}");
        steps
    };
    (0..8).flat_map(walk).collect()
}

#[test]
fn witness_expresses_paths_of_every_model() {
    let cluster = model::all().into_iter().flat_map(|it| replay_walks(it.setup.name, &it));
    let conditional =
        model::conditional::all().into_iter().flat_map(|it| replay_walks(it.name, &it));
    let steps: BTreeSet<String> = cluster.chain(conditional).collect();
    assert!(steps.len() > 100, "{steps:#?}");
    assert!(steps.iter().all(|step| step.len() <= 76), "{steps:#?}");
}

#[test]
fn replay_command_reports_steps_and_rejects_bad_files() {
    let file =
        Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("witness-{}", std::process::id()));
    let run = |contents: &str| {
        std::fs::write(&file, contents).unwrap();
        let output = Command::new(env!("CARGO_BIN_EXE_model"))
            .args(["replay", "--json"])
            .arg(&file)
            .output()
            .unwrap();
        std::fs::remove_file(&file).unwrap();
        (output.status.code(), output.stdout, String::from_utf8(output.stderr).unwrap())
    };

    let clean =
        "model: put-get\nproperty: P3: any\nsubmit the next request of client 1\ncrash n1\n";
    for contents in [clean, &format!("\u{feff}# comment\n{}", clean.replace('\n', " \r\n\r\n"))] {
        let (code, stdout, stderr) = run(contents);
        assert_eq!(code, Some(0), "{stderr}");
        let expected = json!({ "model": "put-get", "steps": 2, "followed": 1, "violated": [] });
        assert_eq!(serde_json::from_slice::<Value>(&stdout).unwrap(), expected);
        assert!(stderr.contains("step 2, which is not enabled: crash n1"), "{stderr}");
    }

    for (contents, error) in [
        ("", "`model:` line is missing"),
        ("model: put-get\ncrash n1", "`property:` line is missing"),
        (&clean.replace("put-get", "other"), "unknown model \"other\"; choose from put-get"),
        (&clean.replace("crash", "smash"), "line 4 is not an action"),
        (&"\n".repeat(2 << 20), "too large"),
    ] {
        let (code, _, stderr) = run(contents);
        assert_eq!(code, Some(2), "{code:?}: {stderr}");
        assert!(stderr.contains(error), "{code:?}: {stderr}");
    }
}
