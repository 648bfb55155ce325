//! Real file systems in loop-mounted image files. They need root, loop devices and each file system's `mkfs`.

use std::{
    fs::File,
    io::ErrorKind,
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;

/// The image size: enough for every file system tested here.
const IMAGE_BYTES: u64 = 320 << 20;

/// A file system type.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    /// The file system's name.
    pub name: &'static str,
    /// The quiet `mkfs` command.
    mkfs: &'static [&'static str],
    /// The command that makes the file system fail all writes while files are open, or `None` if there is none. The
    /// mount point is appended to it.
    stop: Option<&'static [&'static str]>,
}

/// The file systems to test.
pub const KINDS: [Kind; 3] = [
    Kind {
        name: "ext4",
        mkfs: &["mkfs.ext4", "-q"],
        // Abort as after a disk error. A plain read-only remount fails while a file is open for writing.
        stop: Some(&["mount", "-o", "remount,abort"]),
    },
    Kind {
        name: "xfs",
        mkfs: &["mkfs.xfs", "-q"],
        stop: Some(&["xfs_io", "-x", "-c", "shutdown"]),
    },
    Kind { name: "btrfs", mkfs: &["mkfs.btrfs", "-q"], stop: None },
];

/// A mounted file system image.
pub struct Image {
    kind: Kind,
    directory: TempDir,
}

/// Runs a command with `last` as its last argument, and returns any error as text.
fn run(command: &[&str], last: &Path) -> Result<(), String> {
    let (program, args) = command.split_first().expect("a program");
    let output = Command::new(program).args(args).arg(last).output();
    match output {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(format!("{program}: {}", String::from_utf8_lossy(&output.stderr).trim())),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Err(format!("{program} is not installed"))
        }
        Err(error) => Err(format!("{program}: {error}")),
    }
}

impl Image {
    /// Creates and mounts an empty file system.
    ///
    /// # Errors
    ///
    /// This machine cannot create or mount it.
    pub fn new(kind: Kind) -> Result<Self, String> {
        let image =
            Self { kind, directory: tempfile::tempdir().map_err(|error| error.to_string())? };
        let file = image.directory.path().join("image");
        let made = File::create(&file).and_then(|file| file.set_len(IMAGE_BYTES));
        made.map_err(|error| error.to_string())?;
        std::fs::create_dir(image.path()).map_err(|error| error.to_string())?;
        run(kind.mkfs, &file)?;
        image.mount()?;
        Ok(image)
    }

    fn mount(&self) -> Result<(), String> {
        let file = self.directory.path().join("image").display().to_string();
        run(&["mount", "-o", "loop", &file], &self.path())
    }

    /// Returns the mount point.
    pub fn path(&self) -> PathBuf {
        self.directory.path().join("mounted")
    }

    /// Returns a closure that makes the file system fail all writes, even to open files.
    ///
    /// # Errors
    ///
    /// The file system has no such command.
    pub fn shutdown_fn(&self) -> Result<impl FnOnce() + Send + use<>, String> {
        let stop = self.kind.stop.ok_or("no command forces it to fail while files are open")?;
        let path = self.path();
        Ok(move || run(stop, &path).expect("the shutdown command succeeds"))
    }

    /// Remounts the file system, so that it accepts writes again.
    pub fn remount(&self) {
        run(&["umount"], &self.path()).expect("no file is open");
        self.mount().expect("the remount succeeds");
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        // Fails if the image was never mounted.
        let _ = run(&["umount"], &self.path());
    }
}
