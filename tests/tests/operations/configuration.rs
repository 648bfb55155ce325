//! The configuration file, the variables, and `orrery config check`.

use std::{fs, path::Path, process::Command};

use serde_json::{Value, json};
use tests::{
    cluster::{ask, stream},
    process::{Process, binary, orrery},
    rings::wait_until_ready,
};

use crate::free_addresses;

/// Runs `orrery config check` on a file. Returns the exit code, standard output and standard error.
fn check(file: &str, variables: &[(&str, &str)], flags: &[&str]) -> (Option<i32>, String, String) {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("o.toml"), file).unwrap();
    let mut command = Command::new(binary());
    command.args(["config", "check"]).args(flags).current_dir(dir.path());
    let output =
        command.env("ORRERY_CONFIG", "o.toml").envs(variables.iter().copied()).output().unwrap();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "the check creates nothing");
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code(), text(output.stdout), text(output.stderr))
}

fn settings(file: &str, variables: &[(&str, &str)], flags: &[&str]) -> Value {
    let (code, output, errors) = check(file, variables, &[flags, &["--json"]].concat());
    assert_eq!(code, Some(0), "{errors}");
    serde_json::from_str(&output).unwrap()
}

fn serve(file: &Path, [client, peer]: &[String; 2], variables: &[(&str, &str)]) -> Process {
    let mut command = Command::new(binary());
    command.arg("serve").arg("--config").arg(file).envs(variables.iter().copied());
    command.env("ORRERY_CLIENT", client).env("ORRERY_PEER", peer);
    Process::run(peer, command)
}

#[test]
fn flags_override_variables_which_override_the_file() {
    let file = "shards = 1\nworkers = 1\nreplication = 1\nallow-flush = true\ndata = 'here'\n";
    let variables = [
        ("ORRERY_SHARDS", "2"),
        ("ORRERY_WORKERS", "2"),
        ("ORRERY_ALLOW_FLUSH", "no"),
        ("ORRERY_REPLICATION", ""),
    ];
    let found = settings(file, &variables, &["--shards", "3", "--in-memory"]);
    for (name, value, source) in [
        ("shards", json!(3), "flag"),
        ("workers", json!(2), "ORRERY_WORKERS"),
        ("replication", json!(1), "o.toml:3"),
        ("allow-flush", json!(false), "ORRERY_ALLOW_FLUSH"),
        ("data", Value::Null, "default"),
        ("gc-grace", json!("1d"), "default"),
    ] {
        assert_eq!(found[name], json!({ "value": value, "source": source }), "{name}");
    }
}

#[test]
fn every_flag_is_a_key_and_the_printed_settings_are_a_valid_file() {
    let found = settings("", &[], &[]);
    let help = orrery(&["serve", "--help"]).1;
    let flags = help.lines().filter_map(|line| line.strip_prefix("      --")?.split(' ').next());
    let mut flags: Vec<&str> = flags.collect();
    flags.sort_unstable();
    assert_eq!(flags, Vec::from_iter(found.as_object().unwrap().keys()));

    let printed = check("join = ['a:1', 'b:2']\nmax-memory = '2GiB'", &[], &["--verbose"]).1;
    let again = settings(&printed, &[], &[]);
    assert_eq!(again["join"]["value"], json!(["a:1", "b:2"]));
    assert_eq!(again["max-memory"]["value"], "2GiB");
}

#[test]
fn file_as_people_save_it_configures_the_node_like_a_clean_one() {
    let clean = "default-read = \"all\"\ndurability = \"interval\"\nmax-memory = 536870912\nmax-value = 2048\n";
    let saved = "\u{feff}# Settings\r\n\r\nDefault_Read = 'ALL'  \r\n\tdurability = \"Interval\"\r\n\
                 MAX-MEMORY = \"512 mib\" # half\r\nmax-value = 2_048";
    for text in [clean, saved] {
        let dir = tempfile::tempdir().unwrap();
        let addresses = free_addresses();
        let file = dir.path().join("o.toml");
        fs::write(&file, text).unwrap();
        let data = dir.path().join("data");
        let mut node = serve(&file, &addresses, &[("ORRERY_DATA", data.to_str().unwrap())]);
        wait_until_ready(&mut node);
        let info = ask(&stream(addresses[0].parse().unwrap()), "INFO\r\n").remove(0);
        for line in
            ["default_read:all", "durability:interval", "maxmemory:536870912", "max_value:2048"]
        {
            assert!(info.contains(&format!("\n{line}\r")), "{line}: {info}");
        }
    }
}

