//! The resolution of the paths that a program names, and the files at them.

use harness::{
    guest::{InodeKind, Owner},
    low_level::sort,
};
use libc::{S_IFCHR, S_IFDIR, S_IFIFO, S_IFLNK, S_IFREG};
use nix::errno::Errno;
use sim_image::host::aliases::ALIAS_DIRECTORY;

use crate::{
    abi::{AtFlags, Fd, Id, PathPtr, errno_of, is_utf8_path},
    kernel::{
        file::{description::Description, directory::Directory},
        fs::{
            location::{Location, within},
            status::{Entry, Status, inode_number_of},
        },
        routines::system::{process_files::BEHIND_LINK, system_files::SystemFile},
        state::Kernel,
    },
};

/// The maximum number of symbolic links in a path, as on Linux.
const MAX_LINKS: usize = 40;

/// The treatment of a symbolic link that is the last component of a path.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum LastLink {
    Follow,
    Keep,
}

impl From<AtFlags> for LastLink {
    fn from(flags: AtFlags) -> Self {
        if flags.contains(AtFlags::AT_SYMLINK_NOFOLLOW) { Self::Keep } else { Self::Follow }
    }
}

/// The end of a path, as the program has written it.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum PathEnding {
    Name,
    Slash,
    Dot,
    DotDot,
}

impl Kernel {
    /// Returns the path of an open directory.
    pub(crate) fn directory_path(&mut self, fd: Fd) -> Result<String, Errno> {
        let description = self.description(fd)?;
        description.downcast::<Directory>().ok_or(Errno::ENOTDIR)?;
        description.path()?.ok_or(Errno::ENOTDIR)
    }

    /// Resolves a path in the program's memory, relative to a directory.
    pub(crate) fn locate(
        &mut self,
        directory: Fd,
        path: PathPtr,
        last_link: LastLink,
    ) -> Result<Location, Errno> {
        let path = self.load_path(path)?;
        self.resolve(directory, &path, last_link)
    }

    /// Resolves a name that a call adds or removes. Its last component is not followed, even before a slash.
    pub(crate) fn locate_name(
        &mut self,
        directory: Fd,
        path: PathPtr,
    ) -> Result<(Location, PathEnding), Errno> {
        let path = self.load_path(path)?;
        let trimmed = path.trim_end_matches('/');
        let ending = match trimmed.rsplit('/').next() {
            Some(".") => PathEnding::Dot,
            Some("..") => PathEnding::DotDot,
            _ if path.ends_with('/') => PathEnding::Slash,
            _ => PathEnding::Name,
        };

        let path = if trimmed.is_empty() { &path } else { trimmed };
        Ok((self.resolve(directory, path, LastLink::Keep)?, ending))
    }

    fn location_of(&self, resolved: &str) -> Location {
        self.namespace.location_of(if resolved.is_empty() { "/" } else { resolved })
    }

