//! The names under which the services of a compose file find each other.

use super::mounts::{search, with_services};

#[test]
fn service_has_the_names_that_docker_derives() {
    let text = r#"
name: shop
services:
  web: {<<: *small, scale: 2}
  db: {<<: *small, container_name: store, networks: {back: {aliases: [primary]}}}
  app:
    <<: *small
    networks: [default, back]
    healthcheck:
      test: >-
        set -ex;
        same() { test "$$(getent ahosts $$1 | cut -d' ' -f1 | sort)" = "$$(getent ahosts $$2 | cut -d' ' -f1 | sort)"; getent hosts $$1; };
        same shop-web-2 web-2; same shop-web-1.shop_default web-1; same web.shop_default web;
        same db.rear db; same store.rear db; same primary.rear db;
        ! getent hosts shop-db-1
networks: {back: {name: rear}}
"#;
    let Some(directory) = with_services(text) else { return };
    search(&directory, 1).assert_passes_with("1 seed passed");
}

#[test]
#[ignore = "takes ten seconds or more; run by `cargo verify --long`"]
fn name_of_a_stopped_service_is_missing() {
    let text = r#"
services:
  db: {<<: *small, healthcheck: {test: "true"}}
  app: {<<: *small, command: [sh, -c, "while getent hosts db > /dev/null; do sleep 0.2; done; echo no db; exit 1"]}
"#;
    let Some(directory) = with_services(text) else { return };
    directory.edit("test.toml", "= 0", "= 0\n[[role]]\nname = 'app'\nreliable = true");
    let story = search(&directory, 12).exits_with(1).stdout;
    assert!(story.contains("no db"), "{story}");
}

#[test]
fn first_start_misses_only_a_service_that_starts_later() {
    let text = r#"
x-client: &client
  <<: *small
  restart: always
  command: [sh, -c, "[ -e /first ] || { $$WAIT; getent hosts web > /dev/null; echo $$? > /first; sync; }; exec sleep infinity"]
services:
  db: {<<: *small, healthcheck: {test: sleep 3}}
  web: {<<: *small, depends_on: {db: {condition: service_healthy}}}
  after: {<<: *client, depends_on: [web], healthcheck: {test: grep 0 /first}}
  early: {<<: *client, environment: {WAIT: sleep 1}, healthcheck: {test: grep 2 /first}}
  manual: {<<: *client, restart: "no", environment: {WAIT: sleep 1}, healthcheck: {test: grep 0 /first}}
"#;
    let Some(directory) = with_services(text) else { return };
    search(&directory, 1).assert_passes_with("1 seed passed");
}
