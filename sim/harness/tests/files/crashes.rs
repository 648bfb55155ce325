//! The states that crashes leave: each that a real disk may leave occurs, and no other.

use std::{
    collections::BTreeSet,
    io::Write as _,
    sync::{Arc, Mutex},
};

use harness::fs::{self, File};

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
fn truncation_is_kept_or_undone() {
    let truncate = || File::options().write(true).open("d/a").unwrap().set_len(1).unwrap();
    assert_eq!(states(truncate, content), set(&["o", "old"]));
}

#[test]
fn extension_is_kept_or_undone_as_a_whole() {
    let extend = || File::options().write(true).open("d/a").unwrap().set_len(6).unwrap();
    assert_eq!(states(extend, content), set(&["old", "old000"]));
}

#[test]
fn overwriting_a_file_may_leave_it_empty_short_or_zeroed() {
    let states = states(|| fs::write("d/a", "xy").unwrap(), content);
    assert_eq!(states, set(&["", "0", "00", "0y", "old", "x", "x0", "xy"]));
}

#[test]
fn replacement_with_an_fsync_is_atomic() {
    let replace = || {
        write_durably("d/new", "new");
        fs::rename("d/new", "d/a").unwrap();
    };
    assert_eq!(states(replace, content), set(&["new", "old"]));
}

#[test]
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
