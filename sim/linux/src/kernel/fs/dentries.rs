//! The names of the node's own files that are in use, and the events of inotify that go by them.
//!
//! As in Linux, a *dentry* is one name of a file in one directory. An open file and a working directory each hold
//! theirs, and each dentry holds that of its directory. Three rules of inotify follow from that:
//!
//! - The events of an open file carry the name by which it was opened, even if it has others.
//! - That name follows a rename, and outlives its removal.
//! - A file without names ends its watches only when its dentry is dropped.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::{Rc, Weak},
};

use libc::S_IFDIR;
use nix::errno::Errno;

use super::{
    event_queue::FileEvent,
    location::{Mount, OwnFile, OwnPath},
    status::Status,
    watches::Watches,
};
use crate::abi::InotifyMask;

/// The place of a dentry in the tree.
#[derive(Clone)]
struct Link {
    directory: Rc<Dentry>,
    name: Rc<str>,
}

pub(crate) struct Dentry {
    file: OwnFile,
    is_directory: bool,
    /// The root of a volume has none.
    link: RefCell<Option<Link>>,
    is_removed: Cell<bool>,
    /// Those of its entries that are in use, and have not been removed.
    children: RefCell<BTreeMap<Rc<str>, Weak<Dentry>>>,
    watches: Watches,
}

impl Dentry {
    fn open(path: &OwnPath, watches: &Watches) -> Result<Rc<Self>, Errno> {
        let file = path.open()?;
        Ok(Rc::new(Self {
            is_directory: Status::of(&file)?.kind() == S_IFDIR,
            file,
            link: RefCell::new(None),
            is_removed: Cell::new(false),
            children: RefCell::default(),
            watches: watches.clone(),
        }))
    }

    pub(crate) fn file(&self) -> &OwnFile {
        &self.file
    }

    /// Returns its path, even if its name or a directory above it has been removed.
    pub(crate) fn last_path(&self) -> Option<String> {
        let mut link = self.link.borrow().clone()?;
        let mut rest = link.name.to_string();
        loop {
            if let Ok(directory) = link.directory.file.absolute() {
                return Some(format!("{}/{rest}", directory.trim_end_matches('/')));
            }
            let above = link.directory.link.borrow().clone()?;
            rest = format!("{}/{rest}", above.name);
            link = above;
        }
    }

    fn attach(self: &Rc<Self>, link: Link) {
        link.directory.children.borrow_mut().insert(link.name.clone(), Rc::downgrade(self));
        self.link.replace(Some(link));
    }

    /// Frees its name for another dentry.
    fn detach(&self) {
        if let Some(link) = &*self.link.borrow() {
            link.directory.children.borrow_mut().remove(&link.name);
        }
    }

    fn with_kind(&self, mask: InotifyMask) -> InotifyMask {
        if self.is_directory { mask | InotifyMask::ISDIR } else { mask }
    }

    fn post_to_directory(&self, mask: InotifyMask, cookie: u32, unless: InotifyMask) {
        if let Some(Link { directory, name }) = &*self.link.borrow() {
            let event = FileEvent { cookie, ..FileEvent::of_entry(self.with_kind(mask), name) };
            self.watches.post(directory.file.key, &event, unless);
        }
    }

    fn post_to_file(&self, mask: InotifyMask, unless: InotifyMask) {
        self.watches.post(self.file.key, &FileEvent::new(self.with_kind(mask)), unless);
    }

    /// Reports a change to the attributes or the length of its file.
    pub(crate) fn report_change(&self, mask: InotifyMask) {
        self.post_to_directory(mask, 0, InotifyMask::empty());
        self.post_to_file(mask, InotifyMask::empty());
    }

    /// Reports an operation on an open file. A watch may exclude those that come after the name was removed.
    pub(crate) fn report_use(&self, mask: InotifyMask) {
        let unless =
            if self.is_removed.get() { InotifyMask::EXCL_UNLINK } else { InotifyMask::empty() };
        self.post_to_directory(mask, 0, unless);
        self.post_to_file(mask, unless);
    }

    /// Reports that its file has gained or lost a name.
    pub(crate) fn report_link_count(&self) {
        self.post_to_file(InotifyMask::ATTRIB, InotifyMask::empty());
    }

