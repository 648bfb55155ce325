//! The memory that a core file holds: all that a debugger cannot find in a file of the host.

use std::{fs::File, io, os::unix::fs::FileExt as _};

use libc::{PF_R, PF_W, PF_X};
use zerocopy::IntoBytes as _;

use crate::{abi::PAGE_BYTES, platform::ptrace::RealThread};

/// The bits of an entry of `pagemap` for a page in memory, and for one in swap.
const USED_PAGE: u64 = 0b11 << 62;
const ZEROS: [u8; PAGE_BYTES as usize] = [0; _];

pub(super) struct CoreMapping {
    pub(super) start: u64,
    pub(super) length: u64,
    /// The flags of its ELF segment.
    pub(super) access: u32,
    pub(super) offset: u64,
    pub(super) inode: u64,
    name: String,
    /// The length of the first part, which the core holds.
    pub(super) saved_bytes: u64,
}

/// Returns whether the name of a file in `/proc` leads to it. That of one of the node's own files does not.
pub(in crate::platform) fn is_host_file(name: &str) -> bool {
    name.starts_with('/') && !name.ends_with(" (deleted)")
}

/// Lists the mappings of a process, without those that cannot be read or have `MADV_DONTDUMP`.
pub(super) fn list_mappings(process: RealThread) -> io::Result<Vec<CoreMapping>> {
    let smaps = process.proc_file("smaps")?;
    let mut mappings = Vec::new();
    let mut heading = "";
    let mut is_changed = false;

    // Each entry begins with a line of `maps`, and ends with its flags.
    for line in smaps.lines() {
        match line.split_once(':') {
            _ if !line.starts_with(char::is_uppercase) => {
                heading = line;
                is_changed = false;
            }
            Some(("Anonymous" | "Swap", size)) => is_changed |= size.trim() != "0 kB",
            Some(("VmFlags", flags)) if flags.contains(" rd") && !flags.contains(" dd") => {
                let mut mapping = CoreMapping::parse(heading).ok_or(io::ErrorKind::InvalidData)?;
                mapping.saved_bytes = mapping.needed_bytes(process, is_changed);
                mappings.push(mapping);
            }
            _ => {}
        }
    }
    Ok(mappings)
}

impl CoreMapping {
    fn parse(line: &str) -> Option<Self> {
        let hex = |text| u64::from_str_radix(text, 16).ok();
        let fields = Vec::from_iter(line.splitn(6, ' ').map(str::trim));
        let [addresses, access, offset, _device, inode, name] = fields[..] else { return None };
        let (start, end) = addresses.split_once('-')?;
        let flag = |letter, flag| if access.contains(letter) { flag } else { 0 };

        Some(Self {
            start: hex(start)?,
            length: hex(end)? - hex(start)?,
            access: PF_R | flag('w', PF_W) | flag('x', PF_X),
            offset: hex(offset)?,
            inode: inode.parse().ok()?,
            name: name.into(),
            saved_bytes: 0,
        })
    }

    pub(super) fn host_file(&self) -> Option<&str> {
        is_host_file(&self.name).then_some(&self.name)
    }

    /// Returns whether its pages are zeros until this process writes them.
    fn is_anonymous(&self) -> bool {
        self.inode == 0 && self.name != "[vdso]"
    }

    fn needed_bytes(&self, process: RealThread, is_changed: bool) -> u64 {
        if self.is_anonymous() {
            if is_changed { self.length } else { 0 }
        } else if is_changed || self.host_file().is_none() {
            self.readable_bytes(process)
        } else if self.offset == 0 {
            // The first page has the build id, by which a debugger checks the file.
            PAGE_BYTES
        } else {
            0
        }
    }

    /// Finds the end of its file by bisection. Databases map gigabytes beyond that.
    fn readable_bytes(&self, process: RealThread) -> u64 {
        let mut pages = 0..self.length / PAGE_BYTES;
        while !pages.is_empty() {
            let middle = pages.start.midpoint(pages.end);
            if process.read_value::<u8>(self.start + middle * PAGE_BYTES).is_ok() {
                pages.start = middle + 1;
            } else {
                pages.end = middle;
            }
        }
        pages.start * PAGE_BYTES
    }

    /// Writes its saved part to a file at `position`. Pages of zeros and guard pages stay holes.
    pub(super) fn save(&self, process: RealThread, core: &File, position: u64) -> io::Result<()> {
        // Without `pagemap`, each page is read.
        let mut entries = vec![USED_PAGE; (self.saved_bytes / PAGE_BYTES) as usize];
        if self.is_anonymous()
            && let Ok(pagemap) = File::open(format!("/proc/{}/pagemap", process.0))
        {
            let first = self.start / PAGE_BYTES * size_of::<u64>() as u64;
            pagemap.read_exact_at(entries.as_mut_bytes(), first)?;
        }

        let mut page = ZEROS;
        for (offset, entry) in (0..).step_by(page.len()).zip(entries) {
            if entry & USED_PAGE != 0
                && process.read_into(self.start + offset, &mut page).is_ok()
                && page != ZEROS
            {
                core.write_all_at(&page, position + offset)?;
            }
        }
        Ok(())
    }
}
