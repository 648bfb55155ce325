//! The layers of the configuration: flags override `ORRERY_*` variables, which override the file.
//!
//! The flags of `orrery serve` are the only definition of the options. A variable or a key of the file is turned into its
//! flag, and appended to the command line unless a higher layer sets that option or one that conflicts with it.

use std::{
    collections::BTreeSet,
    env,
    ffi::{OsStr, OsString},
    fmt,
    path::PathBuf,
};

use anyhow::{Context as _, Result, anyhow, bail};
use clap::{
    Arg, ArgMatches, Args as _, Command,
    builder::{BoolishValueParser, TypedValueParser as _},
    parser::ValueSource,
};

use super::{file, options::ServeArgs};
use crate::log::Escaped;

const PREFIX: &str = "ORRERY_";
/// The option that names the file, and so cannot be in it.
const CONFIG: &str = "config";

/// The origin of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    Flag,
    Variable(String),
    File(PathBuf, usize),
    Default,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag => f.write_str("flag"),
            Self::Variable(name) => f.write_str(name),
            Self::File(path, line) => write!(f, "{}:{line}", Escaped(path.display())),
            Self::Default => f.write_str("default"),
        }
    }
}

/// An option, and the value that the highest layer gives it.
pub struct Setting {
    pub arg: Arg,
    /// The value as it was written. A switch has `true` or `false`.
    pub value: Option<OsString>,
    pub source: Source,
}

impl Setting {
    pub fn name(&self) -> &str {
        self.arg.get_long().unwrap_or_default()
    }

    pub fn is_switch(&self) -> bool {
        !self.arg.get_action().takes_values()
    }

    /// Returns whether a layer has given the option a value, or turned the switch on.
    fn is_active(&self) -> bool {
        let is_off = self.is_switch() && self.value.as_deref() != Some("true".as_ref());
        self.source != Source::Default && !is_off
    }

    /// Returns the option as one argument of a command line.
    fn flag(&self, value: &OsStr) -> OsString {
        let mut flag = OsString::from(format!("--{}", self.name()));
        if !self.is_switch() {
            flag.extend(["=".as_ref(), value]);
        }
        flag
    }

    /// Checks a value, and spells that of a switch as `true` or `false`.
    fn check(&self, value: &OsStr) -> Result<OsString> {
        let command = Command::new("orrery").no_binary_name(true);
        if self.is_switch() {
            let is_on = BoolishValueParser::new().parse_ref(&command, None, value);
            return Ok(is_on.ok().context("expected true or false")?.to_string().into());
        }
        let arg = Arg::new("value")
            .long("value")
            .value_parser(self.arg.get_value_parser().clone())
            .value_delimiter(self.arg.get_value_delimiter())
            .ignore_case(true);
        let mut flag = OsString::from("--value=");
        flag.push(value);
        let Err(error) = command.arg(arg).try_get_matches_from([flag]) else {
            return Ok(value.into());
        };
        let choices: Vec<_> =
            self.arg.get_possible_values().iter().map(|it| it.get_name().to_string()).collect();
        match std::error::Error::source(&error) {
            Some(cause) => bail!("{cause}"),
            None if choices.is_empty() => bail!("{}", error.kind()),
            None => bail!("expected one of {}", choices.join(", ")),
        }
    }
}

/// All options of a node.
pub struct Layers {
    command: Command,
    pub settings: Vec<Setting>,
    /// Variables that look like misspelled options.
    pub warnings: Vec<String>,
}

impl Layers {
    /// Adds the variables and the file to the flags in `matches`.
    pub fn resolve(matches: &ArgMatches) -> Result<Self> {
        let mut layers = Self::defaults();
        for setting in &mut layers.settings {
            let id = setting.arg.get_id().as_str();
            if matches.value_source(id) == Some(ValueSource::CommandLine) {
                let values: Vec<&OsStr> = matches.get_raw(id).into_iter().flatten().collect();
                setting.value = Some(values.join(OsStr::new(",")));
                setting.source = Source::Flag;
            }
        }
        let mut variables = Vec::new();
        for (name, value) in env::vars_os() {
            let Some(name) = name.to_str().filter(|name| name.starts_with(PREFIX)) else {
                continue;
            };
            let option = name[PREFIX.len()..].to_lowercase().replace('_', "-");
            match layers.index_of(&option).filter(|_| variable(&option) == name) {
                Some(index) => variables.push((index, value, Source::Variable(name.into()))),
                // Not an error: Kubernetes, for one, defines variables for a service called `orrery`.
                None => layers.warnings.extend(
                    layers.nearest(&option, (option.len() / 4).min(2)).map(|nearest| {
                        format!("ignoring {}; did you mean {}?", Escaped(name), variable(nearest))
                    }),
                ),
            }
        }
        layers.add(variables)?;
        let path = layers.index_of(CONFIG).and_then(|index| layers.settings[index].value.clone());
        if let Some(path) = path.map(PathBuf::from) {
            let in_file = |file::Entry { name, value, line }| {
                let source = Source::File(path.clone(), line);
                let index = layers.index_of(&name).filter(|_| name != CONFIG);
                Ok((index.ok_or_else(|| layers.unknown(&name, &source))?, value.into(), source))
            };
            let entries = file::read(&path)?.into_iter().map(in_file).collect::<Result<_>>()?;
            layers.add(entries)?;
        }
        Ok(layers)
    }

