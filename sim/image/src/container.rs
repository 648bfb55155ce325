//! A container: an image with the settings of one role or command.

use std::{fmt, path::PathBuf, sync::Arc};

use harness::{
    guest::{BaseTree as _, InodeKind, Owner},
    low_level::{sort, text::excerpt},
};

pub use super::voidstar::SDK_FILE;
use super::{Image, config::signal_number, root::Root, user::User};

/// The files of `/etc` that each node gets for its network, unless something is mounted there.
pub const NETWORK_FILES: [&str; 3] = ["hosts", "hostname", "resolv.conf"];

/// The directories that the supervisor makes up.
pub const SYSTEM_DIRECTORIES: [&str; 3] = ["/proc", "/sys", "/dev"];
const SHARED_MEMORY: &str = "/dev/shm";

const MAX_MOUNTS: usize = 100;
const DEFAULT_STOP_SIGNAL: &str = "SIGTERM";

/// A volume that several nodes mount.
pub struct SharedVolume {
    /// Its name, which is unique in the test.
    pub name: String,
    /// It starts with the contents of this directory of a root.
    pub root: Arc<Root>,
    path: String,
    pub directory: u32,
}

impl fmt::Debug for SharedVolume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?} {}", self.name, self.directory, self.root.hash())
    }
}

impl SharedVolume {
    /// Creates a volume that starts with what a container would see at one of its mounts.
    pub fn new(name: String, first: &Settings, mount: &Mount) -> Result<Self, String> {
        let mut root = Root::new(&first.image, &first.excluded);
        let user = first.find_user(&root)?;
        add_mount(&mut root, mount, &user)?;

        let directory = root.make_directory(&mount.target)?;
        Ok(Self { name, root: Arc::new(root), path: mount.target.clone(), directory })
    }

    pub fn is_empty(&self) -> bool {
        self.root.names(self.directory).is_empty()
    }
}

/// What a container sees at a mount.
#[derive(Clone, Debug)]
pub enum Source {
    /// A volume of its own, which starts with the image's files at that path.
    Volume,
    /// A file or a directory of the host. Changes stay on the node's disk.
    Bind(PathBuf),
    /// A file that everyone can read, such as a secret.
    File(Vec<u8>),
    Tmpfs(Access),
    Shared(Arc<SharedVolume>),
}

/// The owner and the mode of a directory.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Access {
    pub owner: Owner,
    pub mode: u32,
}

impl Access {
    /// That of a tmpfs without options, in which every user may create files.
    pub const TMPFS: Self = Self { owner: (0, 0), mode: 0o1777 };
}

#[derive(Clone, Debug)]
pub struct Mount {
    pub target: String,
    pub source: Source,
    pub is_read_only: bool,
}

/// An image, and what a user has set in place of its defaults.
#[derive(Clone, Debug)]
pub struct Settings {
    pub image: Arc<Image>,
    pub entrypoint: Option<Vec<String>>,
    pub user: Option<String>,
    pub further_groups: Vec<String>,
    pub directory: Option<String>,
    pub stop_signal: Option<String>,
    pub mounts: Vec<Mount>,
    /// The paths of the host that no mount shows. They pass through no link.
    pub excluded: Vec<PathBuf>,
    /// Whether process 1 is an init, and not the program.
    pub has_init: bool,
    /// Whether a read of its standard input waits forever, instead of finding the end.
    pub has_open_input: bool,
    pub is_read_only: bool,
}

/// The storage of a mount.
pub enum Storage {
    Disk,
    Memory(Access),
    Shared(Arc<SharedVolume>),
}

/// Saved scenarios have hashes of this, without the default access.
impl fmt::Debug for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk => f.write_str("Disk"),
            Self::Memory(Access::TMPFS) => f.write_str("Memory"),
            Self::Memory(access) => write!(f, "Memory({access:?})"),
            Self::Shared(volume) => write!(f, "Shared({volume:?})"),
        }
    }
}

#[derive(Debug)]
pub struct MountPoint {
    /// It is absolute, and passes through no link. That of the root is empty.
    pub path: String,
    pub storage: Storage,
    pub is_read_only: bool,
}

pub struct Container {
    pub image: Arc<Image>,
    pub root: Arc<Root>,
    /// One follows those that contain it.
    pub mounts: Vec<MountPoint>,
    pub user: User,
    pub directory: String,
    pub stop_signal: i32,
    pub has_init: bool,
    pub has_open_input: bool,
}

/// It has all that decides a run, and no path of the host.
impl fmt::Debug for Container {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { image, root, mounts, user, directory, stop_signal, has_init, has_open_input } =
            self;
        (image, root.hash(), mounts, user, directory, stop_signal, has_init, has_open_input).fmt(f)
    }
}

fn add_mount(root: &mut Root, mount: &Mount, user: &User) -> Result<(), String> {
    let target = &mount.target;
    match &mount.source {
        Source::Volume => root.restore_directory(target),
        Source::Shared(_) => root.make_directory(target).map(drop),
        // The host's user would differ between machines. The container's can use the files, as a developer's own.
        Source::Bind(source) => root.mount(target, source, (user.id, user.group)),
        Source::File(bytes) => root.add_file(target, bytes, 0o444),
        Source::Tmpfs(_) => root.add_empty_directory(target, (0, 0)),
    }
}

impl Settings {
    pub fn new(image: Arc<Image>) -> Self {
        Self {
            image,
            entrypoint: None,
            user: None,
            further_groups: Vec::new(),
            directory: None,
            stop_signal: None,
            mounts: Vec::new(),
            excluded: Vec::new(),
            has_init: false,
            has_open_input: false,
            is_read_only: false,
        }
    }