    /// Resolves a path. Its last component need not exist.
    pub(crate) fn resolve(
        &mut self,
        directory: Fd,
        path: &str,
        last_link: LastLink,
    ) -> Result<Location, Errno> {
        let start = match path.chars().next() {
            None => return Err(Errno::ENOENT),
            Some('/') => String::new(),
            Some(_) if directory == Fd::WORKING_DIRECTORY => {
                self.threads.process().directory.absolute()?
            }
            Some(_) => self.directory_path(directory)?,
        };
        let components = |path: &str| {
            Vec::from_iter(path.rsplit('/').filter(|name| !name.is_empty()).map(str::to_owned))
        };

        // `resolved` has no links, so `..` may simply drop its last name. `remaining` is a stack, with the next name on
        // top.
        let mut resolved = start.trim_end_matches('/').to_owned();
        let mut location = self.location_of(&resolved);
        let mut remaining = components(path);
        let mut links = 0;
        while let Some(name) = remaining.pop() {
            // The host checks its own directories when the entire path is used.
            if matches!(location, Location::Own(_)) || name == "." || name == ".." {
                let status = self.status_at(&location)?;
                self.check_searchable(status)?;
            }

            let parent = resolved.len();
            match name.as_str() {
                "." => {}
                ".." if resolved == ALIAS_DIRECTORY && self.namespace.mounts().is_none() => {
                    let aliases = self.namespace.aliases();
                    resolved = aliases.shown(aliases.above_project(2).unwrap_or_default());
                }
                ".." => resolved.truncate(resolved.rfind('/').unwrap_or(0)),
                _ => resolved.extend(["/", &name]),
            }
            location = self.location_of(&resolved);

            // A trailing slash follows even the last link.
            if remaining.is_empty() && last_link == LastLink::Keep && !path.ends_with('/') {
                break;
            }

            // A link's target takes the place of its name, and is resolved in turn.
            let Some(target) = self.link_target(&location) else { continue };
            links += 1;
            if links > MAX_LINKS {
                return Err(Errno::ELOOP);
            }
            resolved.truncate(if target.starts_with('/') { 0 } else { parent });
            location = self.location_of(&resolved);
            remaining.extend(components(&target));
        }

        if last_link == LastLink::Follow || path.ends_with('/') {
            location = self.follow_descriptor_link(location);
        }

        if let Location::Host(path) = &location
            && !is_utf8_path(path)
            && !self.namespace.is_overlaid(path)
        {
            return self.recorder.refuse("a path of the host that is not UTF-8", Errno::EILSEQ);
        }

        // A trailing slash also demands a directory.
        if path.ends_with('/')
            && self.status_at(&location).is_ok_and(|status| status.kind() != S_IFDIR)
        {
            return Err(Errno::ENOTDIR);
        }
        Ok(location)
    }

    /// Moves from the link of a descriptor to its open file, if no path leads to that.
    fn follow_descriptor_link(&mut self, location: Location) -> Location {
        match &location {
            // Making up some other files draws random bytes.
            Location::System(path)
                if path.contains("/fd/")
                    && matches!(self.system_file(path), Some(SystemFile::DescriptorLink(_))) =>
            {
                Location::System(format!("{path}{BEHIND_LINK}"))
            }
            _ => location,
        }
    }

    /// Requires the directory that holds a location. Linux finds that first, so its errors come before all others of a change.
    pub(crate) fn check_directory_of(&mut self, location: &Location) -> Result<(), Errno> {
        let path = location.absolute();
        let parent = &path[..path.rfind('/').unwrap_or(0)];

        // Most directories of these are not made up, although Linux has them.
        if ["/proc", "/sys"].iter().any(|top| within(parent, top).is_some()) {
            return Ok(());
        }
        let status = self.status_at(&self.location_of(parent))?;
        if status.kind() == S_IFDIR { Ok(()) } else { Err(Errno::ENOTDIR) }
    }

