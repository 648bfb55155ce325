//! The defaults of the image's entry point. `scaling` runs nodes through it.

use std::{fs, process::Command};

use super::{
    api_server::ApiServer,
    tools::{link_binary, require, run, script},
};

fn entrypoint(variables: &[(&str, &str)], args: &[&str]) -> String {
    let dir = tempfile::tempdir().unwrap();
    link_binary(dir.path());
    fs::write(dir.path().join("orrery.toml"), "client = \"127.0.0.1:7009\"\n").unwrap();
    let mut command = script("docker/entrypoint.sh", dir.path());
    run(command.current_dir(&dir).envs(variables.iter().copied()).args(args))
}

fn assert_settings(variables: &[(&str, &str)], flags: &[&str], present: &[&str], absent: &[&str]) {
    let settings = entrypoint(variables, &[&["config", "check"], flags].concat());
    let host = run(Command::new("uname").arg("-n"));
    let contains = |text: &&str| settings.contains(&text.replace("HOST", host.trim()));
    assert!(present.iter().all(contains), "{flags:?}:\n{settings}");
    assert!(!absent.iter().any(contains), "{flags:?}:\n{settings}");
}

#[test]
fn defaults_listen_on_all_interfaces_and_advertise_the_host_name() {
    let listening = ["0.0.0.0:7001", "0.0.0.0:17001", "0.0.0.0:8001", "/var/lib/orrery/data"];
    assert_settings(&[], &[], &[&listening[..], &["HOST:7001", "HOST:17001"]].concat(), &[]);
}

#[test]
fn flags_variables_and_files_replace_the_container_defaults() {
    let ports = ["--client", "0.0.0.0:6379", "--peer=127.0.0.1:16379"];
    assert_settings(&[], &ports, &["HOST:6379"], &["HOST:7001", "HOST:17001", "HOST:16379"]);
    let advertised = [("ORRERY_ADVERTISE_CLIENT", "127.0.0.1:6379")];
    assert_settings(&advertised, &[], &["127.0.0.1:6379"], &["HOST:7001"]);
    assert_settings(&[], &["--in-memory"], &[], &["/var/lib/orrery"]);
    assert_settings(&[("ORRERY_IN_MEMORY", "True")], &[], &[], &["/var/lib/orrery"]);
    assert_settings(&[("ORRERY_IN_MEMORY", "0")], &[], &["/var/lib/orrery/data"], &[]);
    assert_settings(&[], &["--config", "orrery.toml"], &["127.0.0.1:7009"], &["0.0.0.0"]);
    assert_settings(&[("ORRERY_CONFIG", "orrery.toml")], &[], &["127.0.0.1:7009"], &["0.0.0.0"]);
}

#[test]
fn container_gets_a_lasting_password_unless_something_else_decides_access() {
    let dir = tempfile::tempdir().unwrap();
    link_binary(dir.path());
    let check = |flags: &[&str]| {
        let mut command = script("docker/entrypoint.sh", dir.path());
        run(command.current_dir(&dir).args(["config", "check"]).args(flags));
        fs::read_to_string(dir.path().join("password")).ok()
    };

    assert_eq!(check(&["--trusted-network"]), None);
    let password = check(&[]).unwrap();
    assert_eq!(password.len(), 64);
    assert_eq!(check(&[]).unwrap(), password);
}

#[test]
fn leading_flag_selects_serve_and_other_commands_pass_through() {
    assert!(entrypoint(&[], &["--in-memory", "--help"]).contains("orrery serve [OPTIONS]"));
    assert!(entrypoint(&[], &["ring", "--help"]).contains("orrery ring [OPTIONS]"));
    assert!(entrypoint(&[], &["--version"]).starts_with("orrery "));
}

#[test]
fn zone_comes_from_the_label_of_the_machine_or_the_pod_does_not_start() {
    if !require(&["curl", "jq"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    link_binary(dir.path());
    let api = ApiServer::start(dir.path());
    let start = |machine: &str, zone: &str| {
        let mut command = script("docker/entrypoint.sh", dir.path());
        api.configure(command.env("ZONE_OF_NODE", machine).env("ORRERY_ZONE", zone));
        let output = command.current_dir(&dir).args(["config", "check"]).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.success(), text)
    };
    api.set_body(r#"{"metadata":{"labels":{"topology.kubernetes.io/zone":"eu-west-1b"}}}"#);
    assert!(matches!(start("machine", ""), (true, text) if text.contains("eu-west-1b")));
    assert!(matches!(start("machine", "own-label"), (true, text) if text.contains("own-label")));
    assert!(
        matches!(start("forbidden", ""), (false, text) if text.contains("cannot read the label"))
    );
    api.set_body(r#"{"metadata":{"labels":{}}}"#);
    assert!(
        matches!(start("machine", ""), (false, text) if text.contains("cannot read the label"))
    );
}
