//! Mistakes in the TOML file, and the commands that need no cluster.

use super::command::{Directory, Output};

const VALID: &str = r#"[[role]]
name = "redis"
command = ["redis-server"]

[workload]
name = "key-value"

[client.resp]
port = 6379
requests.get = ["GET", "{key}"]
requests.put = ["SET", "{key}", "{value}"]
"#;

fn run(text: &str) -> Output {
    let directory = Directory::new();
    directory.write("test.toml", text);
    directory.run("run test.toml")
}

#[test]
fn mistake_is_reported_with_its_line() {
    for (from, to, error) in [
        ("command", "comand", ":3: unknown key `comand`; did you mean `command`?"),
        ("[workload]", "[worklaod]", ":5: unknown key `worklaod`; did you mean `workload`?"),
        ("key-value", "key_value", ":6: unknown value `key_value`; did you mean `key-value`?"),
        ("port = 6379", "xyz = 1", ":9: unknown key `xyz`; use one of `role`, `port`"),
        ("port = 6379", "", ":8: missing key `port`"),
        ("6379", "70000", ":9: invalid value"),
        (r#"["redis-server"]"#, r#""redis-server --port 1""#, ":3: expected a command as an array"),
        (r#"["redis-server"]"#, "[]", ":3: expected a command as an array"),
        ("\n\n[workload]", "\ncount = [3, 1]\n[workload]", ":4: expected a positive number"),
        ("\n\n[workload]", "\nfiles = [\"gone\"]\n[workload]", ":4: cannot read gone"),
        ("\n\n[client", "\nduration = 4\n[client", ":7: expected a duration with its unit"),
        ("\n\n[client", "\nkeys = 4\n[client", ":5: only the workloads of transactions"),
        ("{value}", "{valeu}", ":11: the request of `put`: unknown placeholder `valeu`; did you"),
        ("requests.put", "requests.putt", ":11: unknown operation `putt`; did you mean `put`?"),
        ("requests.put", "# ", ":8: the workload needs a request for the operation `put`"),
        ("port = 6379", "port = 1\nrole = \"redsi\"", ":10: unknown role `redsi`; did you mean"),
        ("[client.resp]", "[client.program]\ncommand = [\"x\"]\n[client.resp]", "exactly one of"),
    ] {
        run(&VALID.replace(from, to)).assert_error(error);
    }
}

#[test]
fn windows_file_has_the_same_error_as_a_clean_one() {
    let text = VALID.replace("{value}", "{valeu}");
    let windows = format!("\u{feff}{}\r\n\r\n", text.replace('\n', "\r\n"));
    assert_eq!(run(&windows).exits_with(2).stderr, run(&text).stderr);
}

#[test]
fn init_never_overwrites_a_file() {
    let directory = Directory::new();
    directory.write("counter.py", "mine");

    directory.run("init").assert_error("counter.py exists");
    assert_eq!(directory.read("counter.py"), "mine");
    assert!(!directory.path("counter.toml").exists());

    let output = directory.run("init new").exits_with(0);
    assert!(output.stdout.contains("orrery-sim run "), "{output:?}");
    assert!(directory.read("new/counter.py").lines().count() < 100);
}

#[test]
fn man_pages_and_completions_cover_the_subcommands() {
    let directory = Directory::new();
    directory.run("man pages").exits_with(0);

    assert!(directory.read("pages/orrery-sim-run.1").contains("junit"));
    assert!(directory.run("completions bash").exits_with(0).stdout.contains("doctor"));
}
