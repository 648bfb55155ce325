//! A form of `/proc/PID/maps` that does not depend on the history of the real process.
//!
//! Linux joins adjacent areas that are alike, but not if a fork has copied one of them. A snapshot is a fork, so its copy lists a heap
//! that has grown in two lines, where a cold start has one.

use std::{fmt, ops::Range};

/// A line of `maps`.
struct Area<'a> {
    addresses: Range<u64>,
    access: &'a str,
    offset: u64,
    /// The device, the inode and the name.
    source: &'a str,
}

impl<'a> Area<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let number = |digits| u64::from_str_radix(digits, 16).ok();
        let mut fields = line.splitn(4, ' ');
        let (start, end) = fields.next()?.split_once('-')?;
        Some(Self {
            addresses: number(start)?..number(end)?,
            access: fields.next()?,
            offset: number(fields.next()?)?,
            source: fields.next()?,
        })
    }

    fn continues(&self, earlier: &Self) -> bool {
        let is_file = self.source.contains('/');
        let length = earlier.addresses.end - earlier.addresses.start;
        self.addresses.start == earlier.addresses.end
            && (self.access, self.source) == (earlier.access, earlier.source)
            && (!is_file || self.offset == earlier.offset + length)
    }
}

impl fmt::Display for Area<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { addresses: Range { start, end }, access, offset, source } = self;
        writeln!(f, "{start:08x}-{end:08x} {access} {offset:08x} {source}")
    }
}

/// Joins each area with the next, if that continues it.
pub(crate) fn joined_maps(maps: &str) -> Option<String> {
    let mut areas: Vec<Area<'_>> = Vec::new();
    for line in maps.lines() {
        let area = Area::parse(line)?;
        match areas.last_mut() {
            Some(last) if area.continues(last) => last.addresses.end = area.addresses.end,
            _ => areas.push(area),
        }
    }
    Some(areas.iter().map(Area::to_string).collect())
}
