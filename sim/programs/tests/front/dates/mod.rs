//! The date and the time of day at which runs start.

use std::{collections::BTreeSet, time::SystemTime};

use harness::Date;
use programs::{Program, exec};

use super::command::{Directory, Output, can_run};

/// `.cargo/config.toml` sets this for all tests.
const DATE_VARIABLE: &str = "ORRERY_SIM_DATE";

/// The start of a file without a date.
const UNDATED: &str = "2023-11-14T22:13:20\n";
const PRINT_TIME: &str = "date +%FT%T";
/// The check of [`TEST`].
const SAME_DAY: &str = "grep -q $(head -c 10 prepared) started";

/// A node that records the times of its set-up, of its start, and of a file that the set-up has written.
const TEST: &str = r#"budget = { aimed_runs = 0, shrink_runs = 0 }
workload = { duration = "1s" }
check = [{ name = "the times fit", command = ["sh", "-c", "grep -q $(head -c 10 prepared) started"], within = "0s" }]
faults = { crashes = false }

[[role]]
name = "node"
setup = [["sh", "-c", "date +%FT%T > prepared"]]
command = ["sh", "-c", "date +%FT%T >> started; date -r prepared +%FT%T > modified; exec sleep 1d"]
"#;

/// Returns the date of our tests, for a command whose environment has been cleared.
pub(super) fn pinned() -> Option<(&'static str, String)> {
    Some((DATE_VARIABLE, std::env::var(DATE_VARIABLE).ok()?))
}

fn with_test() -> Option<Directory> {
    can_run(&["date", "sleep", "grep"]).then(|| Directory::with_test(TEST))?
}

/// Runs the program as a user does, without the date of our tests.
fn run(directory: &Directory, arguments: &str) -> Output {
    Output::of(directory.command(arguments).env_remove(DATE_VARIABLE))
}

fn run_on(directory: &Directory, default_date: &str, arguments: &str) -> Output {
    Output::of(directory.command(arguments).env(DATE_VARIABLE, default_date))
}

/// Replays a run, and returns the times of its set-up and of its start.
fn times_of(directory: &Directory, source: &str) -> [String; 2] {
    let _ = std::fs::remove_dir_all(directory.path("disks"));
    let replay = run(directory, &format!("replay test.toml {source} --files disks"));
    assert_ne!(replay.code, 2, "{replay:?}");

    let read = |name| directory.read(&format!("disks/node/{name}"));
    assert_eq!(read("modified"), read("prepared"));
    ["prepared", "started"].map(|name| format!("{}\n", read(name).lines().next().unwrap()))
}

/// The only test that depends on the real clock. It holds across midnight too.
#[test]
fn default_date_is_after_the_present_and_near_it() {
    let Some(directory) = with_test() else { return };
    let now = || SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();

    let before = now();
    let first_date = Date::tomorrow();
    let seconds = ["exec -- date +%s", "exec --seeds 8 -- date +%s"]
        .map(|command| run(&directory, command).exits_with(0).stdout)
        .concat();
    let shard = run(&directory, "run test.toml --seeds 1 --shard 1/1 --out 1.json --json");

    assert_eq!(seconds.lines().count(), 9);
    for line in seconds.lines() {
        let start: u64 = line.parse().unwrap();
        assert!((before + 1..now() + 2 * 86_400).contains(&start), "{start} at {before}");
    }

    let date: Date = shard.json()["date"].as_str().unwrap().parse().unwrap();
    assert!((first_date..=Date::tomorrow()).contains(&date), "{date}");
    assert!(shard.stderr.contains(&format!("--date {date}")), "{shard:?}");
}

#[test]
fn named_seed_has_the_default_date_and_a_file_without_one_starts_in_november_2023() {
    let Some(directory) = with_test() else { return };
    let times = |flags: &str| run(&directory, &format!("exec {flags}--seeds 3 -- date +%T")).stdout;
    assert_eq!(times("--seed 0 "), times(""));

    directory.write("stalls.toml", "seed = 3\nstalls = []");
    let saved =
        run_on(&directory, "2030-01-31", &format!("exec --stalls stalls.toml -- {PRINT_TIME}"));
    assert_eq!(saved.stdout, UNDATED);
}