    /// Returns the text of a symbolic link, or `None` for anything else.
    pub(crate) fn link_text(&mut self, location: &Location) -> Option<String> {
        let Location::System(path) = location else { return self.link_target(location) };
        match self.system_file(path)? {
            SystemFile::Link(text) | SystemFile::DescriptorLink(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the path to which a symbolic link leads, or `None` for anything else.
    fn link_target(&mut self, location: &Location) -> Option<String> {
        match location {
            Location::Own(own) => match own.volume.status(&own.path).ok()?.kind {
                InodeKind::Symlink(target) => Some(target),
                _ => None,
            },
            Location::Host(path) => self.namespace.host().link_target(path),
            Location::System(path) => match self.system_file(path)? {
                SystemFile::Link(target) => Some(target),
                _ => None,
            },
        }
    }

    /// Describes a location, without following it.
    pub(crate) fn status_at(&mut self, location: &Location) -> Result<Status, Errno> {
        let path = match location {
            Location::Own(own) => return Status::at(own),
            Location::Host(path) => {
                let status =
                    Status::host(path, &self.namespace.host().status(path).map_err(errno_of)?);

                // Git refuses to read a repository of another user.
                let is_overlaid = self.namespace.is_overlaid(path);
                return Ok(if is_overlaid { status.owned_by_user() } else { status });
            }
            Location::System(path) => path,
        };

        let made_up = |mode, length| Ok(Status::made_up(inode_number_of(path), mode, length));
        let status = match self.system_file(path).ok_or(Errno::ENOENT)? {
            SystemFile::Text(text) => made_up(S_IFREG | 0o444, text.len()),
            SystemFile::ThreadName(_, text) => made_up(S_IFREG | 0o644, text.len()),
            SystemFile::ProcessText(_) => made_up(S_IFREG | 0o444, 0),
            SystemFile::Forbidden => return Err(Errno::EACCES),
            SystemFile::Terminal(node) => return Ok(self.terminal_status(node)),
            SystemFile::Directory(_) => made_up(S_IFDIR | 0o555, 0),
            SystemFile::Link(text) | SystemFile::DescriptorLink(text) => {
                made_up(S_IFLNK | 0o777, text.len())
            }
            SystemFile::SdkOutput => made_up(S_IFREG | 0o666, 0),
            SystemFile::TestEvents => made_up(S_IFIFO | 0o666, 0),
            SystemFile::Device(_) => made_up(S_IFCHR | 0o666, 0),
            SystemFile::Descriptor(description) => return self.status_of(&description),
        }?;
        Ok(self.owner_of_made_up(path).map_or(status, |owner| status.or_owned_by(owner)))
    }

    /// Returns the owner of a made-up file: the user of its process, or else in a container root.
    fn owner_of_made_up(&self, path: &str) -> Option<Owner> {
        let id = within(path, "/proc").and_then(|rest| rest.split('/').next()?.parse().ok());
        let attributes = id.and_then(|id| self.threads.attributes_of(id));
        let of_process = attributes.map(|attributes| attributes.credentials.owner());
        of_process.or(self.namespace.mounts().map(|_| (0, 0)))
    }

    /// Describes an open file. A stream belongs to whoever asks.
    pub(crate) fn status_of(&mut self, description: &Description) -> Result<Status, Errno> {
        Ok(description.status()?.or_owned_by(self.credentials_mut().owner()))
    }

    /// Lists a directory. The order of the host's is by name, and that of the node's own is the seed's choice. A made-up one
    /// has its numbers last, and in numeric order, as `/proc` does.
    pub(crate) fn entries_of(&mut self, location: &Location) -> Result<Vec<Entry>, Errno> {
        let own_status = self.status_at(location)?;
        let mut entries = vec![own_status.entry(".".into()), own_status.entry("..".into())];

        let mut names: Vec<String> = match location {
            Location::Own(own) => {
                let listed = own.volume.list(&own.path).map_err(errno_of)?.into_iter();
                entries.extend(listed.map(|(name, status)| {
                    Status::own(own.mount, &own.volume, &status).entry(name)
                }));
                return Ok(entries);
            }
            Location::Host(path) => {
                Vec::from_iter(self.namespace.list_host(path).map_err(errno_of)?)
            }
            Location::System(path) => match self.system_file(path) {
                Some(SystemFile::Directory(names)) => names,
                _ => Vec::new(),
            },
        };

        if matches!(location, Location::System(_)) {
            sort::by_key(&mut names, |name| (name.parse::<Id>().ok(), name.clone()));
        }
        let directory = location.absolute();
        for name in names {
            let child =
                self.namespace.location_of(&format!("{}/{name}", directory.trim_end_matches('/')));
            let status = self.status_at(&child).unwrap_or(Status::made_up(1, 0, 0));
            entries.push(status.entry(name));
        }
        Ok(entries)
    }
}
