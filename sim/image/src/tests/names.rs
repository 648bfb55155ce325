//! The choice of an image in an archive, in the shapes that `docker save` writes.

use std::{fs, path::Path};

use serde_json::{Value, json};

use super::add_blob;
use crate::archive::Archive;

/// An image without layers, whose configuration has a label.
struct Saved {
    descriptor: Value,
    config_path: String,
}

fn add_image(layout: &Path, architecture: &str, label: &str) -> Saved {
    let config = json!({"architecture": architecture, "os": "linux", "rootfs": {}, "label": label});
    let config = add_blob(layout, "config.v1+json", config.to_string().as_bytes());
    let config_path = format!("blobs/{}", config["digest"].as_str().unwrap().replace(':', "/"));

    let manifest = json!({"schemaVersion": 2, "config": config, "layers": []});
    let mut descriptor = add_blob(layout, "manifest.v1+json", manifest.to_string().as_bytes());
    descriptor["platform"] = json!({"os": "linux", "architecture": architecture});
    Saved { descriptor, config_path }
}

fn write_lists(layout: &Path, index: &[&Value], tag: &str, tagged: &Saved) {
    let manifest = json!([{"Config": tagged.config_path, "RepoTags": [tag], "Layers": []}]);
    fs::write(layout.join("manifest.json"), manifest.to_string()).unwrap();
    fs::write(layout.join("index.json"), json!({"manifests": index}).to_string()).unwrap();
}

fn label_of(layout: &Path, name: &str) -> Option<String> {
    let manifest = Archive::Directory(layout.into()).manifest(Some(name)).unwrap()?;
    let config: Value = serde_json::from_slice(&manifest.config).unwrap();
    Some(config["label"].as_str().unwrap().into())
}

#[test]
fn digest_finds_its_own_image_and_no_other() {
    let directory = tempfile::tempdir().unwrap();
    let layout = directory.path();
    let pinned = add_image(layout, "amd64", "pinned");
    let latest = add_image(layout, "amd64", "latest");
    write_lists(layout, &[&pinned.descriptor, &latest.descriptor], "app:latest", &latest);

    let digest = pinned.descriptor["digest"].as_str().unwrap();
    for name in ["app", "app:1", "app:latest"] {
        assert_eq!(label_of(layout, &format!("{name}@{digest}")).unwrap(), "pinned");
    }
    assert_eq!(label_of(layout, &format!("app@sha256:{}", "0".repeat(64))), None);
    assert_eq!(label_of(layout, "app").unwrap(), "latest");
}

#[test]
fn index_supplies_the_platform_that_the_manifest_lacks() {
    let directory = tempfile::tempdir().unwrap();
    let layout = directory.path();
    let ours = add_image(layout, "amd64", "ours");
    let foreign = add_image(layout, "arm64", "foreign");

    let both = json!({"manifests": [foreign.descriptor, ours.descriptor]});
    let mut both = add_blob(layout, "index.v1+json", both.to_string().as_bytes());
    both["annotations"] = json!({"io.containerd.image.name": "docker.io/library/app:1"});
    write_lists(layout, &[&both], "app:1", &foreign);

    assert_eq!(label_of(layout, "app:1").unwrap(), "ours");
}
