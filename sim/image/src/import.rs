//! The import of an image: the check of its digests, and the merging of its layers.

use std::{
    io::{
        BufReader, Read, {self},
    },
    path::Path,
    time::{Duration, Instant},
};

use harness::low_level::text::excerpt;

use super::{
    archive::{Archive, Blob, Manifest},
    compression::Compression,
    config::Document,
    digest::DigestReader,
    index::Index,
    layer::{Merger, damaged},
};

const MAX_LAYERS: usize = 256;
const READ_BUFFER_BYTES: usize = 128 << 10;

/// A further line of progress needs this much time, and a tenth of the work.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
const PROGRESS_STEPS: u64 = 10;

/// The bytes of the archive that have been read.
struct Progress<'a> {
    /// It takes a line for the user.
    show: &'a dyn Fn(&str),
    total: u64,
    done: u64,
    shown: u64,
    shown_at: Instant,
}

impl Progress<'_> {
    fn add(&mut self, bytes: u64) {
        self.done += bytes;
        if self.done - self.shown > self.total / PROGRESS_STEPS
            && self.shown_at.elapsed() >= PROGRESS_INTERVAL
        {
            (self.show)(&format!("{} of {} MiB", self.done >> 20, self.total.div_ceil(1 << 20)));
            self.shown = self.done;
            self.shown_at = Instant::now();
        }
    }
}

struct ProgressReader<'a, 'b, R>(R, &'a mut Progress<'b>);

impl<R: Read> Read for ProgressReader<'_, '_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        self.1.add(count as u64);
        Ok(count)
    }
}

/// Merges the layers of an image, and stores the contents of its files in a directory, if there is one.
pub(super) fn import(
    archive: &mut Archive,
    manifest: &Manifest,
    directory: Option<&Path>,
    show: &dyn Fn(&str),
) -> Result<Index, String> {
    let digests = Document::parse(&manifest.config)?.rootfs.diff_ids;
    let count = manifest.layers.len();
    if count > MAX_LAYERS {
        return Err(format!("it has more than {MAX_LAYERS} layers"));
    }
    if count != digests.len() {
        return Err(format!("it has {count} layers, but its configuration {}", digests.len()));
    }

    // A missing or short layer should not have to wait for the ones before it.
    let mut total = 0_u64;
    for blob in &manifest.layers {
        total = total.saturating_add(archive.open(blob)?.1);
    }
    show(&format!("{} MiB", total.div_ceil(1 << 20)));

    let mut progress = Progress { show, total, done: 0, shown: 0, shown_at: Instant::now() };
    let mut merger = Merger::new(directory);
    for (number, (blob, digest)) in (1..).zip(manifest.layers.iter().zip(&digests)) {
        let (reader, _) = archive.open(blob)?;
        apply_layer(&mut merger, ProgressReader(reader, &mut progress), blob, digest)
            .map_err(|cause| format!("layer {number} of {count}: {cause}"))?;
    }
    Ok(merger.finish())
}

/// Applies a layer. `digest` is that of its contents without their compression, which covers all that a run depends on.
fn apply_layer(
    merger: &mut Merger<'_>,
    stored: impl Read,
    blob: &Blob,
    digest: &str,
) -> Result<(), String> {
    let mut stored = BufReader::with_capacity(READ_BUFFER_BYTES, stored);
    let compression = Compression::of(&mut stored).map_err(|error| error.to_string())?;

    let mut contents = DigestReader::new(compression.decoder(stored));
    merger.apply(BufReader::with_capacity(READ_BUFFER_BYTES, &mut contents))?;

    let actual = contents.finish();
    if actual != digest {
        let [path, digest] = [&blob.path, digest].map(|text| excerpt(text.as_bytes()));
        return Err(format!("{path} has a wrong digest: {actual} instead of {digest}"));
    }
    Ok(())
}

/// Reads bytes as an archive and as one layer, and stores nothing. Returns the two results.
pub fn read_in_memory(bytes: &[u8]) -> [Result<(), String>; 2] {
    let as_archive = || {
        let mut archive = Archive::of_tar(Box::new(io::Cursor::new(bytes.to_vec())))?;
        let manifest = archive.manifest(None)?.ok_or("it has no image")?;
        import(&mut archive, &manifest, None, &|_| {}).map(drop)
    };

    let as_layer = || {
        let mut source = bytes;
        let compression = Compression::of(&mut source).map_err(damaged)?;
        let mut merger = Merger::new(None);
        merger.apply(compression.decoder(source))?;
        merger.finish();
        Ok(())
    };
    [as_archive(), as_layer()]
}
