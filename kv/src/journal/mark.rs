//! The journal's *mark*: a separate file that records the highest batch known to be durable.
//!
//! Each batch vouches for earlier ones, but nothing in the segments vouches for the last batches. If those were lost
//! entirely, the journal would appear to end before them. The mark is written when the journal is idle, when it is
//! closed, after the first batch of each segment, and after each default segment's worth of writes. Writes alternate
//! between two pages, so a torn write leaves the previous value readable.

use std::io::{self, ErrorKind};

use crc32c::crc32c;

use super::{
    disk::{Disk, DiskFile, is_bad_sector},
    format::{MAX_COUNT, PAGE},
};

/// The file name of the mark.
pub const MARK: &str = "mark";

const MAGIC: [u8; 16] = *b"orrery mark\n\0\0\0\0";
const FIELDS: usize = 16 + 8 + 8;

/// The contents of a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marked {
    /// The directory id of its journal.
    pub folder: u64,
    /// All batches up to this number were durable.
    pub upto: u64,
}

/// A mark, open for writing.
#[derive(Debug)]
pub struct Mark<F> {
    file: Option<F>,
    value: Marked,
    /// The page that holds the current value: 0 or 1.
    page: u64,
}

/// Reads the mark of a directory. Returns `None` if it is missing or unreadable, which does not count as corruption.
///
/// # Errors
///
/// The disk fails.
pub fn read(disk: &impl Disk) -> io::Result<Option<Marked>> {
    Ok(find(disk)?.and_then(|(_, found)| found).map(|(marked, _)| marked))
}

type Found<F> = (F, Option<(Marked, u64)>);

fn find<D: Disk>(disk: &D) -> io::Result<Option<Found<D::File>>> {
    let file = match disk.open(MARK) {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut latest: Option<(Marked, u64)> = None;
    let mut unreadable = 0;
    for page in 0..2 {
        let mut bytes = [0; FIELDS + 4];
        let count = match file.read_at(page * PAGE as u64, &mut bytes) {
            // One unreadable page is ignored. Two mean that the disk is failing.
            Err(error) if is_bad_sector(&error) && unreadable == 0 => {
                unreadable += 1;
                continue;
            }
            read => read?,
        };
        let marked = decoded(&bytes[..count]);
        if let Some(marked) = marked.filter(|new| latest.is_none_or(|(old, _)| old.upto < new.upto))
        {
            latest = Some((marked, page));
        }
    }
    Ok(Some((file, latest)))
}

impl<F: DiskFile> Mark<F> {
    /// Opens the mark of a directory. Preallocates the file if there is no valid mark, because the disk may be full
    /// later.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub fn open<D: Disk<File = F>>(disk: &D, directory_id: u64) -> io::Result<Self> {
        let (file, found) = find(disk)?.map_or((None, None), |(file, found)| (Some(file), found));
        let (value, page) = found.unwrap_or((Marked { folder: directory_id, upto: 0 }, 1));
        let mut mark = Self { file, value, page };
        if found.is_none() {
            ignore_disk_full(mark.preallocate(disk))?;
        }
        Ok(mark)
    }

    fn preallocate<D: Disk<File = F>>(&mut self, disk: &D) -> io::Result<()> {
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert(disk.create(MARK)?),
        };
        file.write_at(0, &[0; 2 * PAGE])?;
        file.sync()?;
        disk.sync_names()
    }

    /// Returns the highest batch recorded as durable.
    pub fn upto(&self) -> u64 {
        self.value.upto
    }

    /// Durably records that all batches up to `upto` are durable. The caller must have fsynced them.
    ///
    /// A full disk is not an error: the mark keeps its previous value.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub fn set<D: Disk<File = F>>(&mut self, disk: &D, upto: u64) -> io::Result<()> {
        ignore_disk_full(self.write(disk, upto))
    }

    fn write<D: Disk<File = F>>(&mut self, disk: &D, upto: u64) -> io::Result<()> {
        if self.file.is_none() {
            self.preallocate(disk)?;
        }
        let Some(file) = &self.file else { return Ok(()) };
        let value = Marked { upto, ..self.value };
        let page = 1 - self.page;
        file.write_at(page * PAGE as u64, &encoded(value))?;
        file.sync()?;
        self.value = value;
        self.page = page;
        Ok(())
    }
}

fn ignore_disk_full(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
            Ok(())
        }
        result => result,
    }
}

fn encoded(marked: Marked) -> Vec<u8> {
    let mut page = MAGIC.to_vec();
    page.extend_from_slice(&marked.folder.to_le_bytes());
    page.extend_from_slice(&marked.upto.to_le_bytes());
    page.extend_from_slice(&crc32c(&page).to_le_bytes());
    page.resize(PAGE, 0);
    page
}

fn decoded(page: &[u8]) -> Option<Marked> {
    let (fields, checksum) = page.split_at_checked(FIELDS)?;
    let numbers = fields.strip_prefix(&MAGIC)?;
    let (folder, upto) = numbers.split_at_checked(8)?;
    let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_le_bytes);
    let marked = Marked { folder: number(folder)?, upto: number(upto)? };
    (checksum == crc32c(fields).to_le_bytes() && marked.upto <= MAX_COUNT).then_some(marked)
}
