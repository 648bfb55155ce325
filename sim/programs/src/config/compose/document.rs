//! A compose file as Compose resolves it: without anchors, variables, includes and short forms.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    path::PathBuf,
    process::Command,
};

use harness::low_level::text::{excerpt, one_line, print_stderr};
use serde::Deserialize;
use serde_json::Value;
use sim_image::{
    config::nullable,
    host::tool::{
        ToolError, {self},
    },
    text::{file_name, shell_word},
};

use super::{
    keys,
    messages::unknown_service,
    mount_keys::{FileMount, FileSource, VolumeMount},
    variables,
};

/// The commands under which Compose is installed.
const COMMANDS: [&[&str]; 2] = [&["docker-compose"], &["docker", "compose"]];
const MAX_SHOWN_LINES: usize = 8;

const NOT_INSTALLED: &str = "reading a compose file needs Docker Compose 2 or later, but no daemon. Install the package \
    docker-compose-plugin, docker-compose-v2 or conda-forge's docker-compose";

#[derive(Deserialize)]
pub(crate) struct Document {
    pub(super) name: String,
    #[serde(default, deserialize_with = "nullable")]
    pub(crate) services: BTreeMap<String, Service>,
    #[serde(default, deserialize_with = "nullable")]
    pub(super) secrets: BTreeMap<String, FileSource>,
    #[serde(default, deserialize_with = "nullable")]
    pub(super) configs: BTreeMap<String, FileSource>,
    #[serde(default, deserialize_with = "nullable")]
    pub(super) networks: BTreeMap<String, Option<Network>>,
    /// The keys that it has, and that have no effect on a run.
    #[serde(skip)]
    harmless_keys: BTreeSet<String>,
    /// The start of a command of Compose on it.
    #[serde(skip)]
    pub(super) command: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Service {
    pub(super) image: Option<String>,
    pub(super) build: Option<Value>,
    pub(super) platform: Option<String>,
    pub(super) entrypoint: Option<Vec<String>>,
    pub(super) command: Option<Vec<String>>,
    /// A variable without a value is not set, even if the image has it.
    pub(super) environment: BTreeMap<String, Option<String>>,
    pub(super) user: Option<String>,
    pub(super) group_add: Vec<String>,
    pub(super) working_dir: Option<String>,
    pub(super) init: bool,
    pub(super) stdin_open: bool,
    pub(super) tty: bool,
    pub(super) stop_signal: Option<String>,
    pub(super) stop_grace_period: Option<String>,
    pub(super) post_start: Vec<HookKeys>,

    pub(super) depends_on: BTreeMap<String, Dependency>,
    pub(super) healthcheck: Option<HealthKeys>,
    pub(super) restart: Option<String>,
    scale: Option<u32>,
    pub(super) deploy: Option<Deploy>,

    pub(super) volumes: Vec<VolumeMount>,
    pub(super) tmpfs: Vec<String>,
    pub(super) secrets: Vec<FileMount>,
    pub(super) configs: Vec<FileMount>,
    pub(super) read_only: bool,

    pub(super) container_name: Option<String>,
    pub(super) hostname: Option<String>,
    pub(super) network_mode: Option<String>,
    pub(super) networks: BTreeMap<String, Option<Attachment>>,
    pub(super) links: Vec<String>,
    pub(super) extra_hosts: Vec<String>,
    pub(crate) ports: Vec<Port>,
    pub(super) expose: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
pub(super) enum Condition {
    #[serde(rename = "service_started")]
    Started,
    #[serde(rename = "service_healthy")]
    Healthy,
    #[serde(rename = "service_completed_successfully")]
    Completed,
}

#[derive(Deserialize)]
pub(super) struct Dependency {
    pub(super) condition: Condition,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct HealthKeys {
    pub(super) test: Option<Vec<String>>,
    pub(super) interval: Option<String>,
    pub(super) timeout: Option<String>,
    pub(super) start_period: Option<String>,
    pub(super) retries: Option<u32>,
    pub(super) disable: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct HookKeys {
    #[serde(deserialize_with = "nullable")]
    pub(super) command: Vec<String>,
    pub(super) user: Option<String>,
    pub(super) working_dir: Option<String>,
    pub(super) environment: BTreeMap<String, Option<String>>,
}

#[derive(Deserialize)]
pub(super) struct Deploy {
    replicas: Option<u32>,
    pub(super) restart_policy: Option<RestartPolicy>,
}

#[derive(Deserialize)]
pub(super) struct RestartPolicy {
    pub(super) condition: Option<String>,
    pub(super) max_attempts: Option<u32>,
}

#[derive(Deserialize)]
pub(super) struct Network {
    pub(super) name: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct Attachment {
    #[serde(default)]
    pub(super) aliases: Vec<String>,
    pub(super) ipv4_address: Option<Ipv4Addr>,
}

#[derive(Deserialize)]
pub(crate) struct Port {
    pub(crate) target: u16,
    protocol: Option<String>,
}

impl Service {
    /// Returns the container's own numbers of the TCP ports that it publishes.
    pub(crate) fn published_ports(&self) -> Vec<u16> {
        let is_tcp = |port: &&Port| port.protocol.as_deref().is_none_or(|name| name == "tcp");
        self.ports.iter().filter(is_tcp).map(|port| port.target).collect()
    }

    /// Returns the name of its image without a registry, a namespace, a tag or a digest, such as `postgres`.
    pub(crate) fn image_name(&self) -> &str {
        let reference = self.image.as_deref().unwrap_or_default();
        let last = reference.rsplit('/').next().unwrap_or_default();
        last.split([':', '@']).next().unwrap_or_default()
    }

    pub(super) fn nodes(&self) -> u32 {
        self.scale.or(self.deploy.as_ref().and_then(|deploy| deploy.replicas)).unwrap_or(1)
    }
}

/// Replaces each `$$`, with which Compose keeps its output from being interpolated again.
fn unescape(value: &mut Value) {
    match value {
        Value::String(text) => *text = text.replace("$$", "$"),
        Value::Array(values) => values.iter_mut().for_each(unescape),
        Value::Object(entries) => entries.values_mut().for_each(unescape),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn indented(text: &str) -> String {
    text.lines()
        .take(MAX_SHOWN_LINES)
        .map(|line| format!("\n  {}", excerpt(line.as_bytes())))
        .collect()
}

/// Returns the words of the first command that is a Compose with JSON.
fn find_compose() -> Result<&'static [&'static str], String> {
    let is_suitable = |words: &&[&str]| {
        let version =
            tool::query(Command::new(words[0]).args(&words[1..]).args(["version", "--short"]));
        version.is_ok_and(|answer| !answer.stdout.starts_with(b"1."))
    };
    COMMANDS.into_iter().find(is_suitable).ok_or_else(|| NOT_INSTALLED.into())
}

impl Document {
    /// Lets Compose resolve some files, and leaves some services out.
    pub(crate) fn resolve(paths: &[PathBuf], without: &[String]) -> Result<Self, String> {
        if let Some(path) = paths.iter().find(|path| !path.is_file()) {
            return Err(format!(
                "{} is not a compose file: it is missing, or a directory",
                file_name(path)
            ));
        }

        let words = find_compose()?;
        let mut command = Command::new(words[0]);
        command.args(&words[1..]);
        let mut shown = words.join(" ");
        for path in paths {
            command.arg("-f").arg(path);
            shown += &format!(" -f {}", shell_word(path));
        }

        let mut with_files = Command::new(words[0]);
        with_files.args(command.get_args());

        let answer = match tool::query(command.args(["config", "--format", "json"])) {
            Ok(answer) => answer,
            Err(ToolError::NotInstalled) => return Err(NOT_INSTALLED.into()),
            Err(ToolError::Failed(cause)) => {
                return Err(format!(
                    "`{} config` rejects it:{}",
                    one_line(&shown),
                    indented(&cause)
                ));
            }
        };
        if !answer.stderr.is_empty() {
            print_stderr(&format!("warning: Compose says:{}", indented(&answer.stderr)));
        }

        let mut document = Self::parse(&answer.stdout, without)?;
        let sources = document.secrets.values_mut().chain(document.configs.values_mut());
        variables::read_env_file(sources, with_files)?;
        Ok(Self { command: one_line(&shown), ..document })
    }

    /// Reads the output of Compose.
    pub(crate) fn parse(json: &[u8], without: &[String]) -> Result<Self, String> {
        let invalid = |error: serde_json::Error| {
            format!("cannot use the output of Compose: {}", excerpt(error.to_string().as_bytes()))
        };
        let mut value: Value = serde_json::from_slice(json).map_err(invalid)?;
        unescape(&mut value);

        if let Some(services) = value.get_mut("services").and_then(Value::as_object_mut) {
            if let Some(name) = without.iter().find(|name| !services.contains_key(*name)) {
                return Err(format!(
                    "`without_services`: {}",
                    unknown_service(name, services.keys())
                ));
            }
            services.retain(|name, _| !without.contains(name));
        }

        let harmless_keys = keys::check(&value)?;
        let mut document: Self = serde_json::from_value(value).map_err(invalid)?;
        document.services.retain(|_, service| service.nodes() > 0);
        Ok(Self { harmless_keys, ..document })
    }

    /// Describes what it has, and what a run does without.
    pub(super) fn gaps(&self) -> Vec<String> {
        let mut gaps = Vec::new();
        let networks: BTreeSet<_> =
            self.services.values().flat_map(|it| it.networks.keys()).collect();
        if networks.len() > 1 {
            gaps.push("the separation of the networks: every service reaches every other".into());
        }

        if !self.harmless_keys.is_empty() {
            let keys: Vec<_> = self.harmless_keys.iter().map(String::as_str).collect();
            gaps.push(format!("these keys, which have no effect in a run: {}", keys.join(", ")));
        }
        gaps
    }
}