#[test]
fn invalid_setting_is_a_usage_error_that_names_its_source() {
    let deep = format!("join = {}", "[".repeat(100_000));
    for (file, variable, expected) in [
        (
            "\nmax-memroy = 0",
            None,
            r#"o.toml:2: unknown key "max-memroy"; did you mean "max-memory"?"#,
        ),
        ("password = 'hunter2'", None, r#"did you mean "password-file"?"#),
        ("password = hunter2", None, "o.toml: line 1: "),
        ("max-memory = 512MiB", None, "with text in quotes"),
        (
            "max-memory = 512",
            None,
            "o.toml:1: invalid value \"512\" for max-memory: expected a size",
        ),
        ("durability = 'often'", None, "expected one of always, interval, none"),
        ("[serve]\nshards = 1", None, "line 1: the file has no sections"),
        ("max_key = 1\nmax-key = 2", None, "line 2: max-key is already set in line 1"),
        (
            "data = 'x'\nin-memory = true",
            None,
            "o.toml:2: in-memory cannot be used with data (o.toml:1)",
        ),
        ("acl-file = 'absent'", None, "cannot use the ACL file absent"),
        ("request-timeout = '30s'\ngc-grace = 60", None, "--gc-grace must exceed 1m 1s"),
        (&deep, None, "line 1: "),
        ("", Some(("ORRERY_IN_MEMORY", "maybe")), "ORRERY_IN_MEMORY: invalid value \"maybe\""),
        ("", Some(("ORRERY_CONFIG", "absent")), "cannot use the configuration file absent"),
    ] {
        let (code, _, errors) = check(file, variable.as_slice(), &[]);
        assert_eq!(code, Some(2), "{expected}: {code:?} {errors}");
        assert!(errors.contains(expected), "{expected}: {code:?} {errors}");
        assert!(!errors.contains("hunter2"), "{errors}");
    }
}

#[test]
fn misspelled_variable_gets_a_warning_and_an_unrelated_one_none() {
    let variables =
        [("ORRERY_MAXMEMORY", "1GiB"), ("ORRERY_PORT", "tcp://a:1"), ("ORRERY_LOG", "info")];
    let (code, _, errors) = check("", &variables, &[]);
    let expected = "warning: ignoring ORRERY_MAXMEMORY; did you mean ORRERY_MAX_MEMORY?\n";
    assert_eq!((code, errors.as_str()), (Some(0), expected));
}

#[test]
fn check_warns_about_two_replicas_with_quorums() {
    for (file, is_warned) in [
        ("replication = 2", true),
        ("replication = 2\ndefault-read = 'one'", true),
        ("replication = 2\ndefault-read = 'one'\ndefault-write = 'session'", false),
        ("replication = 3", false),
    ] {
        let (code, _, errors) = check(file, &[], &[]);
        assert_eq!(code, Some(0), "{errors}");
        assert_eq!(errors.contains("survives no failure"), is_warned, "{file}: {errors}");
    }
}

#[test]
fn one_file_serves_founders_and_joiners_and_a_mismatch_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let addresses = [(); 3].map(|()| free_addresses());
    let file = dir.path().join("o.toml");
    let founder = &addresses[0][1];
    let text = format!(
        "initial-cluster = ['{founder}']\njoin = ['{founder}']\ncluster-name = 'x'\nreplication = 2\nmax-key = 99\nin-memory = true"
    );
    fs::write(&file, text).unwrap();
    let mut first = serve(&file, &addresses[0], &[]);
    let mut mismatched = serve(&file, &addresses[1], &[("ORRERY_MAX_KEY", "50")]);
    assert_eq!(wait_until_ready(&mut first), "n1");
    first.logs("R = 2 with quorums survives no failure");
    assert_eq!(mismatched.wait().code(), Some(1));
    mismatched.logs("--max-key is 50, but the cluster was formed with 99");
    assert_eq!(wait_until_ready(&mut serve(&file, &addresses[2], &[])), "n2");
}

#[test]
fn json_log_has_one_object_per_line_including_the_fatal_error() {
    let dir = tempfile::tempdir().unwrap();
    let addresses = free_addresses();
    let file = dir.path().join("o.toml");
    fs::write(&file, "log-format = 'json'\nin-memory = true").unwrap();
    let mut node = serve(&file, &addresses, &[]);
    wait_until_ready(&mut node);
    node.logs("serving clients");
    let mut second = serve(&file, &addresses, &[]);
    assert_eq!(second.wait().code(), Some(1));
    let log = node.log() + &second.log();
    let lines: Vec<Value> =
        log.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    let serving = lines.iter().find(|line| line["message"] == "serving clients").unwrap();
    assert_eq!((&serving["level"], &serving["node"]), (&json!("INFO"), &json!("n1")));
    let last = lines.last().unwrap();
    assert_eq!(last["level"], "ERROR");
    assert!(last["message"].as_str().unwrap().contains("cannot listen"));
    assert!(lines.iter().all(|line| line["timestamp"].is_string()));
}

#[test]
fn completions_and_man_pages_cover_the_subcommands() {
    for shell in ["bash", "zsh", "fish"] {
        assert!(orrery(&["completions", shell]).1.contains("max-clock-drift"), "{shell}");
    }
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(orrery(&["man", dir.path().to_str().unwrap()]).0, Some(0));
    let page = fs::read_to_string(dir.path().join("orrery-import.1")).unwrap();
    assert!(page.contains(r"dry\-run"));
    assert!(dir.path().join("orrery.1").exists());
}
