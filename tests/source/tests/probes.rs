//! The bounds and the timeouts of `kv` against `bounds.txt` and `timeouts.txt`, from which the mix takes its checklist.

use std::{collections::BTreeSet, fs, time::Duration};

use source_checks::documents::{MONITORS, read, root};

use crate::sizes::{Entry, Sources, constants, kv_sources};

/// A constant or a field of the configuration, with its file.
type Item = (String, String);

fn entries(list: &str) -> Vec<Entry<'_>> {
    list.lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(Entry::parse)
        .collect()
}

/// Returns the public fields of a struct that have a type.
fn fields(sources: &Sources, path: &str, name: &str, kind: &str) -> Vec<Item> {
    let body = sources[path].split_once(&format!("pub struct {name} {{")).unwrap().1;
    let lines = body.lines().take_while(|line| *line != "}");
    let suffix = format!(": {kind},");
    let names = lines.filter_map(|line| line.trim().strip_prefix("pub ")?.strip_suffix(&suffix));
    names.map(|name| (path.to_owned(), name.to_owned())).collect()
}

/// Returns the limits that a simulation can reach.
fn bounds(sources: &Sources) -> BTreeSet<Item> {
    let mut bounds = BTreeSet::new();
    bounds.extend(fields(sources, "node/config.rs", "NodeConfig", "usize"));
    bounds.extend(fields(sources, "core/shard/config.rs", "Bounds", "usize"));

    let sizes = read("sim/store/src/scenario/sizes.txt");
    for entry in entries(&sizes).iter().filter(|entry| entry.kind != "fixed") {
        let is_limit = |name: &&str| {
            ["MAX_", "BYTES", "QUEUE", "BUDGET"].iter().any(|word| name.contains(word))
        };
        let names = entry.names.split(',').filter(is_limit);
        bounds.extend(names.map(|name| (entry.path.to_owned(), name.to_owned())));
    }
    bounds
}

/// Iterates over a file's constants that are durations, each with its definition.
fn durations(code: &str) -> impl Iterator<Item = (&str, &str)> {
    code.lines().filter_map(|line| {
        let (name, rest) = line.split_once("const ")?.1.split_once(": ")?;
        let (kind, definition) = rest.split_once(" =")?;
        ["Duration", "Micros"].contains(&kind).then_some((name, definition.trim()))
    })
}

fn timeouts(sources: &Sources) -> BTreeSet<Item> {
    let mut timeouts =
        BTreeSet::from_iter(fields(sources, "node/config.rs", "NodeConfig", "Micros"));
    for (path, code) in sources {
        let ticks = constants(code).filter(|name| name.ends_with("_TICKS"));
        let names = durations(code).map(|(name, _)| name).chain(ticks);
        timeouts.extend(names.map(|name| (path.clone(), name.to_owned())));
    }
    timeouts
}

/// Returns whether the code calls one of some macros with this name.
fn has_probe(code: &str, macros: &[&str], name: &str) -> bool {
    macros.iter().any(|probe| {
        let mut arguments = code.split(probe).skip(1);
        arguments.any(|rest| rest.trim_start().split([',', ')']).next() == Some(name))
    })
}

/// Describes every disagreement between a list and the items of the code.
fn problems(list: &str, items: &BTreeSet<Item>, sources: &Sources) -> Vec<String> {
    let entries = entries(list);
    let mut problems = Vec::new();
    for (path, name) in items {
        if !entries.iter().any(|entry| entry.covers(path, name)) {
            problems.push(format!("{path} {name}: not listed"));
        }
    }

    for entry in entries.iter().filter(|entry| !entry.is_directory()) {
        for name in entry.names.split(',') {
            let flaw = if items.contains(&(entry.path.to_owned(), name.to_owned())) {
                flaw_of(entry, name, sources)
            } else {
                Some("not in the code")
            };
            problems.extend(flaw.map(|flaw| format!("{} {name}: {flaw}", entry.path)));
        }
    }
    problems
}