    /// Returns the entrypoint, and the arguments that follow it if the user gives none.
    pub fn default_words(&self) -> (&[String], &[String]) {
        match &self.entrypoint {
            Some(entrypoint) => (entrypoint, &[]),
            None => (&self.image.config.entrypoint, &self.image.config.cmd),
        }
    }

    /// Returns the working directory.
    pub fn directory(&self) -> &str {
        self.directory.as_ref().unwrap_or(&self.image.config.working_dir)
    }

    fn find_user(&self, root: &Root) -> Result<User, String> {
        User::find(
            root,
            self.user.as_ref().unwrap_or(&self.image.config.user),
            &self.further_groups,
        )
    }

    /// Returns its mounts with the image's volumes. One follows those that contain it.
    fn all_mounts(&self) -> Result<Vec<Mount>, String> {
        let volume = |target: &String| Mount {
            target: format!("/{}", target.trim_start_matches('/')),
            source: Source::Volume,
            is_read_only: false,
        };
        let mut mounts: Vec<Mount> = self.image.config.volumes.keys().map(volume).collect();
        mounts.extend_from_slice(&self.mounts);
        if mounts.len() > MAX_MOUNTS {
            return Err(format!("it has more than {MAX_MOUNTS} mounts and volumes"));
        }

        sort::by_key(&mut mounts, |mount| {
            mount.target.split('/').filter(|it| !it.is_empty()).count()
        });
        Ok(mounts)
    }

    pub fn build(&self) -> Result<Container, String> {
        let mut root = Root::new(&self.image, &self.excluded);
        let user = self.find_user(&root)?;
        for directory in SYSTEM_DIRECTORIES {
            root.add_empty_directory(directory, (0, 0))?;
        }
        root.add_file("/.dockerenv", &[], 0o755)?;
        for name in NETWORK_FILES {
            root.remove("/etc", name)?;
        }

        let mut points = vec![
            MountPoint {
                path: String::new(),
                storage: Storage::Disk,
                is_read_only: self.is_read_only,
            },
            MountPoint {
                path: SHARED_MEMORY.into(),
                storage: Storage::Memory(Access::TMPFS),
                is_read_only: false,
            },
        ];
        for mount in self.all_mounts()? {
            let target = excerpt(mount.target.as_bytes());
            let point = mount_at(&mut root, &mount, &user)
                .map_err(|cause| format!("the mount at {target}: {cause}"))?;
            points.extend(point);
        }
        sort::by_key(&mut points, |point| point.path.len());
        root.add_sdk_library()?;

        let directory = root.resolve(self.directory())?;
        root.make_directory(&directory)
            .map_err(|cause| format!("its working directory: {cause}"))?;

        let stop_signal = self.stop_signal.as_ref().unwrap_or(&self.image.config.stop_signal);
        let stop_signal = if stop_signal.is_empty() { DEFAULT_STOP_SIGNAL } else { stop_signal };
        Ok(Container {
            image: self.image.clone(),
            root: Arc::new(root),
            mounts: points,
            user,
            directory,
            stop_signal: signal_number(stop_signal)?,
            has_init: self.has_init,
            has_open_input: self.has_open_input,
        })
    }
}

/// Adds a mount to a root, and returns its point unless every node has that anyway.
fn mount_at(root: &mut Root, mount: &Mount, user: &User) -> Result<Option<MountPoint>, String> {
    if !mount.target.starts_with('/') {
        return Err("its path must be absolute".into());
    }
    let path = root.resolve(&mount.target)?;
    if path == SHARED_MEMORY && !matches!(mount.source, Source::Shared(_)) {
        return Ok(None);
    }
    let top = path.split('/').nth(1).unwrap_or_default();
    if top.is_empty() || SYSTEM_DIRECTORIES.contains(&&*format!("/{top}")) {
        return Err("nothing can be mounted at /, or in /proc, /sys or /dev".into());
    }

    add_mount(root, mount, user)?;
    let storage = match &mount.source {
        Source::Volume | Source::Bind(_) | Source::File(_) => Storage::Disk,
        Source::Tmpfs(access) => Storage::Memory(*access),
        Source::Shared(volume) => Storage::Shared(volume.clone()),
    };
    Ok(Some(MountPoint { path, storage, is_read_only: mount.is_read_only }))
}

/// An entry of a directory of a container.
pub struct Listed {
    pub name: String,
    pub is_directory: bool,
    pub is_executable: bool,
}

impl Container {
    /// Returns the root and the path in that which have the first contents of a path.
    fn origin(&self, path: &str) -> Option<(&Root, String)> {
        let path = self.root.resolve(path).ok()?;
        let contains =
            |point: &&MountPoint| format!("{path}/").starts_with(&format!("{}/", point.path));
        match self.mounts.iter().rev().find(contains) {
            Some(MountPoint { path: point, storage: Storage::Shared(volume), .. }) => {
                Some((&volume.root, format!("{}{}", volume.path, &path[point.len()..])))
            }
            _ => Some((&self.root, path)),
        }
    }

    /// Lists a directory as it is at the start, and follows its links. One that is missing is empty.
    pub fn list(&self, path: &str) -> Vec<Listed> {
        let describe = |name: String| {
            let (root, path) = self.origin(&format!("{path}/{name}"))?;
            let inode = root.inode(root.find(&path)?);
            let is_directory = inode.kind == InodeKind::Directory;
            Some(Listed {
                name,
                is_directory,
                is_executable: !is_directory && inode.mode & 0o111 != 0,
            })
        };

        let names = self.origin(path).and_then(|(root, path)| Some(root.names(root.find(&path)?)));
        names.unwrap_or_default().into_iter().filter_map(describe).collect()
    }
}
