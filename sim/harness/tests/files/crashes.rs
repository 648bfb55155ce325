//! The states that crashes leave: each that a real disk may leave occurs, and no other.

use std::{
    collections::BTreeSet,
    io::Write as _,
    sync::{Arc, Mutex},
};

use harness::{
    Input, Io, NoMessage, Node, Sim,
    fs::{self, File},
};

use super::scripted;

fn sync_directory(path: &str) {
    File::open(path).unwrap().sync_all().unwrap();
}

fn write_durably(path: &str, text: &str) {
    fs::write(path, text).unwrap();
    File::open(path).unwrap().sync_all().unwrap();
}

/// Runs `change` once on a durable file `d/a` with the text `old`, and returns what `observe` sees after the crashes that follow.
fn states(change: fn(), observe: fn() -> String) -> BTreeSet<String> {
    let seen = Arc::new(Mutex::new(BTreeSet::new()));
    let shared = seen.clone();
    let (sim, _directory) = scripted(move || {
        if fs::exists("begun").unwrap() {
            shared.lock().unwrap().insert(observe());
            return;
        }

        fs::create_dir_all("d").unwrap();
        write_durably("d/a", "old");
        sync_directory("d");
        fs::write("begun", "").unwrap();
        sync_directory(".");
        change();
    });

    sim.seeds(150).check();
    seen.lock().unwrap().clone()
}

fn content() -> String {
    fs::read_to_string("d/a").unwrap_or_else(|_| "missing".into()).replace('\0', "0")
}

fn set(states: &[&str]) -> BTreeSet<String> {
    states.iter().map(ToString::to_string).collect()
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn truncation_is_kept_or_undone() {
    let truncate = || File::options().write(true).open("d/a").unwrap().set_len(1).unwrap();
    assert_eq!(states(truncate, content), set(&["o", "old"]));
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn extension_is_kept_or_undone_as_a_whole() {
    let extend = || File::options().write(true).open("d/a").unwrap().set_len(6).unwrap();
    assert_eq!(states(extend, content), set(&["old", "old000"]));
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn overwriting_a_file_may_leave_it_empty_short_or_zeroed() {
    let states = states(|| fs::write("d/a", "xy").unwrap(), content);
    assert_eq!(states, set(&["", "0", "00", "0y", "old", "x", "x0", "xy"]));
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn replacement_with_an_fsync_is_atomic() {
    let replace = || {
        write_durably("d/new", "new");
        fs::rename("d/new", "d/a").unwrap();
    };
    assert_eq!(states(replace, content), set(&["new", "old"]));
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn only_the_fsync_of_its_own_directory_makes_a_name_durable() {
    fn remove_and_sync(directory: &str) {
        let mut marker = File::options().append(true).open("begun").unwrap();
        fs::remove_file("d/a").unwrap();
        sync_directory(directory);
        marker.write_all(b"done").unwrap();
        marker.sync_all().unwrap();
    }
    let once_done =
        || if fs::read("begun").unwrap() == b"done" { content() } else { "missing".into() };

    assert_eq!(states(|| remove_and_sync("d"), once_done), set(&["missing"]));
    assert_eq!(states(|| remove_and_sync("."), once_done), set(&["missing", "old"]));
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn crash_strikes_between_any_two_operations_of_a_step() {
    let append = || {
        let mut file = File::options().append(true).open("d/a").unwrap();
        for letter in [b"1", b"2", b"3"] {
            file.write_all(letter).unwrap();
            file.sync_all().unwrap();
        }
    };
    let states = states(append, || content().trim_end_matches('0').into());
    assert_eq!(states, set(&["old", "old1", "old12", "old123"]));
}

/// A run that noticed the exit only at its next event would differ from the plan that lists its aimed faults, whose ends are
/// events too.
#[test]
fn node_that_exits_in_its_first_start_restarts_at_once() {
    struct Exiting;

    impl Node for Exiting {
        type Message = NoMessage;
        type Record = ();
        type Spec = ();

        fn start(io: &mut Io<Self>, _: Vec<()>) -> Self {
            let now_us = io.now().as_micros();
            if let Ok(first) = fs::read_to_string("first start") {
                let downtime_us = now_us - first.parse::<u128>().unwrap();
                assert!(downtime_us < 25_000, "the restart took {downtime_us} us");
                io.sometimes("restarted", true);
            } else {
                fs::write("first start", now_us.to_string()).unwrap();
                harness::exit();
            }
            Self
        }

        fn step(&mut self, _: Input<Self>, _: &mut Io<Self>) {}
    }

    let directory = tempfile::tempdir().unwrap();
    let sim = Sim::<Exiting>::new().nodes(1..=1).directory(directory.path());
    sim.without_crashes()
        .without_fault("pause")
        .seeds(5)
        .aimed_runs(0)
        .reaches("restarted")
        .check();
}
