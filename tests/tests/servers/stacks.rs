//! Common stacks run with their default settings, and the manual's table of what runs names the tests that show it.

use std::{collections::BTreeSet, fs};

use tests::{
    documents::{code_spans, read, root},
    simulation::Simulation,
};

const PYTHON: &str = "stack-python";

/// The first seed of a sweep runs twice, so its pass also shows that it repeats.
fn assert_runs(simulation: Option<Simulation>) {
    if let Some(simulation) = simulation {
        simulation.assert_passes("1");
    }
}

#[test]
#[ignore = "installs .NET; run by `cargo verify --long`"]
fn stack_dotnet() {
    let simulation = Simulation::new("dotnet", &["dotnet"]);
    assert_runs(simulation.map(|it| it.built_by("dotnet build store.csproj -c Release -o out")));
}

#[test]
#[ignore = "needs HAProxy; run by `cargo verify --long`"]
fn stack_haproxy() {
    // Faults fill most of its minute, so fewer than half of its requests succeed. A pass needs its final reads to succeed.
    if let Some(simulation) = Simulation::new("haproxy", &["haproxy", "redis-server"]) {
        simulation.run(&["--seeds", "1"], 0);
    }
}

#[test]
#[ignore = "installs MongoDB; run by `cargo verify --long`"]
fn stack_mongodb() {
    assert_runs(Simulation::new("mongodb", &[PYTHON, "mongod"]));
}

#[test]
#[ignore = "installs MySQL; run by `cargo verify --long`"]
fn stack_mysql() {
    assert_runs(Simulation::new("mysql", &[PYTHON, "mysqld"]));
}

#[test]
#[ignore = "installs RabbitMQ; run by `cargo verify --long`"]
fn stack_rabbitmq() {
    assert_runs(Simulation::new("rabbitmq", &[PYTHON, "stack-rabbitmq"]));
}

#[test]
fn manual_table_of_what_runs_names_the_tests() {
    let page = read("docs/results/benchmarks.md");
    let (_, section) = page.split_once("## What runs").unwrap();
    let rows = section.lines().skip_while(|line| !line.starts_with("| ---")).skip(1);

    let mut named = BTreeSet::new();
    for row in rows.take_while(|line| line.starts_with('|')) {
        let tests = code_spans(row.split('|').nth(2).unwrap());
        assert!(!tests.is_empty(), "{row} names no test");
        named.extend(tests);
    }

    let mut sources = String::new();
    for file in fs::read_dir(root().join("tests/tests/servers")).unwrap().flatten() {
        sources += &fs::read_to_string(file.path()).unwrap_or_default();
    }
    let words: BTreeSet<_> =
        sources.split(|letter: char| !letter.is_alphanumeric() && letter != '_').collect();
    for name in &named {
        assert!(words.contains(name.as_str()), "no test is named {name}");
    }

    let is_evidence = |word: &&str| {
        word.strip_prefix("stack_").is_some_and(|rest| !rest.is_empty())
            || word.starts_with("long_") && word.ends_with("_repeats")
    };
    for test in words.into_iter().filter(is_evidence) {
        assert!(named.contains(test), "the table lacks {test}");
    }
}
