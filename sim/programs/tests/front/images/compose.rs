//! Compose files, as the real Compose resolves them.

use std::fs;

use super::{add_compose, files_in, with_small};
use crate::front::command::{Directory, Output};

const HEADER: &str = "x-small: &small {image: small, init: true, command: [sleep, infinity]}\n";

pub(super) fn with_compose(text: &str) -> Option<Directory> {
    let directory = with_small()?;
    add_compose(&directory)?;
    directory.write("compose.yaml", format!("{HEADER}{text}"));
    Some(directory)
}

/// Runs `orrery-sim`, which finds every name in `small.tar`, and so calls no tool for one.
pub(super) fn run(directory: &Directory, arguments: &str) -> Output {
    Output::of(
        directory.command(arguments).env("ORRERY_SIM_IMAGES", "small.tar").env("TOKEN", "hunter2"),
    )
}

/// Writes a test whose one check is a script in a service.
pub(super) fn write_check(directory: &Directory, role: &str, script: &str) {
    let check = format!(
        "[[check]]\nname = 'script'\nrole = '{role}'\ncommand = ['bash', '-exc', '''{script}''']"
    );
    directory.write("test.toml", format!("compose = 'compose.yaml'\n{}", check.replace('{', "{{")));
}

#[track_caller]
pub(super) fn assert_contains(text: &str, part: &str) {
    let words: Vec<_> = text.split_whitespace().collect();
    assert!(words.join(" ").contains(part), "expected {part:?} in: {text}");
}

#[test]
fn services_get_their_order_names_and_mounts() {
    let text = r#"
services:
  migrate: {<<: *small, command: [sh, -c, "sleep 2; echo done > /shared/schema"], volumes: ["shared:/shared"]}
  seed: {<<: *small, command: [sh, -c, "echo once >> /shared/seeded"], volumes: ["shared:/shared"]}
  db:
    <<: *small
    command: [sh, -c, "test -e /data/schema && sleep 1 && exec busybox httpd -f -h /data"]
    depends_on: {migrate: {condition: service_completed_successfully}}
    healthcheck: {test: "busybox wget -q -O /dev/null http://localhost/schema", interval: 1s}
    volumes: ["shared:/data:ro"]
    container_name: database
    ports: ["8080:80"]
    networks: {back: {aliases: [primary.example], ipv4_address: 10.0.0.1}}
  app:
    <<: *small
    command: [sh, -c, "busybox wget -q -O /scratch/first http://db/schema; exec sleep infinity"]
    depends_on: {db: {condition: service_healthy}}
    hostname: front
    user: app
    working_dir: /home/app
    read_only: true
    tmpfs: [/scratch]
    environment: {PRICE: "$$5 {name}", MODE: "${MODE:-plain}"}
    secrets: [token]
    extra_hosts: ["legacy=10.9.9.9"]
volumes: {shared: {}}
secrets: {token: {environment: TOKEN}}
networks: {back: {ipam: {config: [{subnet: 10.0.0.0/24}]}}}
"#;
    let Some(directory) = with_compose(text) else { return };
    write_check(
        &directory,
        "app",
        r#"test "$(id -un) $PWD $(hostname) $PRICE $MODE" = 'app /home/app front $5 {name} plain'
           test "$(cat /scratch/first /run/secrets/token)" = "$(printf 'done\nhunter2')"
           test "$(busybox wget -q -O - http://primary.example/seeded)" = once
           getent hosts database | grep '^10.0.0.1 '
           busybox nslookup db 127.0.0.11 | grep 10.0.0.1
           getent hosts legacy | grep '^10.9.9.9 '
           if touch file; then exit 1; fi"#,
    );
    assert_contains(
        &run(&directory, "doctor test.toml").exits_with(0).stdout,
        r#"check "script": 1 of 1"#,
    );

    let summary = run(&directory, "run compose.yaml --seeds 2 --verbose").exits_with(0).stdout;
    for part in [
        "not checked: any data, as the load only reads",
        "the health of app, seed",
        "which have no effect in a run: networks.ipam",
        "once another service has used their volume: shared",
    ] {
        assert_contains(&summary, part);
    }
}

