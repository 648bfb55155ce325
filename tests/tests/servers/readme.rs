//! The README's example of Redis prints its story.

use std::process::Command;

use tests::{
    documents::read,
    install::{conda, find_or_install, path_with},
    process::build,
};

#[test]
#[ignore = "installs Redis; run by `cargo verify --all`"]
fn readme_commands_print_its_story() {
    if !cfg!(all(target_os = "linux", target_arch = "x86_64")) {
        return tests::skip("unmodified programs run only on Linux for x86-64");
    }
    let Some(redis) = find_or_install("redis-server", &conda("redis-server")) else { return };
    let readme = read("README.md");
    let directory = tempfile::tempdir().unwrap();

    let arguments = "demo --example redis";
    assert!(readme.contains(&format!("`cargo {arguments}`")), "the README lacks the command");
    let mut command = Command::new(build("orrery-sim"));
    command.args(arguments.split(' ')).current_dir(&directory);
    let output = command.env("PATH", path_with(redis.parent().unwrap())).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{output:?}");

    // Times, keys and sizes depend on the build of Redis.
    let story = String::from_utf8_lossy(&output.stdout);
    for text in ["to redis: put", "→ ok", "power failure of redis", "FAILED linearizability: get"]
    {
        assert!(readme.contains(text), "the README lacks {text}");
        assert!(story.contains(text), "{text} is not in {story}");
    }
}
