//! Checks what the generator and the seed corpus reach.

use std::{collections::BTreeSet, fs, path::Path};

use kv::resp::table::{COMMANDS, spec::Argument};
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use redis_model::Reply;

use super::reference::{
    arguments::{EPOCH_MS, Setup},
    generator::{STEP_BYTES, decode},
    model::Model,
};

/// They take a key but Redis cannot check them: one only hashes it in cluster mode, and the others serve backups.
const EXEMPT: [&str; 3] = ["cluster|keyslot", "records|list", "records|restore"];

fn flatten(arguments: &'static [Argument]) -> Vec<&'static Argument> {
    arguments.iter().flat_map(|it| [it].into_iter().chain(flatten(it.parts))).collect()
}

/// Returns each command on keys, each of its options, and the features of a session.
fn required() -> BTreeSet<String> {
    let session = [
        "hello 2",
        "hello 3",
        "exec",
        "discard",
        "unwatch",
        "reset",
        "conflict",
        "expiry",
        "many keys",
        "long pipeline",
    ];
    let mut features = BTreeSet::from(session.map(String::from));
    for spec in COMMANDS.iter().flat_map(|it| [it].into_iter().chain(it.subcommands)) {
        let arguments = flatten(spec.arguments);
        let has_key = spec.keys.is_some() || arguments.iter().any(|it| it.kind == "key");
        if has_key && !EXEMPT.contains(&spec.name) {
            let name = spec.name.split('|').next().unwrap();
            features.insert(spec.name.replace('|', " "));
            let options = arguments.iter().filter_map(|it| it.token);
            features.extend(options.map(|option| format!("{name} {option}").to_lowercase()));
        }
    }
    features
}

/// Returns the features that an input uses without an error.
fn reached(input: &[u8]) -> BTreeSet<String> {
    let mut model = Model::default();
    let mut now = EPOCH_MS;
    let mut features = BTreeSet::new();
    for pipeline in decode(input.get(2..).unwrap_or_default(), Setup::default()) {
        let keys = model.keyspace.entries.len();
        now += pipeline.delay_ms;
        model.keyspace.set_time(now, 0);
        features.extend((model.keyspace.entries.len() < keys).then(|| "expiry".into()));
        features.extend((pipeline.commands.len() > 256).then(|| "long pipeline".into()));
        for words in &pipeline.commands {
            match model.run(pipeline.connection, words, false) {
                Reply::Error(_) | Reply::ErrorPrefix(_) | Reply::Status("QUEUED") => {}
                Reply::NullArray => features.extend(["conflict".into()]),
                _ if words.len() > 600 => features.extend(["many keys".into()]),
                _ => {
                    features.insert(words[0].to_lowercase());
                    features.extend(
                        words.iter().map(|word| format!("{} {word}", words[0]).to_lowercase()),
                    );
                }
            }
        }
    }
    features
}

/// Returns a few short inputs that reach every feature between them.
fn covering_inputs() -> Vec<Vec<u8>> {
    let mut random = ChaCha8Rng::seed_from_u64(0);
    let mut missing = required();
    let draw = |_| {
        let mut input = vec![0; 2 + 8 * STEP_BYTES];
        random.fill_bytes(&mut input);
        (reached(&input), input)
    };
    let candidates = Vec::from_iter((0..1_000).map(draw));
    let mut chosen = Vec::new();
    while !missing.is_empty() {
        let best =
            candidates.iter().max_by_key(|(features, _)| features.intersection(&missing).count());
        let (features, input) = best.unwrap();
        assert!(!features.is_disjoint(&missing), "the generator or the model lacks {missing:?}");
        missing = &missing - features;
        chosen.push(input.clone());
    }
    chosen
}

#[test]
fn generator_and_model_cover_every_key_command_and_option() {
    for input in covering_inputs().iter() {
        super::session(input);
    }
}

#[test]
fn seed_corpus_reaches_every_feature() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus/session");
    if std::env::var_os("RENEW_SEEDS").is_some() {
        for (index, input) in covering_inputs().iter().enumerate() {
            fs::write(directory.join(format!("features-{index:02}")), input).unwrap();
        }
    }
    let inputs =
        fs::read_dir(directory).unwrap().map(|file| fs::read(file.unwrap().path()).unwrap());
    let missing = &required() - &inputs.flat_map(|input| reached(&input)).collect();
    assert!(missing.is_empty(), "the corpus lacks {missing:?}: rerun with RENEW_SEEDS=1");
}

#[test]
fn degenerate_inputs_give_bounded_runs() {
    for (byte, length) in [(0, 0), (0, 1), (255, 3), (0, 1 << 20), (255, 1 << 20)] {
        super::session(&vec![byte; length]);
    }
}