#[test]
fn stale_lock_file_is_found_without_a_test() {
    let text = r#"
services:
  node0: &node
    <<: *small
    command: [sh, -c, "if mkdir /run/lock.d; then exec busybox httpd -f -h /etc; fi; exec sleep infinity"]
    healthcheck: {test: "busybox wget -q -O /dev/null http://localhost/passwd", interval: 1s}
    environment: {PASSWORD: swordfish}
    secrets: [token]
  node1: *node
  node2: *node
secrets: {token: {environment: TOKEN}}
"#;
    let Some(directory) = with_compose(text) else { return };
    let failure = run(&directory, "run compose.yaml --seeds 10 --json").exits_with(1).json();
    assert_eq!(failure["violation"]["property"], "node is healthy", "{failure:#}");

    // The three are one role, and no file has a secret.
    let saved = files_in(&directory.path("regressions"));
    let scenario =
        saved.iter().find(|path| path.extension().is_some_and(|it| it == "ron")).unwrap();
    let text = fs::read_to_string(scenario).unwrap().replace([' ', '\n'], "");
    assert_contains(&text, r#"name:"node",nodes:3"#);
    assert_contains(&text, r#"("node","sha256:"#);
    for path in &saved {
        let text = fs::read_to_string(path).unwrap();
        assert!(!text.contains("swordfish"), "{path:?}");
        assert!(!text.contains("hunter2"), "{path:?}");
    }

    directory.edit("compose.yaml", "    secrets: [token]", "    tmpfs: [/run]");
    fs::remove_dir_all(directory.path("regressions")).unwrap();
    run(&directory, "run compose.yaml --seeds 3").assert_passes_with("3 seeds passed");
}

#[test]
fn service_that_keeps_exiting_fails_despite_its_restart_policy() {
    let text = r#"
services:
  worker:
    <<: *small
    restart: always
    command: [sh, -c, "mkdir /run/lock.d || { sleep 1; exit 1; }; exec sleep infinity"]
  cron: {<<: *small, restart: always, command: [sleep, "2"]}
  shell: {image: small, tty: true, stdin_open: true, healthcheck: {test: "true"}}
"#;
    let Some(directory) = with_compose(text) else { return };
    directory.write("test.toml", "compose = 'compose.yaml'\nbudget.shrink_runs = 0");
    let failure = run(&directory, "run test.toml --seeds 10 --json").exits_with(1).json();
    assert_eq!(failure["violation"]["property"], "worker keeps running", "{failure:#}");
    assert_contains(&failure.to_string(), "cannot create directory");

    directory.edit("compose.yaml", "mkdir", "mkdir -p");
    let summary = run(&directory, "run compose.yaml --seeds 3").exits_with(0).stdout;
    assert_contains(&summary, "all that this test checks is that each service");
}

#[test]
#[ignore = "takes ten seconds or more; run by `cargo verify --long`"]
fn first_start_runs_once() {
    let text = r#"
services:
  db:
    <<: *small
    init: false
    stop_signal: SIGUSR1
    command:
      - bash
      - -c
      - |
        echo start >> /db/log; chown app /db/log; rm -f /etc/issue
        trap 'echo stop >> /db/log; exit' USR1
        sleep infinity & wait
    healthcheck: {test: [CMD, test, -e, /db/log]}
    volumes: [/db]
"#;
    let Some(directory) = with_compose(text) else { return };
    let script =
        r#"test "$(head -n 3 /db/log | xargs) $(stat -c %U /db/log)" = "start stop start app""#;
    write_check(&directory, "db", script);
    run(&directory, "doctor test.toml").exits_with(0);

    directory.edit("compose.yaml", "USR1\n    command", "USR2\n    command");
    write_check(&directory, "db", r#"test "$(head -n 1 /db/log)" = start"#);
    let report = run(&directory, "doctor test.toml").exits_with(0).stdout;
    assert_contains(&report, "because the container does not end after its stop signal");
}

#[test]
fn test_commands_wait_for_the_set_up() {
    let text = r#"
services:
  server: {<<: *small, command: [busybox, httpd, -f, -h, /etc]}
  client: {<<: *small, volumes: ["./tests:/opt/antithesis/test/v1:ro", "shared:/shared"]}
  starter: {<<: *small, command: [/start], volumes: ["./start:/start", "shared:/shared"]}
volumes: {shared: {}}
"#;
    let Some(directory) = with_compose(text) else { return };
    let announce = r#"echo '{"antithesis_setup": {"status": "complete"}}' >> $ANTITHESIS_OUTPUT_DIR/sdk.jsonl"#;
    directory.write_script("start", &format!("sleep 3; touch /shared/ready; {announce}"));
    directory.write_script("tests/main/parallel_driver_ready", "test -e /shared/ready");
    directory.write_script("tests/other/parallel_driver_fails", "false");

    run(&directory, "run compose.yaml --seeds 2")
        .assert_error("no run has the test template other");
    directory.write("test.toml", "compose = 'compose.yaml'\ntest_template = 'main'");
    let summary = run(&directory, "run test.toml --seeds 2").exits_with(0).stdout;
    assert_contains(&summary, "parallel_driver_ready");
    assert_contains(&summary, "the test template other");

    directory.write(
        "test.toml",
        "compose = 'compose.yaml'\ntest_template = 'other'\nbudget.shrink_runs = 0",
    );
    run(&directory, "run test.toml --seeds 2").exits_with(1);
    directory.write_script("start", "true");
    run(&directory, "run compose.yaml").assert_error("no service has announced");
}

#[test]
fn shared_volume_refuses_what_cannot_cross_nodes() {
    let text = |command: &str| {
        format!(
            "services:\n  one: &one {{<<: *small, command: [sh, -c, '{command}'], volumes: ['shared:/shared'], \
             healthcheck: {{test: sleep 2}}}}\n  two: *one\nvolumes: {{shared: {{}}}}"
        )
    };

    for (command, expected) in [
        ("flock /shared/file sleep 9", "needs a lock on /shared/file that reaches"),
        (
            "mkfifo /shared/pipe; exec 3<> /shared/pipe; sleep 9",
            "needs a socket or a named pipe on /shared/pipe",
        ),
        (
            "printf %01000d 0 >> /shared/file; exec 3< /shared/file; sleep 1; /map /shared/file",
            "needs a mapping on /shared/file",
        ),
    ] {
        let Some(directory) =
            with_compose(&text(command).replace("['shared:", "['./map:/map', 'shared:"))
        else {
            return;
        };
        directory.write(
            "map.c",
            "#include <fcntl.h>\n#include <sys/mman.h>\n\
             int main(int count, char **words) { mmap(0, 1, PROT_READ, MAP_SHARED, open(words[1], O_RDONLY), 0); }",
        );
        super::succeed(
            std::process::Command::new("musl-gcc")
                .args(["-o", "map", "map.c"])
                .current_dir(directory.path("")),
        );
        run(&directory, "run compose.yaml").assert_error(expected);
    }
}

#[test]
fn mistake_in_a_compose_file_is_named() {
    let Some(directory) = with_compose("") else { return };
    for (keys, expected) in [
        ("{<<: *small}", "there is nothing to check"),
        (
            "{<<: *small, pid: host, devices: [/dev/kvm]}",
            "cannot honor `services.app.devices`, `services.app.pid`",
        ),
        ("{<<: *small, network_mode: host}", "cannot honor `network_mode: host`"),
        ("{<<: *small, platform: linux/arm64}", "it is for linux/arm64"),
        ("{<<: *small, volumes: ['/dev/null:/var/run/docker.sock']}", "is a socket or a device"),
        ("{<<: *small, volumes: ['./typo:/etc/passwd']}", "typo to put there"),
        ("{<<: *small, healthcheck: {test: sleep 9, timeout: 1s}}", "An attempt has timed out"),
        ("{<<: *small, imgae: x}", "config` rejects it"),
        (
            "{build: .}",
            "Build it first and save it there, with: docker-compose -f compose.yaml build app",
        ),
        ("{image: other}", "which has small"),
    ] {
        directory.write("compose.yaml", format!("{HEADER}services: {{app: {keys}}}"));
        run(&directory, "run compose.yaml").assert_error(expected);
    }

    let without_compose =
        directory.command("run compose.yaml").env("PATH", "/nonexistent").output();
    assert_contains(
        &String::from_utf8(without_compose.unwrap().stderr).unwrap(),
        "needs Docker Compose 2",
    );
}

#[test]
fn init_writes_a_test_that_runs() {
    let text = "services: {shop: {<<: *small, ports: ['80:8000'], healthcheck: {test: 'true'}}}";
    let Some(directory) = with_compose(text) else { return };

    run(&directory, "init tests --from compose.yaml")
        .assert_passes_with("next: orrery-sim run tests/orrery.toml");
    assert_contains(&directory.read("tests/orrery.toml"), "# role = \"shop\" # port = 8000");
    run(&directory, "run tests/orrery.toml --seeds 1").assert_passes_with("1 seed passed");
    run(&directory, "init tests --from compose.yaml")
        .assert_error("exists, so nothing was written");
}
