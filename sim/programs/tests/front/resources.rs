//! The keys and the flags that set a node's disk, memory and cores.

use super::command::Directory;

const TEST: &str = r#"
[[role]]
name = "node"
command = ["sleep", "infinity"]
disk = "2MiB"
memory = "6GiB"
cores = 3

[[check]]
name = "machine"
command = ["sh", "-c", "test $(nproc) = 3 && grep 'MemTotal: 6291456 kB' /proc/meminfo && head -c 1500000 /dev/zero > file"]
"#;

#[test]
fn role_sets_its_machine() {
    let Some(directory) = Directory::with_test(TEST) else { return };
    directory.run("doctor test.toml").exits_with(0);

    directory.edit("test.toml", "2MiB", "1MiB");
    directory.run("doctor test.toml").assert_error("raise it with the role's `disk`");
}

#[test]
fn invalid_resources_name_their_bounds() {
    for (valid, invalid, error) in [
        (
            "\"2MiB\"",
            "\"1TiB\"",
            "test.toml:5: `disk` must be from 1 MiB to 128 GiB, but is 1024 GiB",
        ),
        ("\"2MiB\"", "\"large\"", "expected a size with its unit"),
        ("\"6GiB\"", "6", "expected a size with its unit"),
        ("\"6GiB\"", "\"6\"", "`memory` must be from 16 MiB to 128 GiB, but is 6 bytes"),
        ("cores = 3", "cores = 0", "`cores` must be from 1 to 8, but is 0"),
        ("cores = 3", "cores = -1", "expected a number of cores"),
    ] {
        let Some(directory) = Directory::with_test(&TEST.replace(valid, invalid)) else { return };
        directory.run("doctor test.toml").assert_error(error);
    }
}

#[test]
fn exec_sets_its_machine() {
    let Some(directory) = Directory::with_test("") else { return };
    directory.run("exec --memory 8GiB -- cat /proc/meminfo").assert_passes_with("8388608 kB");
    directory.run("exec --memory 1MiB -- true").assert_error("`memory` must be from 16 MiB");

    let run = directory
        .run("exec --seeds 1 --disk 1MiB -- dd if=/dev/zero of=/tmp/file bs=1M count=2")
        .exits_with(2);
    assert!(run.stderr.contains("a write to /tmp/file would exceed 1 MiB"), "{run:?}");
    assert!(run.stderr.contains(" --disk 1048576 --"), "{run:?}");
}