#[test]
fn seeds_vary_the_time_of_day_and_the_phase_of_the_clocks() {
    let Some(directory) = can_run(&["/usr/bin/python3"]).then(Directory::new) else { return };
    let script = "import time
print(time.strftime('%F %H'), (time.time_ns() - time.monotonic_ns()) % 10**6 // 10**5)";

    let mut search = directory.command("exec --seeds 8 --date 2030-01-31 -- /usr/bin/python3 -SIc");
    let stdout = Output::of(search.arg(script)).exits_with(0).stdout;
    let distinct = |column| {
        BTreeSet::from_iter(stdout.lines().map(|line| line.split(' ').nth(column).unwrap()))
    };

    assert_eq!(distinct(0), ["2030-01-31"].into());
    assert!(distinct(1).len() > 3, "{stdout}");
    assert!(distinct(2).len() > 3, "{stdout}");
}

#[test]
fn stored_file_of_stalls_keeps_its_time() {
    let Some(directory) = with_test() else { return };
    directory.write("stalls.toml", include_str!("dated-stalls.toml"));

    for source in ["--stalls stalls.toml", "--seed 3 --date 2028-02-29"] {
        let output = run_on(&directory, "2030-01-31", &format!("exec {source} -- {PRINT_TIME}"));
        assert_eq!(output.stdout, "2028-02-29T23:52:10\n");
    }
}

#[test]
fn stored_scenario_of_revision_4_keeps_its_time() {
    let Some(directory) = with_test() else { return };
    directory.write("test.toml", format!("date = 2030-01-31\n{TEST}"));
    directory.write("saved.ron", include_str!("revision-4.ron"));

    let times = times_of(&directory, "saved.ron");
    assert_eq!(times, ["2028-02-29T00:00:00\n", "2028-02-29T23:59:58\n"]);

    // The set-up still precedes a start that is earlier than any seed's.
    directory.edit("saved.ron", "86398000250", "0");
    assert_eq!(times_of(&directory, "saved.ron")[0], "2028-02-28T00:00:00\n");
}

#[test]
fn files_that_no_call_has_created_have_the_time_of_the_host() {
    let Some(directory) = can_run(&["stat"]).then(Directory::new) else { return };
    let output = run(&directory, "exec -- stat -c %X,%Y,%Z /data /etc/passwd /dev/null /proc /");
    assert_eq!(output.stdout, "1600000000,1600000000,1600000000\n".repeat(5));
}

#[test]
#[ignore = "takes ten seconds or more; run by `cargo verify --long`"]
fn long_search_keeps_the_stalls_of_another_date() {
    let Some(directory) = with_test() else { return };
    // The sleep orders the writes, so only a stall makes this fail.
    let race = "date +%F; echo a > last & sleep 0.002; echo b > last; wait; grep -q b last";
    directory.write_script("race", race);

    let search = |date| {
        let report = run_on(&directory, date, "exec --seeds 500 -- ./race").exits_with(1).stderr;
        let (_, rest) = report.split_once("only these with: orrery-sim ").expect(&report);
        rest.lines().next().unwrap().to_owned()
    };

    let dates = ["2030-01-31", "2030-02-01", "2030-01-31"];
    let commands = dates.map(search);
    assert_eq!(commands[1], commands[0].replace(".toml", "-2030-02-01.toml"));
    assert_eq!(commands[2], commands[0]);
    for (date, command) in dates.iter().zip(&commands) {
        assert_eq!(run(&directory, command).exits_with(1).stdout, format!("{date}\n"));
    }
}

#[test]
fn commands_and_stalls_of_a_failing_search_carry_its_date() {
    let Some(directory) = with_test() else { return };
    let race = "date +%F; echo a > last & echo b > last & wait; grep -q b last";
    directory.write_script("race", race);
    std::fs::create_dir(directory.path("cache")).unwrap();
    directory.write("cache/CACHEDIR.TAG", "");

    let report =
        run_on(&directory, "2030-01-31", "exec --seeds 100 -- ./race").exits_with(1).stderr;
    assert!(report.contains("its clock started at 2030-01-31T"), "{report}");

    let commands =
        Vec::from_iter(report.lines().filter_map(|line| line.split_once("with: orrery-sim ")));
    assert!(!commands.is_empty(), "{report}");
    for (_, command) in commands {
        // The debugger starts after the run, and prints more.
        let command = command.replace("--gdb ", "");
        assert_eq!(run_on(&directory, "2031-01-01", &command).exits_with(1).stdout, "2030-01-31\n");
    }
}

#[test]
fn flag_precedes_key_and_each_date_has_its_own_set_up() {
    let Some(directory) = with_test() else { return };
    directory.write("test.toml", format!("date = \"2030-01-31\"\n{TEST}"));

    let [first, sibling, stranger] =
        [0, 2, 18].map(|seed| times_of(&directory, &format!("--seed {seed}")));
    assert_eq!(first[0], "2030-01-31T00:00:00\n");
    assert!(first[1].starts_with("2030-01-31T"), "{first:?}");
    assert_eq!(first, sibling);
    assert_ne!(first[1], stranger[1]);

    let later = times_of(&directory, "--seed 0 --date 2040-12-24");
    assert_eq!(later, first.map(|time| time.replace("2030-01-31", "2040-12-24")));
}

#[test]
fn saved_failure_has_the_date_of_its_search() {
    let Some(directory) = with_test() else { return };
    directory.edit("test.toml", "crashes = false", "");
    directory.edit("test.toml", "started; date", "started; sync; date");
    directory.edit("test.toml", SAME_DAY, "test $(wc -l < started) = 1");

    let search = run_on(&directory, "2030-06-01", "run test.toml --seeds 20 --json");
    let failure = search.exits_with(1).json();
    assert_eq!(failure["date"], "2030-06-01");

    let scenario = failure["scenario"].as_str().unwrap();
    let [_, started] = times_of(&directory, scenario);
    assert!(started.starts_with("2030-06-01T"), "{started}");
}

#[test]
#[ignore = "takes ten seconds or more; run by `cargo verify --long`"]
fn long_search_prepares_other_disks_than_a_saved_failure_of_another_date() {
    let Some(directory) = with_test() else { return };
    std::fs::create_dir_all(directory.path("regressions/test")).unwrap();
    directory.write("regressions/test/saved.ron", include_str!("revision-4.ron"));

    run(&directory, "run test.toml --seeds 1 --date 2030-01-31").assert_passes_with("1 regression");
}

#[test]
fn shards_keep_their_date_and_two_dates_do_not_merge() {
    let Some(directory) = with_test() else { return };
    let shard = |number| format!("run test.toml --seeds 2 --shard {number}/2 --out {number}.json");
    let merge = "merge test.toml 1.json 2.json";

    run_on(&directory, "2030-01-30", &shard(1)).exits_with(0);
    run_on(&directory, "2030-01-31", &shard(2)).exits_with(0);
    run(&directory, merge).assert_error("the date differs (2030-01-31 and 2030-01-30)");

    run_on(&directory, "2030-01-31", &format!("{} --date 2030-01-30", shard(2))).exits_with(0);
    for command in [&format!("{} --resume", shard(1)), merge] {
        run_on(&directory, "2030-02-01", command).assert_passes_with("date      2030-01-30");
        run(&directory, &format!("{command} --date 2030-02-01")).assert_error("the date differs");
    }
}

#[test]
fn invalid_date_is_refused_wherever_it_is_given() {
    let Some(directory) = with_test() else { return };
    for (text, error) in [
        ("1969-12-31", "from 1971-01-01 to 2199-12-31"),
        ("2200-01-01", "from 1971-01-01 to 2199-12-31"),
        ("2030-02-29", "no such day"),
        ("2030-31-01", "no such day"),
        ("2030-1-31", "YYYY-MM-DD"),
        ("2030-01-31T10:00:00Z", "YYYY-MM-DD"),
        ("2030-01-é", "YYYY-MM-DD"),
        ("soon", "YYYY-MM-DD"),
    ] {
        directory.write("bad.toml", format!("date = \"{text}\"\n{TEST}"));
        directory.write("stalls.toml", format!("seed = 1\ndate = \"{text}\"\nstalls = []"));
        directory.write("bad.ron", include_str!("revision-4.ron").replace("2028-02-29", text));

        for command in [
            &format!("exec --date {text} -- date"),
            &format!("run test.toml --date {text}"),
            "run bad.toml",
            "exec --stalls stalls.toml -- date",
            "replay test.toml bad.ron",
        ] {
            run(&directory, command).assert_error(error);
        }
        for command in ["exec -- date", "doctor test.toml"] {
            run_on(&directory, text, command).assert_error(error);
        }
    }
}

#[test]
fn date_that_would_have_no_effect_is_refused() {
    let Some(directory) = with_test() else { return };
    let sample = include_str!("revision-4.ron");
    for (from, to, error) in [
        (r#"date: Some("2028-02-29"),"#, "", "needs a date"),
        ("86398000250", "86400000000", "must be from 0 to 86399999999"),
    ] {
        directory.write("bad.ron", sample.replace(from, to));
        run(&directory, "replay test.toml bad.ron").assert_error(error);
    }

    run(&directory, "replay test.toml saved.ron --date 2030-01-31").assert_error("only to a seed");
    run(&directory, "exec --stalls saved.toml --date 2030-01-31 -- date").assert_error("--date");
}

#[test]
fn first_and_last_date_have_working_clocks() {
    let Some(directory) = with_test() else { return };
    directory
        .write_script("times", "sleep 1; : > new; date +%F; date -r new +%F; date -r times +%F");

    for date in ["1971-01-01", "2199-12-31"] {
        let output = run(&directory, &format!("exec --date {date} -- ./times")).exits_with(0);
        assert_eq!(output.stdout, format!("{date}\n").repeat(3));
    }
}

#[test]
fn rust_sets_the_date_of_a_command_and_of_a_cluster() {
    let Some(directory) = with_test() else { return };
    let date: Date = "2030-06-01".parse().unwrap();

    let output = exec::Command::new("date").arg("+%F").date(date).run(1).unwrap();
    assert_eq!(output.stdout, b"2030-06-01\n");
    assert_eq!(output.date, Some(date));

    let program = Program::new("sh").args(["-c", "date +%F; exit 1"]);
    let sim = programs::cluster().role(program.role("node", 1..=1)).date(date);
    let failure = sim.directory(directory.path("saved")).doctor().unwrap_err();
    assert!(failure.to_string().contains("2030-06-01"), "{failure}");
}
