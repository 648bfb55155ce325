//! The DWARF of a file, wherever its build has put that.
//!
//! | Build | Place |
//! | --- | --- |
//! | `-g`, `-gz=zlib`, `-gz=zstd` | The file's own sections |
//! | A distribution's debug package | `/usr/lib/debug/.build-id`, under the file's build id |
//! | `objcopy --add-gnu-debuglink` | The named file: beside this one, in `.debug` there, or under `/usr/lib/debug` |
//! | `-gsplit-dwarf` | The functions of each unit are in a `.dwp` beside the file, or in the unit's `.dwo` |
//!
//! These are the places in which GDB looks. A file of another build would name wrong lines, so each must have the expected id or checksum.

use std::{cell::OnceCell, io::Read as _, path::Path, rc::Rc, sync::Arc};

use addr2line::{Context, FrameIter, LookupContinuation as _, LookupResult, SplitDwarfLoad};
use data_encoding::HEXLOWER;
use flate2::{Crc, read::ZlibDecoder};
use gimli::{Dwarf, DwarfPackage, EndianRcSlice, LittleEndian, Reader as _};
use object::{CompressionFormat, Object as _, ObjectSection as _};
use ruzstd::decoding::StreamingDecoder;

use super::elf::Elf;

/// The maximum size of a section once it is decompressed. It bounds the memory that a corrupt one takes.
const MAX_SECTION_BYTES: u64 = 1 << 30;
const SYSTEM_DIRECTORY: &str = "/usr/lib/debug";

type Section = EndianRcSlice<LittleEndian>;

/// The way to the files that a module refers to.
#[derive(Clone, Copy)]
pub(crate) struct DebugFiles<'a> {
    /// The path of the module.
    pub(crate) path: &'a str,
    pub(crate) read: &'a dyn Fn(&str) -> Option<Vec<u8>>,
}

impl DebugFiles<'_> {
    /// Finds no file.
    pub(crate) const NONE: Self = Self { path: "", read: &|_| None };

    fn directory(&self) -> &str {
        self.path.rsplit_once('/').map_or(".", |(directory, _)| directory)
    }

    /// Returns the file to which a module's DWARF has been moved, unless it has its own.
    pub(super) fn separate(&self, elf: &Elf<'_>) -> Option<Vec<u8>> {
        if elf.section_by_name(".debug_info").is_some() {
            return None;
        }
        self.by_build_id(elf).or_else(|| self.by_link(elf))
    }

    fn by_build_id(&self, elf: &Elf<'_>) -> Option<Vec<u8>> {
        let digits = HEXLOWER.encode(elf.build_id().ok()??);
        let (directory, name) = digits.split_at_checked(2)?;
        (self.read)(&format!("{SYSTEM_DIRECTORY}/.build-id/{directory}/{name}.debug"))
    }

    fn by_link(&self, elf: &Elf<'_>) -> Option<Vec<u8>> {
        let (name, checksum) = elf.gnu_debuglink().ok()??;
        let name = str::from_utf8(name).ok()?;
        let directory = self.directory();
        let paths = [
            format!("{directory}/{name}"),
            format!("{directory}/.debug/{name}"),
            format!("{SYSTEM_DIRECTORY}{directory}/{name}"),
        ];

        paths.iter().filter_map(|path| (self.read)(path)).find(|bytes| {
            let mut crc = Crc::new();
            crc.update(bytes);
            crc.sum() == checksum
        })
    }

    fn package(&self) -> Option<DwarfPackage<Section>> {
        let bytes = (self.read)(&format!("{}.dwp", self.path))?;
        let elf = Elf::parse(&*bytes).ok()?;
        DwarfPackage::load(|id| section(&elf, id.dwo_name()), section(&elf, None).ok()?).ok()
    }

    /// Reads a `.dwo` from where it was compiled, or else from beside the module, with which it may have been moved.
    fn unit(&self, load: &SplitDwarfLoad<Section>) -> Option<Dwarf<Section>> {
        let text = |string: &Option<Section>| Some(string.as_ref()?.to_string().ok()?.into_owned());
        let name = text(&load.path)?;
        let paths = [
            Path::new(&text(&load.comp_dir).unwrap_or_default()).join(&name),
            Path::new(self.directory()).join(Path::new(&name).file_name()?),
        ];

        paths.iter().find_map(|path| {
            let bytes = (self.read)(path.to_str()?)?;
            let elf = Elf::parse(&*bytes).ok()?;
            let mut dwarf = Dwarf::load(|id| section(&elf, id.dwo_name())).ok()?;
            dwarf.make_dwo(&load.parent);

            let unit = dwarf.unit(dwarf.units().next().ok()??).ok()?;
            (unit.dwo_id == Some(load.dwo_id)).then_some(dwarf)
        })
    }
}

pub(super) struct DebugInfo {
    context: Context<Section>,
    /// The `.dwp`, once a unit has needed it.
    package: OnceCell<Option<DwarfPackage<Section>>>,
}

impl DebugInfo {
    pub(super) fn of(elf: &Elf<'_>) -> Option<Self> {
        let dwarf = Dwarf::load(|id| section(elf, Some(id.name()))).ok()?;
        Some(Self { context: Context::from_dwarf(dwarf).ok()?, package: OnceCell::new() })
    }

    /// Returns the frames of an instruction. If its split unit is missing, there is one, which has a line but no function.
    pub(super) fn frames(
        &self,
        offset: u64,
        files: DebugFiles<'_>,
    ) -> Option<FrameIter<'_, Section>> {
        let mut lookup = self.context.find_frames(offset);
        loop {
            let (load, continuation) = match lookup {
                LookupResult::Output(frames) => return frames.ok(),
                LookupResult::Load { load, continuation } => (load, continuation),
            };

            let package = self.package.get_or_init(|| files.package()).as_ref();
            let packed =
                package.and_then(|package| package.find_cu(load.dwo_id, &load.parent).ok()?);
            lookup = continuation.resume(packed.or_else(|| files.unit(&load)).map(Arc::new));
        }
    }
}

/// Loads a section for gimli. One that is missing or corrupt is empty.
#[expect(clippy::unnecessary_wraps, reason = "gimli takes a loader that can fail")]
fn section(elf: &Elf<'_>, name: Option<&str>) -> gimli::Result<Section> {
    let bytes = name.and_then(|name| decompressed(elf, name)).unwrap_or_default();
    Ok(Section::new(Rc::from(bytes), LittleEndian))
}

fn decompressed(elf: &Elf<'_>, name: &str) -> Option<Vec<u8>> {
    let section = elf.section_by_name(name)?.compressed_data().ok()?;
    let mut input = section.data;
    let mut bytes = Vec::new();
    match section.format {
        CompressionFormat::None => bytes.extend(input),
        CompressionFormat::Zlib => {
            ZlibDecoder::new(input).take(MAX_SECTION_BYTES).read_to_end(&mut bytes).ok()?;
        }
        // A linker with several threads writes a frame for each part.
        CompressionFormat::Zstandard => {
            while !input.is_empty() {
                let capacity = MAX_SECTION_BYTES - bytes.len() as u64;
                let frame = StreamingDecoder::new(&mut input).ok().filter(|_| capacity > 0)?;
                frame.take(capacity).read_to_end(&mut bytes).ok()?;
            }
        }
        _ => return None,
    }
    Some(bytes)
}
