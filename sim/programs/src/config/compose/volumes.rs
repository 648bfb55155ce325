//! The mounts of the services.
//!
//! A volume or a directory is *shared* if several containers mount it, and one may write it. Any other mount is a part of its
//! node's own disk.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use harness::low_level::text::excerpt;
use sim_image::{
    container::{Access, Mount, SharedVolume, Source},
    text::file_name,
};

use super::{
    document::Document,
    messages::of_service,
    mount_keys::{FileMount, FileSource, MountKind, VolumeMount},
    service::Member,
};

const MAX_SECRET_MEBIBYTES: u64 = 1;
/// All permission bits, with setuid, setgid and the sticky bit.
const MAX_MODE: u32 = 0o7777;

/// The options of a tmpfs that a run honors. It allows programs, devices and setuid in any mount.
const TMPFS_OPTIONS: [&str; 8] = ["uid", "gid", "mode", "ro", "rw", "exec", "suid", "dev"];

/// The kind of a mount and its source, which together identify a volume.
type VolumeKey = (MountKind, String);

pub(super) struct Volumes {
    shared: BTreeMap<VolumeKey, Arc<SharedVolume>>,
    /// The shared volumes that one running service may write while another uses them, which makes those writes durable.
    contended: Vec<String>,
    /// The options of a tmpfs that have no effect.
    ignored_options: BTreeSet<String>,
}

fn key_of(mount: &VolumeMount) -> Option<VolumeKey> {
    Some((mount.kind, mount.source.clone().filter(|source| !source.is_empty())?))
}

/// Returns a mount as if no other container had it.
fn private_mount(mount: &VolumeMount) -> Mount {
    let source = match (mount.kind, &mount.source) {
        (MountKind::Bind, Some(path)) => Source::Bind(PathBuf::from(path)),
        (MountKind::Tmpfs, _) => {
            let mode = mount.tmpfs.as_ref().and_then(|keys| keys.mode);
            let mode = mode.map_or(Access::TMPFS.mode, |mode| mode & MAX_MODE);
            Source::Tmpfs(Access { mode, ..Access::TMPFS })
        }
        _ => Source::Volume,
    };
    Mount { target: mount.target.clone(), source, is_read_only: mount.read_only }
}

/// Iterates over the names and the values in an entry of `tmpfs`, such as `/run:uid=70,ro`.
fn tmpfs_options(entry: &str) -> impl Iterator<Item = (&str, &str)> {
    let (_, options) = entry.split_once(':').unwrap_or_default();
    options.split_terminator(',').map(|option| option.split_once('=').unwrap_or((option, "")))
}

fn tmpfs_mount(entry: &str) -> Result<Mount, String> {
    let mut access = Access::TMPFS;
    let mut is_read_only = false;
    for (name, value) in tmpfs_options(entry) {
        let number = |radix, max| {
            let number = u32::from_str_radix(value, radix).ok().filter(|number| *number <= max);
            number.ok_or_else(|| {
                format!("the tmpfs {} has an invalid `{name}`", excerpt(entry.as_bytes()))
            })
        };
        match name {
            "uid" => access.owner.0 = number(10, u32::MAX)?,
            "gid" => access.owner.1 = number(10, u32::MAX)?,
            "mode" => access.mode = number(8, MAX_MODE)?,
            "ro" | "rw" => is_read_only = name == "ro",
            _ => {}
        }
    }

    let target = entry.split(':').next().unwrap_or_default().into();
    Ok(Mount { target, source: Source::Tmpfs(access), is_read_only })
}

fn read_secret(source: &FileSource) -> Result<Vec<u8>, String> {
    match source {
        FileSource { content: Some(text), .. } => Ok(text.clone().into_bytes()),
        FileSource { environment: Some(name), .. } => {
            env::var(name).map(String::into_bytes).map_err(|_| {
                format!(
                    "export the variable {}, which holds it, or set it in .env",
                    excerpt(name.as_bytes())
                )
            })
        }
        FileSource { file: Some(path), .. } => {
            let unreadable = |cause: &str| format!("cannot read {}: {cause}", file_name(path));
            let metadata = path.metadata().map_err(|error| unreadable(&error.to_string()))?;
            if !metadata.is_file() || metadata.len() > MAX_SECRET_MEBIBYTES << 20 {
                return Err(unreadable(&format!(
                    "it is not a file of at most {MAX_SECRET_MEBIBYTES} MiB"
                )));
            }

            let mut bytes = Vec::new();
            let read = File::open(path).and_then(|mut file| file.read_to_end(&mut bytes));
            read.map(|_| bytes).map_err(|error| unreadable(&error.to_string()))
        }
        _ => Err("it needs a `file`, an `environment` or a `content`".into()),
    }
}

/// Returns the mount of a secret or a config. A relative target is in `directory`.
fn file_mount(
    mount: &FileMount,
    sources: &BTreeMap<String, FileSource>,
    directory: &str,
) -> Result<Mount, String> {
    let failure = |cause: &str| format!("{}: {cause}", excerpt(mount.source.as_bytes()));
    let source = sources.get(&mount.source).ok_or_else(|| failure("it is not defined"))?;
    let bytes = read_secret(source).map_err(|cause| failure(&cause))?;

    let target = Path::new(directory).join(mount.target.as_ref().unwrap_or(&mount.source));
    Ok(Mount {
        target: target.to_string_lossy().into(),
        source: Source::File(bytes),
        is_read_only: true,
    })
}

