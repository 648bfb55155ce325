//! The decision of the preStop hook, with a stub in place of `orrery`.

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    process::Output,
};

use tempfile::TempDir;

use super::{
    api_server::{ApiServer, NAMESPACE, create_certificates},
    tools::{require, script},
};

#[derive(Debug, PartialEq, Eq)]
enum Decision {
    Leave,
    Stay,
    /// It stays, and fails so that Kubernetes records an event.
    Doubt,
}

fn set_up() -> Option<(TempDir, ApiServer)> {
    require(&["curl", "jq"]).then(|| {
        let dir = tempfile::tempdir().unwrap();
        // Prints the arguments that `orrery` would get.
        symlink("/bin/echo", dir.path().join("orrery")).unwrap();
        let api = ApiServer::start(dir.path());
        (dir, api)
    })
}

fn run_hook(dir: &TempDir, api: &ApiServer, pod: &str) -> Output {
    let mut hook = script("kubernetes/pre-stop.sh", dir.path());
    api.configure(&mut hook);
    hook.env("POD_NAME", pod).env("POD_NAMESPACE", NAMESPACE).env("ORRERY_JOIN", "a:1,b:1,c:1");
    hook.env("ORRERY_DATA", dir.path().join("data")).env("ORRERY_ADVERTISE_CLIENT", "pod:1");
    hook.output().unwrap()
}

fn decide(dir: &TempDir, api: &ApiServer, pod: &str) -> Decision {
    let output = run_hook(dir, api, pod);
    let has_marker = fs::remove_file(dir.path().join("data.leaving")).is_ok();
    match (output.status.code(), output.stdout.as_slice(), has_marker) {
        (Some(0), b"leave --connect pod:1\n", true) => Decision::Leave,
        (Some(0), b"", false) => Decision::Stay,
        (Some(1), b"", false) => Decision::Doubt,
        _ => panic!("{output:?}, marker: {has_marker}"),
    }
}

#[test]
fn hook_leaves_only_if_its_pod_is_scaled_away() {
    let Some((dir, api)) = set_up() else { return };
    for (pod, replicas, expected) in [
        ("orrery-3", 3, Decision::Leave),
        ("orrery-10", 9, Decision::Leave),
        ("orrery-3", 4, Decision::Stay),
        ("orrery-9", 10, Decision::Stay),
        ("orrery-2", 2, Decision::Stay),
        ("orrery-3", 2, Decision::Stay),
        ("orrery-3", 0, Decision::Stay),
    ] {
        api.set_replicas(replicas);
        assert_eq!(decide(&dir, &api, pod), expected, "{pod} of {replicas}");
    }
    api.set_body(
        r#"{"metadata":{"deletionTimestamp":"2030-01-01T00:00:00Z"},"spec":{"replicas":3}}"#,
    );
    assert_eq!(decide(&dir, &api, "orrery-3"), Decision::Stay, "the set is being deleted");
}

#[test]
fn hook_stays_and_fails_if_the_api_leaves_any_doubt() {
    let Some((dir, api)) = set_up() else { return };
    for body in [
        "",
        "<html>",
        r#"{"spec":{}}"#,
        r#"{"spec":{"replicas":"3"}}"#,
        r#"{"spec":{"replicas":3}} trailing"#,
        r#"{"spec":{"replicas":3,"ordinals":{"start":1}}}"#,
    ] {
        api.set_body(body);
        assert_eq!(decide(&dir, &api, "orrery-3"), Decision::Doubt, "{body}");
    }

    api.set_replicas(3);
    assert_eq!(decide(&dir, &api, "orrery-x7k"), Decision::Doubt, "no ordinal");
    assert_eq!(decide(&dir, &api, "other-3"), Decision::Doubt, "forbidden");
    let other = dir.path().join("other");
    create_certificates(&other);
    for (file, wrong) in
        [("token", "expired".into()), ("ca.crt", fs::read(other.join("ca.crt")).unwrap())]
    {
        let path = api.account.join(file);
        let right = fs::read(&path).unwrap();
        fs::write(&path, wrong).unwrap();
        assert_eq!(decide(&dir, &api, "orrery-3"), Decision::Doubt, "wrong {file}");
        fs::write(&path, right).unwrap();
    }
    assert_eq!(decide(&dir, &api, "orrery-3"), Decision::Leave);
}

/// Replaces `orrery` with a script that reports these zones for the pods, as seen from the last one, and runs `leave`.
fn stub_cluster(dir: &TempDir, zones: &str, leave: &str) {
    let members = zones.chars().enumerate().map(|(pod, zone)| {
        let address = format!("orrery-{pod}.orrery-peers.ns.svc:17001");
        serde_json::json!({ "id": format!("n{pod}"), "address": address, "zone": zone })
    });
    let ring = serde_json::json!({ "node": format!("n{}", zones.len() - 1), "members": Vec::from_iter(members) });

    let path = dir.path().join("orrery");
    fs::remove_file(&path).unwrap();
    fs::write(
        &path,
        format!("#!/bin/sh\nif [ \"$1\" = ring ]; then echo '{ring}'; else {leave}; fi\n"),
    )
    .unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
}

#[test]
fn hook_stays_and_explains_if_a_zone_would_go_or_the_leave_is_refused() {
    let Some((dir, api)) = set_up() else { return };
    let leaves = r#"echo "$@""#;

    stub_cluster(&dir, "abacc", leaves);
    api.set_replicas(4);
    assert_eq!(decide(&dir, &api, "orrery-4"), Decision::Leave, "orrery-3 stays in the zone");

    api.set_replicas(3);
    assert_eq!(decide(&dir, &api, "orrery-4"), Decision::Doubt);
    let errors = String::from_utf8(run_hook(&dir, &api, "orrery-4").stderr).unwrap();
    assert!(errors.contains("would remove zone c"), "{errors}");

    stub_cluster(&dir, "abcab", "echo 'n1 would hold too much; nothing was changed' >&2; exit 1");
    assert_eq!(decide(&dir, &api, "orrery-4"), Decision::Doubt);
    let errors = String::from_utf8(run_hook(&dir, &api, "orrery-4").stderr).unwrap();
    assert!(errors.contains("n1 would hold too much"), "{errors}");
    assert!(errors.contains("Scale back up"), "{errors}");
}
