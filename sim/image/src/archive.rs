//! The forms in which images are stored: an OCI layout, and the output of `docker save`. Each is a directory or a tar file.

use std::{
    cell::Cell,
    collections::BTreeMap,
    fs::File,
    io::{
        Read, Seek, SeekFrom, {self},
    },
    path::{Path, PathBuf},
};

use harness::low_level::text::excerpt;
use serde::{Deserialize, de::DeserializeOwned};

use super::{
    config::{Document, nullable, wrong_platform},
    digest::{digest_of, digits_of},
    index::components,
    layer::{Metered, next_entry},
};
use crate::text::path::path_text;

const MAX_DOCUMENT_MEBIBYTES: u64 = 4;
const MAX_MEMBERS: usize = 20_000;
const MAX_MEMBER_PATH_BYTES: usize = 512;
/// The maximum depth of indexes within each other, and of links between members.
const MAX_DEPTH: usize = 4;

const DOCKER_MANIFEST: &str = "manifest.json";
const OCI_INDEX: &str = "index.json";
/// The annotations that name an image in a layout.
const NAME_ANNOTATIONS: [&str; 2] =
    ["io.containerd.image.name", "org.opencontainers.image.ref.name"];

pub(crate) trait Seekable: Read + Seek {}

impl<T: Read + Seek> Seekable for T {}

pub(crate) enum Member {
    File { offset: u64, length: u64 },
    Link(String),
}

pub(crate) enum Archive {
    Directory(PathBuf),
    Tar { file: Box<dyn Seekable>, members: BTreeMap<String, Member> },
}

/// A file of an archive, with what its manifest claims.
pub(super) struct Blob {
    pub(super) path: String,
    digest: Option<String>,
    length: Option<u64>,
}

pub(crate) struct Manifest {
    /// The configuration, whose digest is that of the image.
    pub(super) config: Vec<u8>,
    pub(super) layers: Vec<Blob>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerImage {
    config: String,
    #[serde(default, deserialize_with = "nullable")]
    repo_tags: Vec<String>,
    #[serde(default, deserialize_with = "nullable")]
    layers: Vec<String>,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: String,
    size: u64,
    #[serde(default, deserialize_with = "nullable")]
    annotations: BTreeMap<String, String>,
    platform: Option<Platform>,
}

#[derive(Deserialize)]
struct Platform {
    os: String,
    architecture: String,
}

/// An index, which has manifests, or a manifest, which has the rest.
#[derive(Deserialize)]
struct OciDocument {
    #[serde(default, deserialize_with = "nullable")]
    manifests: Vec<Descriptor>,
    config: Option<Descriptor>,
    #[serde(default, deserialize_with = "nullable")]
    layers: Vec<Descriptor>,
}

impl Descriptor {
    fn blob(&self) -> Result<Blob, String> {
        let digits = digits_of(&self.digest).ok_or_else(|| {
            format!("{:?} is not a SHA-256 digest", excerpt(self.digest.as_bytes()))
        })?;
        let path = format!("blobs/sha256/{digits}");
        Ok(Blob { path, digest: Some(self.digest.clone()), length: Some(self.size) })
    }

    fn names(&self) -> Vec<String> {
        NAME_ANNOTATIONS.iter().filter_map(|key| self.annotations.get(*key).cloned()).collect()
    }

