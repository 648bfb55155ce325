//! The description of an inode.

/// The ids of a user and a group.
pub type Owner = (u32, u32);

/// The kind of an inode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InodeKind {
    /// A regular file.
    File,
    /// A directory.
    Directory,
    /// A symbolic link, with its target.
    Symlink(String),
    /// The address of a Unix socket.
    Socket,
}

/// What `stat` reports of an inode.
#[derive(Clone, Debug)]
pub struct InodeStatus {
    /// The inode's number.
    pub number: u64,
    /// Its kind.
    pub kind: InodeKind,
    /// Its length in bytes.
    pub length: u64,
    /// The number of its names.
    pub links: u64,
    /// Its permission bits, which the volume does not enforce.
    pub mode: u32,
    /// The time of its last change, in microseconds since the Unix epoch.
    pub modified_us: u64,
}

/// The times of an inode, in nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct InodeTimes {
    /// That of its last read.
    pub accessed: i64,
    /// That of the last change to its contents.
    pub modified: i64,
    /// That of the last change to its contents or its attributes.
    pub changed: i64,
}

impl InodeTimes {
    /// Notes a change to the contents.
    pub fn modify(&mut self, now: i64) {
        self.modified = now;
        self.changed = now;
    }
}
