//! Tests of the import, on images that they write themselves.
#![cfg(unix)]

mod bad_images;
mod merging;
mod names;
mod store;

use std::{fs, io::Write as _, path::Path, sync::Arc};

use flate2::{Compression, write::GzEncoder};
use serde_json::{Value, json};
use tar::{EntryType, Header};

use super::{Image, archive::Archive, digest::digest_of, store::Store};

/// An entry of a layer. Its text is the contents of a file, or the target of a link.
#[derive(Clone, Debug)]
struct Entry {
    path: String,
    kind: EntryType,
    text: String,
    mode: u32,
    owner: (u32, u32),
    modified: u64,
}

fn entry(kind: EntryType, path: &str, text: &str) -> Entry {
    Entry { path: path.into(), kind, text: text.into(), mode: 0o755, owner: (0, 0), modified: 1 }
}

fn file(path: &str, text: &str) -> Entry {
    entry(EntryType::Regular, path, text)
}

/// Writes the paths as they are, which the builder's own methods would not.
fn layer(entries: &[Entry]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for Entry { path, kind, text, mode, owner, modified } in entries {
        let (contents, target) = if kind.is_file() { (&text[..], "") } else { ("", &text[..]) };
        let mut header = Header::new_ustar();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());

        header.set_entry_type(*kind);
        header.set_size(contents.len() as u64);
        header.set_mode(*mode);
        header.set_uid(owner.0.into());
        header.set_gid(owner.1.into());
        header.set_mtime(*modified);
        header.set_cksum();
        builder.append(&header, contents.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// Adds a blob to a layout, and returns its descriptor.
fn add_blob(layout: &Path, kind: &str, bytes: &[u8]) -> Value {
    let digest = digest_of(bytes);
    fs::create_dir_all(layout.join("blobs/sha256")).unwrap();
    fs::write(layout.join("blobs").join(digest.replace(':', "/")), bytes).unwrap();
    json!({"mediaType": format!("application/vnd.oci.image.{kind}"), "digest": digest, "size": bytes.len()})
}

/// Writes a layout with the image `test`, and returns the descriptors of its layers. `change` gets its configuration.
fn write_layout(layout: &Path, layers: &[Vec<u8>], change: impl FnOnce(&mut Value)) -> Vec<Value> {
    let digests: Vec<_> = layers.iter().map(|layer| digest_of(layer)).collect();
    let mut config = json!({
        "architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": digests}
    });
    change(&mut config);

    let layers: Vec<_> =
        layers.iter().map(|it| add_blob(layout, "layer.v1.tar+gzip", &gzip(it))).collect();
    let config = add_blob(layout, "config.v1+json", config.to_string().as_bytes());
    let manifest = json!({"schemaVersion": 2, "config": config, "layers": layers});

    let mut manifest = add_blob(layout, "manifest.v1+json", manifest.to_string().as_bytes());
    manifest["annotations"] = json!({"org.opencontainers.image.ref.name": "test"});
    let index = json!({"schemaVersion": 2, "manifests": [manifest]});
    fs::write(layout.join("index.json"), index.to_string()).unwrap();
    fs::write(layout.join("oci-layout"), r#"{"imageLayoutVersion": "1.0.0"}"#).unwrap();
    layers
}

fn import(layout: &Path, store: &Store) -> Result<Arc<Image>, String> {
    let mut archive = Archive::Directory(layout.into());
    let manifest = archive.manifest(None)?.unwrap();
    store.writer()?.import(&mut archive, &manifest, |_| {})
}