    /// Returns the options with no layer but their defaults.
    pub fn defaults() -> Self {
        let mut command = ServeArgs::augment_args(Command::new("serve").disable_help_flag(true));
        command.build();
        let setting = |arg: &Arg| Setting {
            arg: arg.clone(),
            value: arg.get_default_values().first().filter(|it| !it.is_empty()).map(OsString::from),
            source: Source::Default,
        };
        let settings = command.get_arguments().filter(|arg| !arg.is_hide_set()).map(setting);
        Self { settings: settings.collect(), command, warnings: Vec::new() }
    }

    /// Adds the next lower layer. An empty value counts as absent.
    fn add(&mut self, layer: Vec<(usize, OsString, Source)>) -> Result<()> {
        let higher: BTreeSet<usize> = (0..self.settings.len())
            .filter(|at| self.settings[*at].source != Source::Default)
            .collect();
        for (index, value, source) in layer.into_iter().filter(|(_, value, _)| !value.is_empty()) {
            let Setting { arg, .. } = &self.settings[index];
            let value = self.settings[index].check(&value).with_context(|| {
                let value = value.to_string_lossy();
                let name = self.settings[index].name();
                format!("{source}: invalid value \"{value:.200}\" for {name}")
            })?;
            let setting = Setting { arg: arg.clone(), value: Some(value), source };
            let mut rivals = self.settings.iter().enumerate().filter(|(_, other)| {
                setting.is_active() && other.is_active() && self.conflict(&setting.arg, &other.arg)
            });
            if higher.contains(&index) || rivals.clone().any(|(at, _)| higher.contains(&at)) {
                continue;
            }
            if let Some((_, other)) = rivals.next() {
                let name = setting.name();
                let source = &setting.source;
                bail!("{source}: {name} cannot be used with {} ({})", other.name(), other.source);
            }
            self.settings[index] = setting;
        }
        Ok(())
    }

    fn conflict(&self, one: &Arg, other: &Arg) -> bool {
        let excludes = |one, other| self.command.get_arg_conflicts_with(one).contains(&other);
        excludes(one, other) || excludes(other, one)
    }

    fn index_of(&self, name: &str) -> Option<usize> {
        self.settings.iter().position(|setting| setting.name() == name)
    }

    /// Returns the most similar option that is at most this many edits away.
    fn nearest(&self, name: &str, max_edits: usize) -> Option<&str> {
        let name: String = name.chars().take(MAX_NAME_CHARS).collect();
        let names = self.settings.iter().map(Setting::name).filter(|option| *option != CONFIG);
        let near = names.filter(|option| strsim::osa_distance(&name, option) <= max_edits);
        let similarity = |option: &str| strsim::jaro_winkler(&name, option);
        near.max_by(|one, other| similarity(one).total_cmp(&similarity(other)))
    }

    fn unknown(&self, name: &str, source: &Source) -> anyhow::Error {
        let nearest = self.nearest(name, usize::MAX).unwrap_or_default();
        anyhow!(
            "{source}: unknown key \"{name:.MAX_NAME_CHARS$}\"; did you mean {nearest:?}? `orrery serve --help` lists the options"
        )
    }

    /// Returns whether any layer sets an option.
    pub fn is_set(&self, name: &str) -> bool {
        self.index_of(name).is_some_and(|index| self.settings[index].source != Source::Default)
    }

    /// Returns the flags that stand for the variables and the file.
    pub fn flags(&self) -> impl Iterator<Item = OsString> {
        let added = self.settings.iter().filter(|it| it.is_active() && it.source != Source::Flag);
        added.filter_map(|setting| Some(setting.flag(setting.value.as_ref()?)))
    }
}

/// The number of characters of an unknown name that are compared and quoted.
const MAX_NAME_CHARS: usize = 64;

fn variable(option: &str) -> String {
    format!("{PREFIX}{}", option.to_uppercase().replace('-', "_"))
}

/// Returns the names of all variables that configure a node.
pub fn variables() -> Vec<String> {
    Layers::defaults().settings.iter().map(|setting| variable(setting.name())).collect()
}
