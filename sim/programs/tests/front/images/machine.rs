//! The machine that a container sees.

use std::{fs, process::Command};

use super::{SMALL_SOURCES, run_script, succeed, with_small};
use crate::front::command::{Output, can_run};

#[track_caller]
fn assert_prints(script: &str, expected: &str) {
    let Some(directory) = with_small() else { return };
    let output = run_script(&directory, "", script).exits_with(0);
    assert_eq!(output.stdout, expected, "{}", output.stderr);
}

#[test]
fn users_and_permissions_equal_those_under_buildah() {
    let Some(directory) = with_small() else { return };
    let mount = format!("{SMALL_SOURCES}/users.sh:/users.sh:ro");
    let ours = run_script(&directory, &format!("--mount {mount}"), "bash /users.sh").exits_with(0);

    // Another user must be able to enter the container's root.
    succeed(Command::new("chmod").arg("755").arg(directory.path("")));
    let buildah = || {
        let mut command = Command::new("buildah");
        command.args(["--storage-driver", "vfs", "--root"]).arg(directory.path("storage"));
        command.arg("--runroot").arg(directory.path("run")).current_dir(directory.path(""));
        command
    };
    let container = succeed(buildah().args(["from", "--quiet", "docker-archive:small.tar"]));
    let run = ["run", "--isolation", "chroot", "-v", &mount, container.trim()];
    let real = succeed(buildah().args(run).args(["--", "bash", "/users.sh"]));

    assert!(real.lines().count() > 500, "{real}");
    for (number, (ours, real)) in (1..).zip(ours.stdout.lines().zip(real.lines())) {
        assert_eq!(ours, real, "line {number}");
    }
    assert_eq!(ours.stdout, real);
}

#[test]
fn program_of_musl_sees_its_own_paths() {
    assert_prints(
        "cp /usr/local/bin/musl-hello /tmp/copy; musl-hello node | tail -n 3; cd /tmp; ./copy | tail -n 2",
        "exe: /usr/local/bin/musl-hello\nexecfn: /usr/local/bin/musl-hello\naddress: 10.0.0.1\n\
         exe: /tmp/copy\nexecfn: ./copy\n",
    );
}

#[test]
fn nothing_of_the_host_shows() {
    assert_prints(
        "grep -o '/.*' /proc/self/maps | sort -u | grep -c -v '^/usr/'; ls /usr/bin/buildah /dev/path/sh 2>&1 | grep -c 'No such'",
        "0\n2\n",
    );
}

#[test]
fn process_one_adopts_orphans_and_ignores_signals() {
    assert_prints(
        r#"kill -KILL 1; kill -USR1 1; echo $$ $PPID
           (sh -c 'sleep 1; grep PPid /proc/$$/status > /proc/1/fd/1' > /dev/null &); sleep 2"#,
        "1 0\nPPid:\t1\n",
    );
}

#[test]
fn mount_takes_changes_and_leaves_the_host_alone() {
    let Some(directory) = with_small() else { return };
    fs::create_dir(directory.path("source")).unwrap();
    directory.write("source/file", "old\n");

    let script = "echo new >> /rw/file; cat /rw/file /ro/file; touch /ro/other; mv /rw /moved";
    let output = run_script(&directory, "--mount source:/rw --mount source:/ro:ro", script);
    assert_eq!(output.stdout, "old\nnew\nold\n");
    assert!(output.stderr.contains("Read-only file system"), "{}", output.stderr);
    assert!(output.stderr.contains("Device or resource busy"), "{}", output.stderr);
    assert_eq!(directory.read("source/file"), "old\n");
}

