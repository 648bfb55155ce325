//! Set-ups and their cache, the order of starts, jobs, and a role's files.

use std::fs;

use super::command::Directory;

const TEST: &str = r#"[[role]]
name = "db"
setup = [["sh", "-c", "cp {here}/input data; head -c 8 /dev/urandom > id"], ["ln", "data", "copy"]]
command = ["sh", "-c", "sleep 2; touch /tmp/up; echo db is up; exec sleep 1000"]
ready.command = ["test", "-e", "/tmp/up"]

[[role]]
name = "migrate"
command = ["sh", "-c", "sleep 1; echo migrated | tee -a count"]
after = ["db"]
restart = "never"

[[role]]
name = "web"
command = ["sh", "-c", "echo web is up; exec sleep 1000"]
after = ["migrate"]

[[check]]
name = "the set-up survives"
command = ["sh", "-c", "cat copy; cksum id; [ data -ef copy ] && cmp data {here}/input"]

[[check]]
name = "the job runs once"
role = "migrate"
command = ["sh", "-c", '[ "$(cat count)" = migrated ]']
"#;

fn prepared(text: &str) -> Option<Directory> {
    let directory = Directory::with_test(text)?;
    directory.write("input", "first input\n");
    Some(directory)
}

#[test]
fn roles_start_in_order_and_a_job_runs_once() {
    let Some(directory) = prepared(&format!("{TEST}[faults]\ncrashes = false")) else { return };
    let story = directory.run("replay test.toml --seed 1 --verbose").exits_with(0).stdout;
    let places = ["db is up", "migrated", "web is up"].map(|line| story.find(line).expect(&story));
    assert!(places.is_sorted(), "{story}");

    directory.write("test.toml", TEST);
    directory.run("run test.toml --seeds 3").assert_passes_with(r#"check "the job runs once""#);
}

#[test]
#[ignore = "takes ten seconds or more; run by `cargo verify --long`"]
fn long_cache_is_reused_until_it_is_damaged_or_stale_and_changes_no_log() {
    let Some(directory) = prepared(TEST) else { return };
    let log = || {
        directory.run("replay test.toml --seed 1 --log log").exits_with(0);
        directory.read("log")
    };
    let cold = log();
    let mut paths =
        fs::read_dir(directory.path("cache")).unwrap().map(|entry| entry.unwrap().path());
    let entry = paths.find(|path| path.extension().is_some_and(|it| it == "orrery-disk")).unwrap();
    let written = || entry.metadata().unwrap().modified().unwrap();

    let first_written = written();
    assert_eq!(log(), cold);
    assert_eq!(written(), first_written);

    let intact = fs::read(&entry).unwrap();
    let mut damaged = intact.clone();
    *damaged.last_mut().unwrap() ^= 1;
    fs::write(&entry, damaged).unwrap();
    assert_eq!(log(), cold);
    assert_eq!(fs::read(&entry).unwrap(), intact);

    directory.write("input", "other input\n");
    directory.run("replay test.toml --seed 1").assert_passes_with("other input");
}

#[test]
fn gap_of_a_set_up_is_listed_also_from_the_cache() {
    let text = TEST.replace("cp {here}/input", "true < /dev/stdout; cp {here}/input");
    let Some(directory) = prepared(&text) else { return };

    for _ in 0..2 {
        directory
            .run("run test.toml --seeds 2 --verbose")
            .assert_passes_with("db: in its set-up, opens a stream again");
    }
}

#[test]
fn broken_step_is_named_with_its_log() {
    let setup = r#"["ln", "data", "copy"]"#;
    for (from, to, errors) in [
        (r#"["db"]"#, r#"["web"]"#, ["cycle", "migrate after web after migrate"]),
        (r#"["db"]"#, r#"["bd"]"#, ["migrate starts after \"bd\"", "db, migrate, web"]),
        (
            setup,
            r#"["sh", "-c", "echo oops; exit 3"]"#,
            ["step 2, `sh`, has exited with code 3", "oops"],
        ),
        (
            setup,
            r#"["sh", "-c", "printf oops; sleep 999"]"#,
            ["step 2, `sh`, has not ended", "oops"],
        ),
        (setup, r#"["missing"]"#, ["set-up step 2 cannot start", "no directory of PATH"]),
        ("sleep 1;", "echo oops; exit 3;", ["the job on migrate has exited with code 3", "oops"]),
        ("sleep 1;", "echo oops; sleep 999;", ["the job on migrate has not succeeded", "oops"]),
        (
            r#""test", "-e", "/tmp/up""#,
            r#""ls", "oops""#,
            ["db does not pass its `ready.command`", "oops"],
        ),
        (
            "cat copy;",
            "echo oops; exit 1;",
            ["\"the set-up survives\" fails on db without any fault", "oops"],
        ),
        ("cat copy;", "echo oops; sleep 999;", ["has not ended in time", "oops"]),
        (
            r#""sh", "-c", "cat"#,
            r#""./missing", "cat"#,
            [":18: the check \"the set-up survives\" cannot start", "missing"],
        ),
    ] {
        let Some(directory) = prepared(&TEST.replace(from, to)) else { return };
        let stderr = directory.run("run test.toml --seeds 1").exits_with(2).stderr;
        assert!(errors.iter().all(|error| stderr.contains(error)), "{to}: {stderr}");
    }
}

#[test]
fn program_that_ends_and_runs_again_is_listed() {
    let Some(directory) = prepared(
        &TEST.replace("exec sleep 1000\"]\nafter", "sleep 1\"]\nallows_exit = true\nafter"),
    ) else {
        return;
    };
    directory.run("run test.toml --seeds 1").assert_passes_with("web: ends with code 0 by itself");
}

#[test]
fn job_is_retried_on_failure() {
    let text = TEST.replace("never", "on-failure").replace("sleep 1;", "mkdir tried && exit 1;");
    let Some(directory) = prepared(&text) else { return };
    directory.run("doctor test.toml").assert_passes_with(r#"check "the job runs once": 1 of 1"#);
}

#[test]
fn role_has_copied_directories_read_only_code_and_the_users_programs() {
    let text = r#"role = [{ name = "app", files = ["copied/"], code = ["linked/"] }]
check = [{ name = "files", command = ["./check"], within = "0s" }]"#;
    let Some(directory) = Directory::with_test(text) else { return };
    directory.write_script("copied/deep/tool", "touch copied/new");
    directory.write_script("linked/tool", "! touch linked/new");
    directory.write_script("bin/own-tool", r#"test -e "$(dirname "$0")/../test.toml""#);
    directory.write_script("check", "copied/deep/tool && linked/tool && own-tool");

    directory.run("doctor test.toml").assert_passes_with(r#"check "files": 1 of 1"#);
    assert!(!directory.path("copied/new").exists());
}

#[test]
fn server_that_always_restarts_may_exit_before_it_is_ready() {
    let text = TEST
        .replace("sleep 2;", "mkdir tried && exit 1;")
        .replace("ready.", "restart = 'always'\nready.");
    let Some(directory) = prepared(&text) else { return };
    directory.run("doctor test.toml").exits_with(0);

    directory.edit("test.toml", "mkdir tried && ", "");
    directory.run("doctor test.toml").assert_error("has exited with code 1");
}