    pub(crate) fn report_creation(&self) {
        self.post_to_directory(InotifyMask::CREATE, 0, InotifyMask::empty());
    }

    fn mark_removed(&self) {
        self.detach();
        self.is_removed.set(true);
    }

    /// Notes that the volume has removed its name.
    pub(crate) fn remove(self: Rc<Self>) {
        let Some(Link { directory, name }) = self.link.borrow().clone() else { return };
        let event = FileEvent::of_entry(self.with_kind(InotifyMask::DELETE), &name);
        if !self.is_directory {
            self.report_link_count();
        }

        // If nothing else holds it, the file's own watches end before its directory has the event.
        self.mark_removed();
        drop(self);
        directory.watches.post(directory.file.key, &event, InotifyMask::empty());
    }
}

impl Drop for Dentry {
    fn drop(&mut self) {
        let OwnFile { inode, key, .. } = &self.file;
        if !self.is_removed.get() {
            self.detach();
        } else if self.watches.is_watched(*key)
            && inode.status().is_ok_and(|status| status.links == 0)
        {
            self.watches.end_all_on(*key);
        }
    }
}

/// The dentries of a node.
pub(crate) struct Dentries {
    roots: BTreeMap<Mount, Rc<Dentry>>,
    watches: Watches,
    last_cookie: u32,
}

impl Dentries {
    pub(crate) fn new(watches: Watches) -> Self {
        Self { roots: BTreeMap::new(), watches, last_cookie: 0 }
    }

    /// Returns the dentry of a path that exists.
    pub(crate) fn find(&mut self, path: &OwnPath) -> Result<Rc<Dentry>, Errno> {
        let mut prefix = path.with_path(String::new());
        let mut dentry = match self.roots.get(&path.mount) {
            Some(root) => root.clone(),
            None => Dentry::open(&prefix, &self.watches)?,
        };
        self.roots.insert(path.mount, dentry.clone());

        for name in path.path.split_terminator('/') {
            if !prefix.path.is_empty() {
                prefix.path.push('/');
            }
            prefix.path.push_str(name);

            // Another node may have given the name to another file.
            let is_current = |child: &Rc<Dentry>| {
                !path.mount.is_shared() || prefix.open().is_ok_and(|it| it.key == child.file.key)
            };
            let known = dentry.children.borrow().get(name).and_then(Weak::upgrade);
            dentry = match known.filter(is_current) {
                Some(child) => child,
                None => {
                    let child = Dentry::open(&prefix, &self.watches)?;
                    child.attach(Link { directory: dentry, name: name.into() });
                    child
                }
            };
        }
        Ok(dentry)
    }

    /// Notes that the volume has moved a name to a path. `replaced` is the dentry that had that path.
    pub(crate) fn rename(
        &mut self,
        moved: &Rc<Dentry>,
        path: &OwnPath,
        replaced: Option<Rc<Dentry>>,
    ) -> Result<(), Errno> {
        // A rename between two names of one file does nothing.
        if replaced.as_ref().is_some_and(|replaced| replaced.file.key == moved.file.key) {
            return Ok(());
        }
        let link = Link { directory: self.find(&path.parent())?, name: path.name().into() };
        self.last_cookie = self.last_cookie.checked_add(1).unwrap_or(1);

        moved.post_to_directory(InotifyMask::MOVED_FROM, self.last_cookie, InotifyMask::empty());
        moved.detach();
        if let Some(replaced) = &replaced {
            replaced.mark_removed();
        }
        moved.attach(link);
        moved.post_to_directory(InotifyMask::MOVED_TO, self.last_cookie, InotifyMask::empty());

        if let Some(replaced) = &replaced {
            replaced.report_link_count();
        }

        // Like the end of a file, this event never says that it is of a directory.
        self.watches.post(
            moved.file.key,
            &FileEvent::new(InotifyMask::MOVE_SELF),
            InotifyMask::empty(),
        );
        Ok(())
    }
}

/// A working directory. One of the node's own follows a rename.
#[derive(Clone)]
pub(crate) enum Anchor {
    Own(Rc<Dentry>),
    Fixed(String),
}

impl Anchor {
    pub(crate) fn absolute(&self) -> Result<String, Errno> {
        match self {
            Self::Own(directory) => directory.file.absolute(),
            Self::Fixed(path) => Ok(path.clone()),
        }
    }
}
