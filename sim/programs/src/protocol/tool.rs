//! A tool without a server, which has a command for each operation.

use std::{collections::BTreeMap, marker::PhantomData};

use harness::low_level::text::excerpt;
use serde_json::Value;
use sim_history::operations::{NamedWorkload, Signature};
use sim_image::host::executable::{CommandLine, FileSystem};
use sim_linux::{launch::placeholders::literal, supervision::Exit};

use super::{
    encoding::Place,
    interface::{Decoded, Exchange},
    outcome::success,
    template::{Template, TemplateError, parse_each},
};

/// The programs that run the text after their `-c`.
const SHELLS: [&str; 6] = ["sh", "ash", "bash", "dash", "ksh", "zsh"];

/// The commands of a [`Tool`].
///
/// ```no_run
/// use programs::{Program, operations::GrowOnlySet, protocol::ToolBuilder};
///
/// let workload = GrowOnlySet::default();
/// let tool = ToolBuilder::new()
///     .command("add", ["todo", "add", "{value}"])
///     .command("read", ["todo", "list"])
///     .build_for(&workload)?;
/// programs::cluster().workload(workload).role(Program::idle().running("laptop", 1..=1, tool)).check();
/// # Ok::<(), programs::protocol::TemplateError>(())
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct ToolBuilder {
    commands: BTreeMap<String, Vec<String>>,
    not_applied_codes: Vec<u8>,
    is_concurrent: bool,
    file_system: FileSystem,
}

impl ToolBuilder {
    /// Starts without commands.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the command of an operation. If it exits with 0, its standard output is the result: JSON, or else text.
    pub fn command(
        mut self,
        operation: impl Into<String>,
        command: impl IntoIterator<Item: Into<String>>,
    ) -> Self {
        self.commands.insert(operation.into(), command.into_iter().map(Into::into).collect());
        self
    }

    /// Declares that this exit code means that the command had no effect. After any other failure its outcome is unknown.
    pub fn not_applied_code(mut self, code: u8) -> Self {
        self.not_applied_codes.push(code);
        self
    }

    /// Lets the commands of a node overlap. By default each waits for the one before it.
    pub fn concurrent(mut self) -> Self {
        self.is_concurrent = true;
        self
    }

    /// Declares that the programs are in the [image](crate::Program::image) of their role, and not on the host.
    pub fn in_image(mut self) -> Self {
        self.file_system = FileSystem::Image;
        self
    }

    /// Returns the tool for a workload.
    ///
    /// # Errors
    ///
    /// Fails if an operation has no command, if a program is missing, or if a placeholder is unknown or in a shell's script.
    pub fn build_for<W: NamedWorkload>(self, workload: &W) -> Result<Tool<W>, TemplateError> {
        let commands = parse_each(&self.commands, &workload.signatures(), |words, signature| {
            ToolCommand::parse(words, signature, self.file_system)
        })?;
        Ok(Tool {
            commands,
            not_applied_codes: self.not_applied_codes,
            is_concurrent: self.is_concurrent,
            workload: PhantomData,
        })
    }
}

#[derive(Clone, Debug)]
struct ToolCommand {
    line: CommandLine,
    arguments: Vec<Template>,
}

impl ToolCommand {
    fn parse(
        words: &[String],
        signature: &Signature,
        file_system: FileSystem,
    ) -> Result<Self, String> {
        let line = CommandLine::resolve(words, file_system)?;
        let parse = |word: &String| Template::parse(word, signature, Place::Text);

        if shell_script(words)
            .map(parse)
            .transpose()?
            .is_some_and(|script| script.has_placeholders())
        {
            return Err(r#"a shell would interpret the value; pass it as an argument: ["sh", "-c", 'tool "$1"', "sh", "{value}"]"#.into());
        }
        Ok(Self { arguments: line.arguments.iter().map(parse).collect::<Result<_, _>>()?, line })
    }
}

/// Returns the word of a command that a shell runs, if there is one.
fn shell_script(words: &[String]) -> Option<&String> {
    let mut words = words.iter();
    words.find(|word| word.rsplit('/').next().is_some_and(|name| SHELLS.contains(&name)))?;
    words.find(|word| word.starts_with('-') && !word.starts_with("--") && word.contains('c'))?;
    words.find(|word| !word.starts_with('-'))
}

/// The commands of a tool for the workload `W`. [`ToolBuilder`] creates it.
#[derive_where::derive_where(Clone, Debug)]
pub struct Tool<W> {
    commands: BTreeMap<String, ToolCommand>,
    not_applied_codes: Vec<u8>,
    pub(crate) is_concurrent: bool,
    workload: PhantomData<fn() -> W>,
}

impl<W: NamedWorkload> Tool<W> {
    pub(crate) fn lines(&self) -> impl Iterator<Item = CommandLine> {
        self.commands.values().map(|command| command.line.clone())
    }

    pub(crate) fn line_of(&self, request: &W::Request) -> Option<CommandLine> {
        let call = W::call(request);
        let ToolCommand { line, arguments } = self.commands.get(call.operation())?;
        let arguments = arguments.iter().map(|word| literal(&word.fill(&call))).collect();
        Some(CommandLine { arguments, ..line.clone() })
    }

    pub(crate) fn interpret(
        &self,
        request: &W::Request,
        exit: Exit,
        stdout: &[u8],
        last_line: Option<&str>,
    ) -> Decoded<W::Response> {
        let reason =
            format!("the command {exit}: {}", excerpt(last_line.unwrap_or("no output").as_bytes()));
        match exit {
            Exit::Code(0) => {
                // A text such as the hash 12345e6 only looks like a number.
                let text = String::from_utf8_lossy(stdout.trim_ascii());
                let is_exact = |value: &Value| {
                    value.as_number().is_none_or(|number| number.to_string() == text)
                };
                let result = serde_json::from_str(&text)
                    .ok()
                    .filter(is_exact)
                    .unwrap_or_else(|| text.into());
                success(&Exchange::<W>::new(request), &result)
            }
            Exit::Code(code) if self.not_applied_codes.contains(&(code as u8)) => {
                Decoded::Failed(reason)
            }
            Exit::Code(_) | Exit::Signal { .. } => Decoded::Unknown(reason),
        }
    }
}