    fn platform(&self) -> Option<String> {
        self.platform.as_ref().map(|platform| format!("{}/{}", platform.os, platform.architecture))
    }
}

/// Returns a name without the parts that tools add by default.
fn short_name(mut name: &str) -> String {
    for prefix in ["docker.io/", "library/", "localhost/"] {
        name = name.strip_prefix(prefix).unwrap_or(name);
    }
    name.strip_suffix(":latest").unwrap_or(name).into()
}

/// Returns whether a name is among those of an image. Without a name, any image is wanted.
fn is_wanted(name: Option<&str>, names: &[String]) -> bool {
    name.is_none_or(|name| names.iter().any(|other| short_name(other) == short_name(name)))
}

/// Returns the path of a member without `.` and `..`.
fn member_path(path: &str) -> Result<String, String> {
    Ok(components(path)?.join("/"))
}

fn parse<T: DeserializeOwned>(path: &str, bytes: &[u8]) -> Result<T, String> {
    serde_json::from_slice(bytes)
        .map_err(|error| format!("{path} is invalid: {}", excerpt(error.to_string().as_bytes())))
}

fn list_members(file: &mut dyn Seekable) -> io::Result<BTreeMap<String, Member>> {
    let total = file.seek(SeekFrom::End(0))?;
    file.rewind()?;

    let allowance = Cell::new(0);
    let mut archive = tar::Archive::new(Metered::new(file, &allowance));
    let mut entries = archive.entries_with_seek()?;
    let mut members = BTreeMap::new();
    while let Some(entry) = next_entry(&mut entries, &allowance)? {
        let path = member_path(&path_text(&entry.path_bytes())).map_err(io::Error::other)?;
        let target = path_text(&entry.link_name_bytes().unwrap_or_default());
        if members.len() == MAX_MEMBERS || path.len().max(target.len()) > MAX_MEMBER_PATH_BYTES {
            return Err(io::Error::other(format!(
                "it exceeds {MAX_MEMBERS} members, or {MAX_MEMBER_PATH_BYTES} bytes in a member's path"
            )));
        }

        let offset = entry.raw_file_position();
        let kind = entry.header().entry_type();
        let member = if kind.is_symlink() {
            Member::Link(format!("{path}/../{target}"))
        } else if kind.is_hard_link() {
            Member::Link(target)
        } else if offset.saturating_add(entry.size()) > total {
            return Err(io::Error::other(format!("it is truncated, in {path:?}")));
        } else {
            Member::File { offset, length: entry.size() }
        };
        members.insert(path, member);
    }
    Ok(members)
}

impl Archive {
    pub(crate) fn of_tar(mut file: Box<dyn Seekable>) -> Result<Self, String> {
        let members = list_members(&mut *file).map_err(|error| {
            format!("it is not an intact tar file: {}", excerpt(error.to_string().as_bytes()))
        })?;
        Ok(Self::Tar { file, members })
    }

    /// Returns whether a directory is itself an archive.
    pub(super) fn is_layout(directory: &Path) -> bool {
        [DOCKER_MANIFEST, OCI_INDEX].iter().any(|name| directory.join(name).exists())
    }

    /// Opens a file, and returns it with its length.
    pub(super) fn open(&mut self, blob: &Blob) -> Result<(Box<dyn Read + '_>, u64), String> {
        let mut path = member_path(&blob.path)?;
        let shown = excerpt(path.as_bytes());
        let missing = || format!("it lacks its file {shown}");
        let unreadable = |error| format!("cannot read its file {shown}: {error}");

        let (reader, length): (Box<dyn Read>, u64) = match self {
            Self::Directory(directory) => {
                let path = directory.join(path);
                let metadata =
                    path.metadata().ok().filter(|it| it.is_file()).ok_or_else(missing)?;
                (Box::new(File::open(path).map_err(unreadable)?), metadata.len())
            }
            Self::Tar { file, members } => {
                for _ in 0..MAX_DEPTH {
                    if let Some(Member::Link(target)) = members.get(&path) {
                        path = member_path(target)?;
                    }
                }
                let Some(&Member::File { offset, length }) = members.get(&path) else {
                    return Err(missing());
                };
                file.seek(SeekFrom::Start(offset)).map_err(unreadable)?;
                (Box::new(file), length)
            }
        };

        match blob.length {
            Some(claimed) if length < claimed => {
                Err(format!("its file {shown} is truncated: it has {length} of {claimed} bytes"))
            }
            _ => Ok((Box::new(reader.take(length)), length)),
        }
    }

    fn has(&mut self, path: &str) -> bool {
        self.open(&Blob { path: path.into(), digest: None, length: None }).is_ok()
    }

    /// Reads a small file, and checks its digest.
    fn read(&mut self, blob: &Blob) -> Result<Vec<u8>, String> {
        let shown = excerpt(blob.path.as_bytes());
        let (mut reader, length) = self.open(blob)?;
        if length > MAX_DOCUMENT_MEBIBYTES << 20 {
            return Err(format!("its file {shown} exceeds {MAX_DOCUMENT_MEBIBYTES} MiB"));
        }

        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes).map_err(|error| format!("cannot read {shown}: {error}"))?;
        match &blob.digest {
            Some(digest) if *digest != digest_of(&bytes) => {
                Err(format!("its file {shown} has a wrong digest, {}", digest_of(&bytes)))
            }
            _ => Ok(bytes),
        }
    }

    fn read_document<T: DeserializeOwned>(&mut self, path: &str) -> Result<T, String> {
        parse(path, &self.read(&Blob { path: path.into(), digest: None, length: None })?)
    }

    /// Returns the names of its images.
    pub(super) fn names(&mut self) -> Result<Vec<String>, String> {
        let names: Vec<String> = if self.has(DOCKER_MANIFEST) {
            let images: Vec<DockerImage> = self.read_document(DOCKER_MANIFEST)?;
            images.into_iter().flat_map(|image| image.repo_tags).collect()
        } else {
            self.read_index()?.iter().filter_map(|it| it.names().into_iter().next()).collect()
        };
        Ok(names.iter().map(|name| short_name(name)).collect())
    }

