//! A function on a stack, in any language.

use std::fmt;

use harness::low_level::text::one_line;
use sim_image::host::aliases::PROJECT;

use super::runtime::is_runtime_library;

/// The number of characters of a function's name that a frame shows.
const MAX_NAME_CHARS: usize = 100;

/// The owner of some code, from the one that a user most wants to see.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Origin {
    Project,
    Dependency,
    /// A language's runtime or standard library, or a test runner.
    Runtime,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SourceLine {
    pub(crate) file: String,
    pub(crate) number: u32,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Position {
    Line(SourceLine),
    Offset { module: String, offset: u64 },
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Frame {
    pub(crate) function: Option<String>,
    pub(crate) position: Position,
    pub(crate) origin: Origin,
}

impl Frame {
    pub(crate) fn at_line(
        function: Option<String>,
        file: &str,
        number: u32,
        origin: Origin,
    ) -> Self {
        let position = Position::Line(SourceLine { file: file.into(), number });
        Self { function, position, origin }
    }

    pub(crate) fn without_symbols(module: &str, offset: u64) -> Self {
        let origin = if is_runtime_library(module) { Origin::Runtime } else { Origin::Project };
        Self {
            function: None,
            position: Position::Offset { module: module.into(), offset },
            origin,
        }
    }

    pub(crate) fn line(&self) -> Option<&SourceLine> {
        match &self.position {
            Position::Line(line) => Some(line),
            Position::Offset { .. } => None,
        }
    }

    pub(crate) fn is_runtime(&self) -> bool {
        self.origin == Origin::Runtime
    }

    /// Returns whether it is the dynamic loader's, which binds a function at its first call.
    pub(crate) fn is_loader(&self) -> bool {
        matches!(&self.position, Position::Offset { module, .. } if module.starts_with("ld-linux"))
    }

    /// Returns its function, and its position without the directory.
    pub(crate) fn short_form(&self) -> String {
        match self.name() {
            Some(name) => format!("{name} at {}", self.short_position()),
            None => self.short_position(),
        }
    }

    fn name(&self) -> Option<String> {
        let name: String = self.function.as_ref()?.chars().take(MAX_NAME_CHARS).collect();
        Some(one_line(&name))
    }

    /// Returns its position without the directory.
    pub(crate) fn short_position(&self) -> String {
        self.position.to_string().rsplit('/').next().unwrap_or_default().into()
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(SourceLine { file, number }) => {
                // The user knows the project's files by their paths within it.
                let within = file.strip_prefix(PROJECT).and_then(|rest| rest.strip_prefix('/'));
                write!(f, "{}:{number}", one_line(within.unwrap_or(file)))
            }
            Self::Offset { module, offset } => write!(f, "{}+{offset:#x}", one_line(module)),
        }
    }
}

impl fmt::Display for Frame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = self.name() {
            write!(f, "in {name} ")?;
        }
        write!(f, "at {}", self.position)
    }
}
