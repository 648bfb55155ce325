//! Real servers, in which a long pause and movements in both directions leave the run as it was.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;

use super::{dialog::converse, hash_after};
use crate::{
    front::{
        command::{Directory, can_run, find},
        debugging::assert_contains,
        images::{built, is_root, succeed},
    },
    skip,
};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples");
const REPLAY: &str = "replay test.toml --seed 1";
/// Each start of a node needs one `continue`.
const MAX_STARTS: usize = 20;

/// Steps back up to the instruction `syscall`, whose bytes are 0f 05.
const BACK_TO_A_CALL: &str = "
while *(unsigned short *) $pc != 0x050f
    reverse-stepi
end";

/// Returns a directory whose test is one of the examples.
fn with_example(name: &str) -> Option<Directory> {
    let directory = can_run(&["gdb"]).then(Directory::new)?;
    let text = fs::read_to_string(format!("{EXAMPLES}/{name}.toml")).unwrap();
    directory.write("test.toml", text + "\n[budget]\naimed_runs = 0\n");
    Some(directory)
}

fn add_program(directory: &Directory, program: &Path) {
    fs::create_dir_all(directory.path("bin")).unwrap();
    symlink(program, directory.path("bin").join(program.file_name().unwrap())).unwrap();
}

fn assert_looking_changes_nothing(directory: &Directory) {
    directory.write("back-to-a-call", BACK_TO_A_CALL);
    let dialog = format!(
        "(gdb) set language c
        (gdb) shell sleep 30
        (gdb) stepi 100
        (gdb) source back-to-a-call
        (gdb) x/i $pc
        syscall
        (gdb) set $call = $pc
        (gdb) reverse-stepi
        (gdb) print $pc == $call
        = 0
        (gdb) stepi
        (gdb) print $pc == $call
        = 1
        {}",
        "(gdb) continue\n".repeat(MAX_STARTS)
    );
    let arguments = format!("{REPLAY} --gdb --stop-before-operation 5");
    let session = converse(directory, &arguments, &dialog);

    let plain = directory.run(REPLAY);
    let ending = format!("The hash of the run is {}", hash_after(&plain.stdout, "log hash "));
    assert_contains(&session.stdout, &[&plain.stdout, &ending]);
    session.exits_with(plain.code);
}

/// Builds our own server with the settings of these tests, so that it shares their dependencies.
fn orrery() -> PathBuf {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap());
    cargo.args(["build", "--config=.cargo/optimized.toml", "--message-format=json"]);
    // The example gives the dependencies the features that they have in tests.
    let messages = succeed(cargo.args(["--example", "client", "--bin", "orrery"]));

    let executable = |line: &str| {
        let message: Value = serde_json::from_str(line).unwrap();
        message["executable"].as_str().map(PathBuf::from).filter(|path| path.ends_with("orrery"))
    };
    messages.lines().find_map(executable).unwrap()
}

fn etcd() -> Option<PathBuf> {
    let install = |prefix: &Path| {
        let mut micromamba = Command::new("micromamba");
        micromamba.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "etcd"]);
        succeed(micromamba.arg("--prefix").arg(prefix));
    };
    let installed = || built("gdb-etcd", &[], install).join("bin/etcd");
    find("etcd").or_else(|| can_run(&["micromamba"]).then(installed))
}

/// Returns the archive of Redis from the example `shop`, whose images the tests of the examples share.
fn redis_image() -> Option<PathBuf> {
    if !is_root() {
        skip("building an image needs root");
        return None;
    }

    let script = [Path::new(EXAMPLES).join("compose/shop/build.sh")];
    let build = |path: &Path| _ = succeed(Command::new(&script[0]).arg(path));
    can_run(&["mmdebstrap", "buildah", "musl-gcc"])
        .then(|| built("shop-images", &script, build).join("shop-redis.tar"))
}

#[test]
#[ignore = "builds our server, and waits for 30 s; run by `cargo verify --long`"]
fn pause_and_reversal_change_nothing_in_our_store() {
    let Some(directory) = with_example("orrery") else { return };
    add_program(&directory, &orrery());
    assert_looking_changes_nothing(&directory);
}

#[test]
#[ignore = "installs etcd, and waits for 30 s; run by `cargo verify --long`"]
fn pause_and_reversal_change_nothing_in_etcd() {
    let Some(directory) = with_example("etcd") else { return };
    let Some(etcd) = etcd() else { return };
    add_program(&directory, &etcd);
    assert_looking_changes_nothing(&directory);
}

#[test]
#[ignore = "builds images, and waits for 30 s; run by `cargo verify --long`"]
fn pause_and_reversal_change_nothing_in_redis_from_an_image() {
    let Some(directory) = with_example("redis-everysec") else { return };
    let Some(image) = redis_image() else { return };
    symlink(image, directory.path("redis.tar")).unwrap();
    directory.edit("test.toml", "command = [", "image = \"redis.tar\"\ncommand = [");
    assert_looking_changes_nothing(&directory);
}