impl Volumes {
    pub(super) fn new(
        document: &Document,
        members: &BTreeMap<String, Member>,
    ) -> Result<Self, String> {
        let mut uses: BTreeMap<VolumeKey, Vec<(&Member, &VolumeMount)>> = BTreeMap::new();
        for (name, member) in members {
            for mount in &document.services[name].volumes {
                if let Some(key) = key_of(mount) {
                    uses.entry(key).or_default().push((member, mount));
                }
            }
        }

        let mut shared = BTreeMap::new();
        let mut contended = Vec::new();
        for (key, uses) in uses {
            let nodes: usize = uses.iter().map(|(member, _)| member.hosts.len()).sum();
            let is_written = uses.iter().any(|(_, mount)| !mount.read_only);
            let is_shared = match key.0 {
                MountKind::Volume => nodes > 1,
                // One file that several services mount is their configuration.
                MountKind::Bind => nodes > 1 && is_written && !Path::new(&key.1).is_file(),
                MountKind::Tmpfs => false,
            };
            if is_shared {
                let volume = first_contents(&key, &uses)?;
                contended.extend(is_contended(&uses).then(|| volume.name.clone()));
                shared.insert(key, Arc::new(volume));
            }
        }

        let entries = document.services.values().flat_map(|service| &service.tmpfs);
        let options = entries.flat_map(|entry| tmpfs_options(entry)).map(|(name, _)| name);
        let ignored_options = options.filter(|name| !TMPFS_OPTIONS.contains(name));
        Ok(Self { shared, contended, ignored_options: ignored_options.map(String::from).collect() })
    }

    /// Gives a service's program its settings, with its mounts.
    pub(super) fn mount(&self, member: &mut Member, document: &Document) -> Result<(), String> {
        let service = &document.services[&member.name];
        let mut mounts = Vec::new();
        for keys in &service.volumes {
            let mut mount = private_mount(keys);
            if let Some(volume) = key_of(keys).and_then(|key| self.shared.get(&key)) {
                mount.source = Source::Shared(volume.clone());
            }
            mounts.push(mount);
        }

        for entry in &service.tmpfs {
            mounts.push(tmpfs_mount(entry)?);
        }
        for secret in &service.secrets {
            let mount = file_mount(secret, &document.secrets, "/run/secrets");
            mounts.push(mount.map_err(|cause| format!("the secret {cause}"))?);
        }
        for config in &service.configs {
            let mount = file_mount(config, &document.configs, "/");
            mounts.push(mount.map_err(|cause| format!("the config {cause}"))?);
        }

        let has_volume = !member.settings.image.config.volumes.is_empty()
            || mounts.iter().any(|mount| matches!(mount.source, Source::Volume));
        let shares = mounts.iter().any(|mount| matches!(mount.source, Source::Shared(_)));
        member.may_initialize &= has_volume && !shares;

        let mut settings = member.settings.clone();
        settings.mounts = mounts;
        member.program = member.program.clone().with_settings("a service", |old| *old = settings);
        Ok(())
    }

    pub(super) fn gaps(&self) -> impl Iterator<Item = String> {
        let line = |subject: &str, names: Vec<&str>| {
            let list = excerpt(names.join(", ").as_bytes());
            (!names.is_empty()).then(|| format!("{subject}: {list}"))
        };

        let volumes = self.contended.iter().map(String::as_str).collect();
        let options = self.ignored_options.iter().map(String::as_str).collect();
        let lines = [
            line("the loss of unsynced writes once another service has used their volume", volumes),
            line("these options of a tmpfs, which have no effect in a run", options),
        ];
        lines.into_iter().flatten()
    }
}

/// Returns whether several containers use a volume during the faults, and one of them may write it. Jobs run before, and a test after.
fn is_contended(uses: &[(&Member, &VolumeMount)]) -> bool {
    let running = || uses.iter().filter(|(member, _)| !member.is_job && !member.is_test);
    let nodes: usize = running().map(|(member, _)| member.hosts.len()).sum();
    nodes > 1 && running().any(|(_, mount)| !mount.read_only)
}

/// Creates a shared volume. As in Docker, a named one starts with the files of the first image that has any there.
fn first_contents(
    key: &VolumeKey,
    uses: &[(&Member, &VolumeMount)],
) -> Result<SharedVolume, String> {
    let create = |(member, mount): &(&Member, &VolumeMount)| {
        // The host's path must not reach a run.
        let name = match key {
            (MountKind::Volume, name) => name.clone(),
            _ => format!("{} of {}", mount.target, member.name),
        };
        SharedVolume::new(name, &member.settings, &private_mount(mount))
            .map_err(|cause| of_service(&member.name, &cause))
    };

    let mut volume = create(&uses[0])?;
    for other in &uses[1..] {
        if volume.is_empty() {
            volume = Some(create(other)?).filter(|it| !it.is_empty()).unwrap_or(volume);
        }
    }
    Ok(volume)
}
