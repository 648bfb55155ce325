//! The mounts of a compose file's services.

use super::{add_compose, with_small};
use crate::front::command::{Directory, Output};

const HEADER: &str = "x-small: &small {image: small, init: true, command: [sleep, infinity]}\n";

/// Returns a directory with a compose file, and a test of it that does not shrink.
pub(super) fn with_services(text: &str) -> Option<Directory> {
    let directory = with_small()?;
    add_compose(&directory)?;
    directory.write("compose.yaml", format!("{HEADER}{text}"));
    directory.write("test.toml", "compose = 'compose.yaml'\nbudget.shrink_runs = 0");
    Some(directory)
}

pub(super) fn search(directory: &Directory, seeds: u32) -> Output {
    let mut command = directory.command(&format!("run test.toml --seeds {seeds}"));
    Output::of(command.env("ORRERY_SIM_IMAGES", "small.tar"))
}

#[test]
fn tmpfs_has_its_options_and_shows_the_mounts_within_it() {
    let text = r#"
services:
  other: {<<: *small, volumes: ["shared:/shared"]}
  app:
    <<: *small
    tmpfs: [/run, "/own:uid=70,gid=71,mode=0710,size=1m", "/fixed:ro"]
    volumes: [/own/a/b, "shared:/shared", /shared/a/b, {type: tmpfs, target: /long, tmpfs: {mode: 0750}}]
    secrets: [word]
    healthcheck:
      test: >-
        set -ex;
        test "$$(stat -c %u:%g:%a /own /long /run /own/a | xargs)" = "70:71:710 0:0:750 0:0:1777 0:0:755";
        test "$$(ls /run/secrets) $$(cat /run/secrets/word)" = "word example";
        touch /own/a/b/file /shared/a/b/file;
        ! touch /fixed/file
volumes: {shared: {}}
secrets: {word: {file: word.txt}}
"#;
    let Some(directory) = with_services(text) else { return };
    directory.write("word.txt", "example");
    search(&directory, 1).assert_passes_with("1 seed passed");

    directory.edit("compose.yaml", "mode=0710", "mode=rwx");
    search(&directory, 1).assert_error("has an invalid `mode`");
}

/// `db` publishes one file after another, and exits if it finds one of them empty.
const PREPARED_VOLUME: &str = r#"
services:
  prepare: {<<: *small, volumes: ["data:/data"], command: [sh, -c, "echo 1 > /data/prepared"]}
  db:
    <<: *small
    volumes: ["data:/data"]
    depends_on: {prepare: {condition: service_completed_successfully}}
    working_dir: /data
    healthcheck: {test: test -s prepared}
    command:
      - sh
      - -c
      - |
        for file in *.done; do if [ -e $$file ] && [ ! -s $$file ]; then echo torn; exit 3; fi; done
        while :; do echo 1 > new; true new; mv new $$(ls | wc -l).done; sleep 2; done
volumes: {data: {}}
"#;

#[test]
#[ignore = "takes ten seconds or more; run by `cargo verify --long`"]
fn power_failure_of_its_owner_tears_a_shared_volume() {
    let Some(directory) = with_services(PREPARED_VOLUME) else { return };
    let story = search(&directory, 30).exits_with(1).stdout;
    assert!(story.contains("torn"), "{story}");

    for remedy in ["sync new;", "sync;"] {
        let Some(directory) = with_services(&PREPARED_VOLUME.replace("true new;", remedy)) else {
            return;
        };
        search(&directory, 4).assert_passes_with("4 seeds passed");
    }
}

#[test]
fn secret_takes_its_variable_from_the_env_file() {
    let text = r#"
services:
  app:
    <<: *small
    secrets: [key]
    healthcheck: {test: [CMD, busybox, cmp, /run/secrets/key, /expected]}
    volumes: ["./expected:/expected"]
secrets: {key: {environment: ORRERY_TEST_KEY}}
"#;
    let Some(directory) = with_services(text) else { return };
    directory.write("expected", "one\nTWO=$2");
    search(&directory, 1).assert_error("export the variable ORRERY_TEST_KEY");

    directory.write(".env", "ORRERY_TEST_KEY='one\nTWO=$2'\n");
    search(&directory, 1).assert_passes_with("1 seed passed");
}
