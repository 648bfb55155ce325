//! The resolution of the paths that a program names.

use std::io::{self, ErrorKind};

use harness::guest::{InodeKind, ROOT};
use libc::*;
use nix::errno::Errno;

use super::{
    namespace::{Location, OwnPath, absolute, errno_of},
    object::Object,
    state::Supervisor,
    system_files::SystemFile,
};

/// The maximum number of symbolic links in a path, as on Linux.
const MAX_LINKS: usize = 40;

impl Supervisor {
    /// Returns the path of an open file or directory.
    pub(super) fn path_of(&mut self, fd: c_int) -> Result<Option<String>, Errno> {
        let description = self.description(fd)?;
        if let Some(file) = description.own_file() {
            return Ok(Some(absolute(file.key.mount, &file.inode.path().map_err(errno_of)?)));
        }
        Ok(match &*description.object.borrow() {
            Object::Directory(directory) => Some(directory.location.absolute()),
            Object::HostFile { path, .. } => Some(path.clone()),
            _ => None,
        })
    }

    /// Resolves a path in the program's memory, relative to a directory's descriptor.
    pub(super) fn locate(
        &mut self,
        directory: c_int,
        address: u64,
        follows: bool,
    ) -> Result<Location, Errno> {
        let path = self.load_path(address)?;
        self.resolve(directory, &path, follows)
    }

    /// Resolves a path. Its last component need not exist, and is followed only if `follows` says so.
    pub(super) fn resolve(
        &mut self,
        directory: c_int,
        path: &str,
        follows: bool,
    ) -> Result<Location, Errno> {
        let start = match path.chars().next() {
            None => return Err(Errno::ENOENT),
            Some('/') => String::new(),
            Some(_) if directory == AT_FDCWD => self.process().directory.clone(),
            Some(_) => self.path_of(directory)?.ok_or(Errno::ENOTDIR)?,
        };
        let components = |path: &str| {
            Vec::from_iter(path.rsplit('/').filter(|name| !name.is_empty()).map(str::to_owned))
        };

        // `resolved` has no links, so `..` may simply drop its last name. `remaining` is a stack, with the next name on
        // top.
        let mut resolved = start.trim_end_matches('/').to_owned();
        let mut remaining = components(path);
        let mut links = 0;
        while let Some(name) = remaining.pop() {
            let parent = resolved.len();
            match name.as_str() {
                "." => continue,
                ".." if !resolved.is_empty()
                    && self.status_at(&self.namespace.location_of(&resolved))?.kind()
                        != S_IFDIR =>
                {
                    return Err(Errno::ENOTDIR);
                }
                ".." => {
                    resolved.truncate(resolved.rfind('/').unwrap_or(0));
                    continue;
                }
                _ => resolved.extend(["/", &name]),
            }

            // A trailing slash follows even the last link.
            if remaining.is_empty() && !follows && !path.ends_with('/') {
                break;
            }

            // A link's target takes the place of its name, and is resolved in turn.
            let location = self.namespace.location_of(&resolved);
            let Some(target) = self.link_target(&location) else { continue };
            links += 1;
            if links > MAX_LINKS {
                return Err(Errno::ELOOP);
            }
            resolved.truncate(if target.starts_with('/') { 0 } else { parent });
            remaining.extend(components(&target));
        }

        // A trailing slash also demands a directory.
        let location =
            self.namespace.location_of(if resolved.is_empty() { "/" } else { &resolved });
        if path.ends_with('/')
            && self.status_at(&location).is_ok_and(|status| status.kind() != S_IFDIR)
        {
            return Err(Errno::ENOTDIR);
        }
        Ok(location)
    }

    /// Returns the target of a symbolic link, or `None` for anything else.
    pub(super) fn link_target(&mut self, location: &Location) -> Option<String> {
        match location {
            Location::Own(own) => match own.volume.status(&own.path).ok()?.kind {
                InodeKind::Symlink(target) => Some(target),
                _ => None,
            },
            Location::Host(path) => self.host_link_target(path),
            Location::System(path) => match self.system_file(path)? {
                SystemFile::Link(target) => Some(target),
                _ => None,
            },
        }
    }

    /// Reads a link of the host through a cache, because the dynamic loader walks the same directories for each library.
    fn host_link_target(&mut self, path: &str) -> Option<String> {
        const MAX_CACHED_PATHS: usize = 4_096;
        if let Some(target) = self.host_links.get(path) {
            return target.clone();
        }

        let target = std::fs::read_link(path).ok();
        let target = target.and_then(|target| target.into_os_string().into_string().ok());
        if self.host_links.len() < MAX_CACHED_PATHS {
            self.host_links.insert(path.to_owned(), target.clone());
        }
        target
    }

    /// Requires a location that the program may change, and reports any other.
    pub(super) fn own(&mut self, location: Location) -> Result<OwnPath, Errno> {
        match location {
            Location::Own(own) => Ok(own),
            other => self.refuse(
                format_args!("a change to {}, which is outside {ROOT}", other.absolute()),
                Errno::EROFS,
            ),
        }
    }

    /// Converts the error of a change to a volume. One of the simulation's limits fails the run.
    pub(super) fn changed<T>(&mut self, result: io::Result<T>) -> Result<T, Errno> {
        match result {
            Err(error)
                if matches!(error.kind(), ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge) =>
            {
                self.exceed(format!("fills its disk: {error}. Configure smaller files"))
            }
            result => result.map_err(errno_of),
        }
    }
}