    fn read_index(&mut self) -> Result<Vec<Descriptor>, String> {
        if !self.has(OCI_INDEX) {
            return Err(format!(
                "it has neither {DOCKER_MANIFEST} nor {OCI_INDEX}; write it with `docker save`, and not `docker export`"
            ));
        }
        Ok(self.read_document::<OciDocument>(OCI_INDEX)?.manifests)
    }

    /// Returns the image with a name, if it has that, or else its only one.
    pub(crate) fn manifest(&mut self, name: Option<&str>) -> Result<Option<Manifest>, String> {
        let mut names = self.names()?;
        names.dedup();
        if let Some((_, digest)) = name.and_then(|name| name.split_once('@')) {
            return self.pinned_manifest(digest);
        }
        let ambiguity = || {
            let names = excerpt(names.join(", ").as_bytes());
            format!("it has several images ({names}); name one, as in docker-archive:FILE:NAME")
        };

        if !self.has(DOCKER_MANIFEST) {
            if name.is_none() && names.len() > 1 {
                return Err(ambiguity());
            }
            return self.indexed_manifest(name);
        }

        let mut images: Vec<DockerImage> = self.read_document(DOCKER_MANIFEST)?;
        images.retain(|image| is_wanted(name, &image.repo_tags));
        if name.is_none() && images.len() > 1 {
            return Err(ambiguity());
        }
        let Some(image) = images.pop() else { return Ok(None) };
        let manifest = self.docker_manifest(image)?;

        // Docker lists only the platform of its own machine there, and any others in the index. If ours is not among those
        // either, the import names the one that was saved.
        if Document::parse(&manifest.config).is_err()
            && let Ok(Some(indexed)) = self.indexed_manifest(name)
        {
            return Ok(Some(indexed));
        }
        Ok(Some(manifest))
    }

    fn indexed_manifest(&mut self, name: Option<&str>) -> Result<Option<Manifest>, String> {
        let mut descriptors = self.read_index()?;
        descriptors.retain(|descriptor| is_wanted(name, &descriptor.names()));
        (!descriptors.is_empty()).then(|| self.oci_manifest(descriptors)).transpose()
    }

    /// Returns the image whose manifest or index has a digest, under whatever name.
    fn pinned_manifest(&mut self, digest: &str) -> Result<Option<Manifest>, String> {
        let descriptor = Descriptor {
            digest: digest.into(),
            size: 0,
            annotations: BTreeMap::new(),
            platform: None,
        };
        let is_present = self.has(&descriptor.blob()?.path);
        is_present.then(|| self.oci_manifest(vec![descriptor])).transpose()
    }

    fn docker_manifest(&mut self, image: DockerImage) -> Result<Manifest, String> {
        // The configuration's digest is its name.
        let name = image.config.rsplit('/').next().unwrap_or_default().trim_end_matches(".json");
        let digest = Some(format!("sha256:{name}")).filter(|digest| digits_of(digest).is_some());
        let config = self.read(&Blob { path: image.config, digest, length: None })?;

        let blob = |path| Blob { path, digest: None, length: None };
        Ok(Manifest { config, layers: image.layers.into_iter().map(blob).collect() })
    }

    /// Descends through the indexes to the manifest of our platform.
    fn oci_manifest(&mut self, mut descriptors: Vec<Descriptor>) -> Result<Manifest, String> {
        for _ in 0..MAX_DEPTH {
            let fits = |it: &&Descriptor| it.platform().is_none_or(|name| name == "linux/amd64");
            let Some(descriptor) = descriptors.iter().find(fits) else {
                let platforms: Vec<_> = descriptors.iter().flat_map(Descriptor::platform).collect();
                return Err(wrong_platform(&platforms.join(", ")));
            };

            let blob = descriptor.blob()?;
            let document: OciDocument = parse(&blob.path, &self.read(&blob)?)?;
            if let Some(config) = document.config {
                let layers = document.layers.iter().map(Descriptor::blob);
                let layers = layers.collect::<Result<_, _>>()?;
                return Ok(Manifest { config: self.read(&config.blob()?)?, layers });
            }
            if document.manifests.is_empty() {
                return Err(format!("{} is neither a manifest nor an index", blob.path));
            }
            descriptors = document.manifests;
        }
        Err(format!("its indexes are nested more than {MAX_DEPTH} deep"))
    }
}
