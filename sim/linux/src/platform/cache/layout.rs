//! The mappings of a process that a fork does not copy as a snapshot needs them.

use libc::{MADV_DOFORK, MADV_DONTFORK, MADV_KEEPONFORK, MADV_WIPEONFORK, c_int};
use litemap::LiteMap;

use crate::platform::processes::Handle;

/// A shared mapping of one of the node's files.
pub(super) struct SharedMapping {
    pub(super) start: u64,
    pub(super) length: u64,
    pub(super) access: u64,
    pub(super) may_write: bool,
    pub(super) memory: Handle,
    pub(super) offset: u64,
}

/// A range that a fork would drop or clear.
pub(super) struct AdvisedRange {
    pub(super) start: u64,
    pub(super) length: u64,
    pub(super) advice: c_int,
    pub(super) opposite: c_int,
}

#[derive(Default)]
pub(super) struct MemoryLayout {
    pub(super) shared: Vec<SharedMapping>,
    pub(super) advised: Vec<AdvisedRange>,
    pub(super) private_bytes: usize,
}

impl MemoryLayout {
    /// Reads a process's `smaps`, given the node's memories by their inodes. Returns `None` if a copy of the process would
    /// share memory with the original.
    pub(super) fn parse(smaps: &str, memories: &LiteMap<u64, Handle>) -> Option<Self> {
        let mut layout = Self::default();
        let mut heading = "";
        for line in smaps.lines() {
            if let Some(flags) = line.strip_prefix("VmFlags:") {
                layout.add(heading, flags, memories)?;
            } else if let Some(size) = line.strip_prefix("Anonymous:") {
                layout.private_bytes +=
                    size.trim_end_matches("kB").trim().parse::<usize>().ok()? << 10;
            } else if !line.starts_with(char::is_uppercase) {
                heading = line;
            }
        }
        Some(layout)
    }

    fn add(&mut self, heading: &str, flags: &str, memories: &LiteMap<u64, Handle>) -> Option<()> {
        let hex = |text| u64::from_str_radix(text, 16).ok();
        let has = |flag| flags.split_whitespace().any(|it| it == flag);
        let fields = Vec::from_iter(heading.split_whitespace());
        let [addresses, _access, offset, _device, inode, ref name @ ..] = fields[..] else {
            return None;
        };
        let (start, end) = addresses.split_once('-')?;
        let start = hex(start)?;
        let length = hex(end)? - start;

        for (flag, advice, opposite) in
            [("dc", MADV_DONTFORK, MADV_DOFORK), ("wf", MADV_WIPEONFORK, MADV_KEEPONFORK)]
        {
            self.advised.extend(has(flag).then_some(AdvisedRange {
                start,
                length,
                advice,
                opposite,
            }));
        }

        let is_ours = name.first().is_some_and(|name| name.starts_with("/memfd:"));
        match (memories.get(&inode.parse().ok()?).filter(|_| is_ours), has("ms")) {
            (Some(&memory), true) => {
                let access = (0..)
                    .zip(["rd", "wr", "ex"])
                    .map(|(bit, flag)| u64::from(has(flag)) << bit)
                    .sum();
                self.shared.push(SharedMapping {
                    start,
                    length,
                    access,
                    may_write: has("mw"),
                    memory,
                    offset: hex(offset)?,
                });
            }
            // A private mapping shows later writes to its file, and anonymous shared memory has no file to copy.
            (Some(_), false) => return None,
            (None, true) if has("mw") => return None,
            (None, _) => {}
        }
        Some(())
    }
}
