//! The search for an executable on the host, and its check.

use std::{
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
};

use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::shebang::EnvLine;

/// The start of a 64-bit, little-endian ELF file, and the offset and the value of its field for x86-64.
const ELF_MAGIC: &[u8] = b"\x7fELF\x02\x01";
const MACHINE_OFFSET: usize = 18;
const X86_64: [u8; 2] = [62, 0];
/// Debian installs many servers here, and leaves it out of an ordinary user's `PATH`.
const SYSTEM_DIRECTORY: &str = "/usr/sbin";

/// A program's file on the host.
pub struct Executable {
    /// Its absolute path. Links are not resolved, because a program may act on its name.
    pub path: String,
    pub hash: u64,
    /// Its first line, if that lets `env` find the interpreter.
    interpreter: Option<EnvLine>,
}

/// Returns the directories in which a bare name is searched.
pub fn search_path() -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).filter(|directory| directory.is_absolute());
    directories.chain([SYSTEM_DIRECTORY.into()]).collect()
}

pub fn locate(name: &Path) -> Result<PathBuf, String> {
    if name.components().count() > 1 {
        return std::path::absolute(name)
            .map_err(|error| format!("the path {} is invalid: {error}", name.display()));
    }

    let found =
        search_path().into_iter().map(|directory| directory.join(name)).find(|path| path.is_file());
    found.ok_or_else(|| {
        format!("the program {name:?} is in no directory of PATH; install it, or give its path")
    })
}

impl Executable {
    pub fn find(name: &Path) -> Result<Self, String> {
        let path = locate(name)?.into_os_string().into_string();
        let path = path.map_err(|path| format!("the path {} is not UTF-8", path.display()))?;

        let unreadable = |error| {
            format!(
                "failed to read the program {path}: {error}; build or install it, or correct its path"
            )
        };
        if !std::fs::metadata(&path).map_err(unreadable)?.is_file() {
            return Err(format!("the program {path} is not a regular file"));
        }

        let mut file = File::open(&path).map_err(unreadable)?;
        let mut chunk = vec![0; 1 << 16];
        let mut count = file.read(&mut chunk).map_err(unreadable)?;
        if chunk.starts_with(b"\xef\xbb\xbf#!") {
            return Err(format!(
                "Linux cannot run {path}, because a byte order mark precedes its `#!`"
            ));
        }
        let interpreter = EnvLine::parse(&chunk[..count]);
        let first_line = chunk.split(|byte| *byte == b'\n').next().unwrap_or_default();
        if first_line.starts_with(b"#!") && first_line.ends_with(b"\r") && interpreter.is_none() {
            return Err(format!(
                "Linux cannot run {path}, because its lines end with CRLF; save it with LF"
            ));
        }

        let is_native =
            chunk.starts_with(ELF_MAGIC) && chunk[MACHINE_OFFSET..].starts_with(&X86_64);
        if !is_native && !chunk.starts_with(b"#!") {
            return Err(format!(
                "{path} is neither a Linux program for x86-64 nor a script that begins with `#!`"
            ));
        }

        let mut hasher = Xxh3::new();
        while count > 0 {
            hasher.update(&chunk[..count]);
            count = file.read(&mut chunk).map_err(unreadable)?;
        }
        Ok(Self { path, hash: hasher.digest(), interpreter })
    }
}

pub fn shim_advice(path: &str) -> String {
    format!(
        "{path} is a version manager's shim, which runs again at every start and can double the time. Give the path of the \
         real program, or put its directory first in PATH"
    )
}

/// Where the programs of a node are.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum FileSystem {
    #[default]
    Host,
    Image,
}

/// A command whose executable has been found, unless that is in an image.
#[derive(Clone, Debug)]
pub struct CommandLine {
    /// The executable, after its interpreter and the other words of its first line if the user's `PATH` decides that.
    pub program: Vec<String>,
    pub arguments: Vec<String>,
    pub hash: u64,
}

impl CommandLine {
    /// Returns a command of an image. Its node looks for the program, which an earlier command may have made.
    pub fn in_image(program: &str, arguments: Vec<String>) -> Self {
        Self { program: vec![program.into()], arguments, hash: xxh3_64(program.as_bytes()) }
    }

    pub fn resolve(words: &[String], file_system: FileSystem) -> Result<Self, String> {
        let (name, arguments) = words.split_first().ok_or("the command is empty")?;
        if file_system == FileSystem::Image {
            return Ok(Self::in_image(name, arguments.to_vec()));
        }

        let Executable { path, hash, interpreter } = Executable::find(name.as_ref())?;
        let mut program = Vec::new();
        if let Some(line) = interpreter {
            program.extend(line.prefix);
            program.push(Executable::find(line.name.as_ref())?.path);
            program.extend(line.arguments);
        }
        program.push(path);

        Ok(Self { program, arguments: arguments.to_vec(), hash })
    }

    /// Returns the file name of its executable.
    pub fn name(&self) -> &str {
        self.program.last().and_then(|path| path.rsplit('/').next()).unwrap_or_default()
    }
}