#[test]
fn run_does_not_depend_on_the_place_of_the_cache() {
    let Some(directory) = with_small() else { return };
    let script = "cat /proc/self/maps /proc/self/environ; ls -li /etc; gosu app musl-hello";
    let run = |cache: &str| {
        let mut command = directory.command("exec --image small.tar --verbose -- bash -c");
        let output = Output::of(command.arg(script).env("ORRERY_SIM_CACHE", directory.path(cache)));
        let output = output.exits_with(0);
        (
            output.stderr.lines().find(|line| line.contains("hash")).unwrap().to_owned(),
            output.stdout,
        )
    };
    assert_eq!(run("cache"), run("a cache with a much longer name"));
}

#[test]
fn program_that_cannot_start_names_the_cause() {
    let Some(directory) = with_small() else { return };
    directory.write_script("crlf", "");
    directory.write("crlf", "#!/bin/sh\r\ntrue\r\n");
    directory.write_script("python", "");
    directory.write("python", "#!/usr/bin/python3\n");

    for (flags, expected) in [
        ("-- buildah", "it is in no directory of PATH"),
        ("--mount crlf:/run.sh -- /run.sh", "its lines end with CRLF"),
        ("--mount python:/run.py -- /run.py", "its interpreter /usr/bin/python3: No such file"),
        ("--user postgres", "the image has no user \"postgres\""),
        ("--mount crlf:/proc/version", "nothing can be mounted"),
    ] {
        directory.run(&format!("exec --image small.tar {flags}")).assert_error(expected);
    }
}

#[test]
fn runner_without_tests_has_no_verdict() {
    let Some(directory) = with_small() else { return };
    directory.write_script("cargo", r#"echo "test result: ok. $2 passed; 0 failed""#);
    directory.write_script("pytest", "exit 5");
    let run = |flags: &str| {
        let mounts = "--mount cargo:/cargo --mount pytest:/pytest";
        directory.run(&format!("exec --image small.tar {mounts} {flags}"))
    };

    run("-- /cargo test 1").assert_passes_with("1 passed");
    for flags in [
        "-- /cargo test 0",
        "--seeds 2 -- /cargo test 0",
        "--entrypoint /cargo -- test 0",
        "--entrypoint env -- /cargo test 0",
    ] {
        run(flags).assert_error("no test has run");
    }

    let stderr = run("--seeds 2 -- /pytest").exits_with(5).stderr;
    assert!(stderr.contains("no verdict: no test has run"), "{stderr}");
}

#[test]
fn program_that_links_libvoidstar_reports_its_assertion() {
    let Some(directory) = with_small().filter(|_| can_run(&["cc"])) else { return };
    directory.write(
        "stub.c",
        "void fuzz_json_data(const char *data, unsigned long size) {}\n\
         unsigned long fuzz_get_random(void) { return 0; }\n",
    );
    directory.write(
        "main.c",
        r#"#include <stdio.h>
        void fuzz_json_data(const char *data, unsigned long size);
        unsigned long fuzz_get_random(void);
        int main(void) {
            char line[200];
            const char *holds = fuzz_get_random() == fuzz_get_random() ? "true" : "false";
            fuzz_json_data(line, sprintf(line, "{\"antithesis_assert\": {\"message\": \"two draws are equal\", "
                "\"assert_type\": \"always\", \"hit\": true, \"must_hit\": true, \"condition\": %s}}", holds));
        }"#,
    );

    for compiler in ["cc", "musl-gcc"] {
        let build = format!(
            "{compiler} -shared -fPIC -o libvoidstar.so stub.c && {compiler} -o main main.c -L. -lvoidstar"
        );
        succeed(Command::new("sh").args(["-c", &build]).current_dir(directory.path("")));
        directory.write(
            "test.toml",
            r#"[[role]]
            name = "app"
            image = "small.tar"
            command = ["sleep", "infinity"]
            environment = { LD_LIBRARY_PATH = "/usr/lib" }
            files = ["main"]
            [[check]]
            name = "main runs"
            command = ["./main"]"#,
        );
        directory
            .run("doctor test.toml")
            .assert_error("two draws are equal: on app: the assertion is false");
    }
}