fn flaw_of(entry: &Entry<'_>, name: &str, sources: &Sources) -> Option<&'static str> {
    let is_asserted = || {
        sources.values().any(|code| has_probe(code, &["assert_bound!(", "assert_budget!("], name))
    };
    let fires_in = |path| sources.get(path).is_some_and(|code| has_probe(code, &["fires!("], name));

    match (entry.kind, entry.detail) {
        ("exempt" | "asserted" | "counted", "") => Some("no reason"),
        ("exempt" | "counted", _) => None,
        ("reached", "") | ("asserted", _) => (!is_asserted()).then_some("never asserted"),
        ("fires", detail) => {
            let files = detail.strip_prefix("in ").unwrap_or(entry.path);
            (!files.split(' ').all(fires_in)).then_some("has no `fires!`")
        }
        _ => Some("an unknown kind of line"),
    }
}

#[test]
fn every_bound_is_asserted_or_explained() {
    let sources = kv_sources();
    let problems =
        problems(&read("sim/store/src/scenario/bounds.txt"), &bounds(&sources), &sources);
    assert!(problems.is_empty(), "update bounds.txt, whose header has the format: {problems:#?}");
}

#[test]
fn every_timeout_fires_or_is_explained() {
    let sources = kv_sources();
    let problems =
        problems(&read("sim/store/src/scenario/timeouts.txt"), &timeouts(&sources), &sources);
    assert!(problems.is_empty(), "update timeouts.txt, whose header has the format: {problems:#?}");
}

#[test]
fn missing_lines_and_missing_probes_are_reported() {
    let code = "const A: Micros = Micros(1);\nconst B: Micros = Micros(2);\nfires!(A, due);";
    let sources = Sources::from([("a.rs".into(), code.into())]);
    let items = BTreeSet::from_iter(durations(code).map(|(name, _)| ("a.rs".into(), name.into())));

    assert_eq!(problems("a.rs A fires", &items, &sources), ["a.rs B: not listed"]);
    assert_eq!(problems("a.rs A,B fires", &items, &sources), ["a.rs B: has no `fires!`"]);
    assert_eq!(problems("a.rs A,B,C exempt why", &items, &sources), ["a.rs C: not in the code"]);
    assert_eq!(
        problems("a.rs A fires\na.rs B reached", &items, &sources),
        ["a.rs B: never asserted"]
    );
}

/// Evaluates a definition such as `Duration::from_secs(2);`.
fn duration_of(definition: &str) -> Duration {
    let (constructor, rest) = definition.split_once('(').unwrap();
    let number = rest.trim_end_matches(");").replace('_', "").parse().unwrap();
    match constructor.rsplit("::").next().unwrap() {
        "from_secs" => Duration::from_secs(number),
        "from_millis" => Duration::from_millis(number),
        "Micros" => Duration::from_micros(number),
        other => panic!("cannot evaluate {other}"),
    }
}

#[test]
fn longest_outage_outlasts_every_timeout_that_fires() {
    let generator = read("sim/store/src/generate/edge_cases/long_outage.rs");
    let longest =
        generator.split_once("const LONGEST_MS: u64 = ").unwrap().1.split_once(';').unwrap().0;
    let longest = Duration::from_millis(longest.replace('_', "").parse().unwrap());

    let list = read("sim/store/src/scenario/timeouts.txt");
    let sources = kv_sources();
    for entry in entries(&list).iter().filter(|entry| entry.kind == "fires") {
        let listed =
            durations(&sources[entry.path]).filter(|(name, _)| entry.covers(entry.path, name));
        for (name, definition) in listed {
            assert!(duration_of(definition) < longest, "{} {name}", entry.path);
        }
    }
}

#[test]
fn every_monitor_has_a_planted_bug() {
    let bugs = fs::read_dir(root().join("sim/store/bugs")).unwrap();
    let names = Vec::from_iter(bugs.map(|bug| bug.unwrap().file_name().into_string().unwrap()));
    let numbers = BTreeSet::from_iter(
        names.iter().filter_map(|name| name.split_once('-')?.0.parse::<u32>().ok()),
    );

    let page = read(MONITORS);
    let table = page.lines().skip_while(|line| !line.starts_with("| Protocol |")).skip(2);
    let rows = Vec::from_iter(table.take_while(|line| line.starts_with('|')));
    assert!(!rows.is_empty());
    for row in rows {
        let cell = row.rsplit('|').nth(1).unwrap();
        let exists = |bug: &str| bug.trim().parse().is_ok_and(|number| numbers.contains(&number));
        assert!(cell.split(',').all(exists), "{row}");
    }
}
