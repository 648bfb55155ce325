//! The life of a StatefulSet: which events change the ring, and that its data survives them.

use std::fs;

use tests::process::eventually;

use super::{stateful_set::StatefulSet, tools::require};

const KEYS: usize = 20;

/// Runs a command until it succeeds, because a node on a busy machine may time out, and returns its output.
fn retry(set: &StatefulSet, pod: u16, args: &[&str]) -> String {
    eventually(&args.join(" "), || {
        let output = set.client(pod, args).output().unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    })
}

fn write_keys(set: &StatefulSet) {
    for key in 0..KEYS {
        retry(set, 0, &["put", &format!("key{key}"), &format!("value{key}")]);
    }
}

/// Reads at ALL, which fails if the ring still lists a pod that is gone.
fn assert_keys(set: &StatefulSet, pod: u16) {
    for key in 0..KEYS {
        let value = retry(set, pod, &["get", &format!("key{key}"), "--level=all"]);
        assert_eq!(value.trim(), format!("value{key}"));
    }
}

#[test]
fn only_a_scale_down_leaves_and_its_volume_can_join_again() {
    if !require(&["curl", "jq"]) {
        return;
    }
    let mut set = StatefulSet::base();
    set.scale(3);
    write_keys(&set);
    set.scale(4);
    assert_eq!(set.members(), ["n1", "n2", "n3", "n4"]);

    set.stop(&[3]);
    // As after a leave that was interrupted before it had any effect.
    fs::write(set.volume(3).join("data.leaving"), "").unwrap();
    set.reconcile(4);
    assert_eq!(set.members(), ["n1", "n2", "n3", "n4"], "after a restart");
    fs::remove_file(set.volume(3).join("data.leaving")).unwrap();

    set.scale(0);
    set.scale(4);
    assert_eq!(set.members(), ["n1", "n2", "n3", "n4"], "after a shutdown");

    set.scale(3);
    assert_eq!(set.members(), ["n1", "n2", "n3"]);
    assert_keys(&set, 0);

    set.scale(4);
    assert_eq!(set.members(), ["n1", "n2", "n3", "n5"]);
    assert!(!set.volume(3).join("data.leaving").exists());
    assert_keys(&set, 3);
}

#[test]
fn two_pods_leave_at_once_with_tls_and_a_login() {
    if !require(&["curl", "jq"]) {
        return;
    }
    let mut set = StatefulSet::secure();
    set.scale(5);
    assert_eq!(set.members().len(), 5);
    write_keys(&set);
    set.scale(3);
    assert_eq!(set.members(), ["n1", "n2", "n3"]);
    assert_keys(&set, 2);
}

#[test]
fn founder_that_lost_its_volume_rejoins_as_a_new_member() {
    if !require(&["curl", "jq"]) {
        return;
    }
    let mut set = StatefulSet::base();
    set.scale(3);
    write_keys(&set);
    let lose_volume = |set: &mut StatefulSet, new_id: &str| {
        set.stop(&[1]);
        fs::remove_dir_all(set.volume(1)).unwrap();
        set.reconcile(3);
        assert_eq!(set.members(), ["n1", new_id, "n3"]);
        assert_keys(set, 1);
    };
    lose_volume(&mut set, "n4");
    // Its initial id is no longer in the ring.
    lose_volume(&mut set, "n5");
    set.unset("ORRERY_INITIAL_CLUSTER");
    lose_volume(&mut set, "n6");
}

#[test]
fn restart_waits_for_a_pod_that_is_down() {
    if !require(&["curl", "jq"]) {
        return;
    }
    let mut set = StatefulSet::secure();
    set.scale(3);
    set.crash(0, 2);
    let mut hook = set.start_hook(2);
    hook.logs("delaying the restart");
    retry(&set, 1, &["put", "key", "value"]);
    assert!(!hook.has_ended());
    set.reconcile(3);
    assert!(hook.wait().success());
}

#[test]
fn shutdown_or_lost_quorum_ends_the_wait_of_a_restart() {
    if !require(&["curl", "jq"]) {
        return;
    }
    let mut set = StatefulSet::base();
    set.scale(3);
    set.crash(0, 2);
    set.api.set_body("<html>");
    let mut hook = set.start_hook(2);
    hook.logs("delaying the restart");
    set.api.set_replicas(0);
    assert!(hook.wait().success(), "scaled to 0");

    set.api.set_replicas(3);
    let path = set.api.account.join("token");
    let token = fs::read(&path).unwrap();
    fs::write(&path, "revoked").unwrap();
    assert!(set.start_hook(2).wait().success(), "the manifests were deleted");

    fs::write(&path, token).unwrap();
    set.crash(1, 2);
    assert!(set.start_hook(2).wait().success(), "no quorum is left to keep");
}
