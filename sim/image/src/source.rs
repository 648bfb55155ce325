//! The search for the image that a user has named.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    env,
    fs::{
        File, {self},
    },
    io::{BufReader, Read},
    path::{Path, PathBuf},
    sync::Arc,
};

use harness::low_level::{
    sort,
    text::{excerpt, print_stderr},
};

use super::{
    archive::Archive,
    compression::Compression,
    digest::digest_of,
    layer::{MAX_GIBIBYTES, write_stored},
    store::{Image, Store, show_progress},
    tools::{
        Pull, {self},
    },
};
use crate::text::file_name;

/// The variable that names the archives in which all names are looked up.
const ARCHIVES_VARIABLE: &str = "ORRERY_SIM_IMAGES";

/// The prefixes with which skopeo and podman name a file. `:NAME` may follow its path.
const TRANSPORTS: [&str; 3] = ["oci:", "oci-archive:", "docker-archive:"];
const EXTENSIONS: [&str; 4] = [".tar", ".tar.gz", ".tgz", ".tar.zst"];

/// Only the manifest of a registry shows that an image has a digest, and a tag may have moved since it was pinned.
const PIN_ADVICE: &str = ". No image there is known to have that digest, which `docker save` records only with the containerd store. \
    Save it with `skopeo copy --all --preserve-digests docker://NAME@DIGEST oci:DIRECTORY`, or name it without the digest";

/// Where a test finds its images.
pub struct Sources {
    /// The directory at which relative paths start.
    base: PathBuf,
    /// An archive, a layout or a directory of archives. With this, no tool is called.
    archives: Option<PathBuf>,
    found: RefCell<BTreeMap<String, Arc<Image>>>,
}

fn is_archive_name(path: &str) -> bool {
    EXTENSIONS.iter().any(|extension| path.to_ascii_lowercase().ends_with(extension))
}

/// Returns the path of a reference and the name within that, unless it is only a name.
fn split_path(reference: &str) -> Option<(&str, Option<&str>)> {
    if let Some(rest) = TRANSPORTS.iter().find_map(|prefix| reference.strip_prefix(prefix)) {
        return Some(rest.split_once(':').map_or((rest, None), |(path, name)| (path, Some(name))));
    }
    (reference.starts_with(['.', '/']) || is_archive_name(reference)).then_some((reference, None))
}

impl Sources {
    /// The variable overrides `archives`, which is relative to `base`.
    pub fn new(base: &Path, archives: Option<&Path>) -> Self {
        let of_variable = env::var_os(ARCHIVES_VARIABLE).filter(|path| !path.is_empty());
        let archives = of_variable.map(PathBuf::from).or(archives.map(|path| base.join(path)));
        Self { base: base.into(), archives, found: RefCell::default() }
    }

    pub fn has_archives(&self) -> bool {
        self.archives.is_some()
    }

    /// Finds the image at a path or with a name, and pulls it if necessary.
    pub fn find(&self, reference: &str) -> Result<Arc<Image>, String> {
        self.find_with(reference, Pull::IfMissing)
    }

    /// Finds an image that the user builds. A registry's image of that name would be a stranger's.
    pub fn find_built(&self, reference: &str) -> Result<Arc<Image>, String> {
        self.find_with(reference, Pull::Never)
    }

    fn find_with(&self, reference: &str, pull: Pull) -> Result<Arc<Image>, String> {
        if let Some(image) = self.found.borrow().get(reference) {
            return Ok(image.clone());
        }

        let image = match (split_path(reference), &self.archives) {
            (Some((path, name)), _) => find_in(&[self.base.join(path)], name),
            (None, Some(archives)) => find_in(&list_archives(archives), Some(reference)),
            (None, None) => tools::fetch(reference, pull),
        };
        let image = image
            .map_err(|cause| format!("the image {}: {cause}", excerpt(reference.as_bytes())))?;
        self.found.borrow_mut().insert(reference.into(), image.clone());
        Ok(image)
    }
}

/// Returns the archives in a directory that is not itself one, or else the path.
fn list_archives(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut archives: Vec<_> = entries
        .filter(|path| is_archive_name(&path.to_string_lossy()) || Archive::is_layout(path))
        .collect();
    sort::ascending(&mut archives);

    if archives.is_empty() || Archive::is_layout(path) { vec![path.into()] } else { archives }
}

