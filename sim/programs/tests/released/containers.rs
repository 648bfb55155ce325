//! The keys and flags for images and compose files that release 56c93570 adds.
//!
//! The image is one static program, and a script stands in for Compose. So these tests need no root, and install nothing.

use std::{fs, process::Command};

use data_encoding::HEXLOWER;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::sample;
use crate::front::command::{Directory, can_run};

const RELEASE: &str = "56c93570";

/// Returns the release's files, and the image `probe` in the directory `image`, as `docker save` lays it out.
fn with_image() -> Option<Directory> {
    let directory = can_run(&["cc", "tar"]).then(|| sample(RELEASE))?;
    let script = "mkdir image && cc -static probe.c -o probe && tar -cf image/layer.tar probe";
    let status = Command::new("sh").args(["-c", script]).current_dir(directory.path("")).status();
    assert!(status.unwrap().success());

    let layer = fs::read(directory.path("image/layer.tar")).unwrap();
    let digest = format!("sha256:{}", HEXLOWER.encode(&Sha256::digest(&layer)));
    let config = json!({
        "os": "linux", "architecture": "amd64", "rootfs": { "diff_ids": [digest] },
        "config": { "Entrypoint": ["/probe", "default"] },
    });
    let manifest =
        json!([{ "Config": "config.json", "RepoTags": ["probe"], "Layers": ["layer.tar"] }]);
    directory.write("image/config.json", config.to_string());
    directory.write("image/manifest.json", manifest.to_string());

    directory.write("note", "hello");
    Some(directory)
}

#[test]
fn exec_keeps_the_flags_of_an_image() {
    let Some(directory) = with_image() else { return };
    let output = directory.run("exec --image ./image").exits_with(0);
    assert_eq!(output.stdout, "default as 0:0 in / with \n");

    let flags = "--entrypoint /probe --user 7:8 --workdir /tmp --mount note:/note:ro";
    let output = directory.run(&format!("exec --image ./image {flags} -- own")).exits_with(0);
    assert_eq!(output.stdout, "own as 7:8 in /tmp with hello\n");
}

#[test]
fn role_keeps_the_keys_of_an_image() {
    let Some(directory) = with_image() else { return };

    // The node becomes ready only if each key has its released meaning.
    directory.run("doctor container.toml").exits_with(0);
}

#[test]
fn compose_file_keeps_its_keys_and_its_init() {
    let Some(directory) = with_image() else { return };

    // The archive lacks the dashboard's image, so the test passes only without that service.
    let app = json!({ "image": "probe", "entrypoint": ["/probe", "serve"], "user": "7:8" });
    let services = json!({ "app": app, "dashboard": { "image": "dashboard" } });
    directory.write("compose.yaml", json!({ "name": "shop", "services": services }).to_string());
    directory.write_script("bin/docker-compose", "cat compose.yaml");
    directory.run("doctor services.toml").exits_with(0);

    directory.edit("services.toml", "setup_complete = false", r#"test_template = "orders""#);
    directory.run("doctor services.toml").assert_error("orders");

    directory.run("init new --from compose.yaml").exits_with(0);
    assert!(directory.read("new/orrery.toml").contains("../compose.yaml"));
}