/// Looks for an image in each archive in turn.
fn read_first(paths: &[PathBuf], name: Option<&str>) -> Result<Finding, String> {
    let mut names = Vec::new();
    for path in paths {
        // Without a name, the user has given this very path.
        let place = name.map(|_| format!("{}: ", file_name(path))).unwrap_or_default();
        match read(path, name).map_err(|cause| format!("{place}{cause}"))? {
            Finding::Image(image) => return Ok(Finding::Image(image)),
            Finding::OtherNames(others) => names.extend(others),
        }
    }
    Ok(Finding::OtherNames(names))
}

fn find_in(paths: &[PathBuf], name: Option<&str>) -> Result<Arc<Image>, String> {
    let mut names = match read_first(paths, name)? {
        Finding::Image(image) => return Ok(image),
        Finding::OtherNames(names) => names,
    };

    let place = match paths {
        [only] => only,
        _ => paths[0].parent().unwrap_or(&paths[0]),
    };
    names.dedup();
    let names = if names.is_empty() { "no named image".into() } else { names.join(", ") };
    let advice = if name.is_some_and(|name| name.contains('@')) { PIN_ADVICE } else { "" };
    Err(format!(
        "it is not in {}, which has {}{advice}",
        file_name(place),
        excerpt(names.as_bytes())
    ))
}

enum Finding {
    Image(Arc<Image>),
    OtherNames(Vec<String>),
}

/// Looks for an image in an archive, and imports it unless the store has it.
fn read(path: &Path, name: Option<&str>) -> Result<Finding, String> {
    let unreadable = |error| format!("cannot read it: {error}");
    let metadata = path.metadata().map_err(unreadable)?;
    let shown =
        name.map_or_else(|| file_name(path.file_name().unwrap_or_default().as_ref()), From::from);

    let mut archive = if metadata.is_dir() {
        Archive::Directory(path.into())
    } else if metadata.is_file() {
        let mut file = BufReader::new(File::open(path).map_err(unreadable)?);
        let compression = Compression::of(&mut file).map_err(unreadable)?;
        if compression != Compression::None {
            // Its digest shows only after a pass over all of it, so the file's status stands for that.
            let status = (path.canonicalize().ok(), metadata.len(), metadata.modified().ok());
            let key = format!("{name:?} in {status:?}");
            return read_compressed(compression.decoder(file), &key, name, &shown);
        }
        Archive::of_tar(Box::new(file))?
    } else {
        return Err("it is neither a file nor a directory".into());
    };

    let Some(manifest) = archive.manifest(name)? else {
        return archive.names().map(Finding::OtherNames);
    };
    let store = Store::of_user()?;
    match store.load(&digest_of(&manifest.config)) {
        Some(image) => Ok(Finding::Image(image)),
        None => store
            .writer()?
            .import(&mut archive, &manifest, show_progress(&shown))
            .map(Finding::Image),
    }
}

fn read_compressed(
    contents: impl Read,
    key: &str,
    name: Option<&str>,
    shown: &str,
) -> Result<Finding, String> {
    let store = Store::of_user()?;
    if let Some(image) = store.load_alias(key) {
        return Ok(Finding::Image(image));
    }

    let writer = store.writer()?;
    print_stderr(&format!("decompressing the archive of {}", excerpt(shown.as_bytes())));
    let max_bytes = MAX_GIBIBYTES << 30;
    if write_stored(&writer.staging_file(), &mut contents.take(max_bytes + 1))? > max_bytes {
        return Err(format!("its contents exceed {MAX_GIBIBYTES} GiB"));
    }

    let file = File::open(writer.staging_file()).map_err(|error| error.to_string())?;
    let mut archive = Archive::of_tar(Box::new(file))?;
    let Some(manifest) = archive.manifest(name)? else {
        return archive.names().map(Finding::OtherNames);
    };
    let image = writer.import(&mut archive, &manifest, show_progress(shown))?;
    writer.add_alias(key, &image).map(|()| Finding::Image(image))
}
