//! The keys of the file. `docs/orrery-sim/test-file.md` describes each.

use std::{collections::BTreeMap, num::NonZeroU32, ops::RangeInclusive, path::PathBuf, time};

use serde::{Deserialize, Deserializer, de::Error as _};
use sim_history::operations::choice::{IsolationName, WorkloadName};
use sim_image::text::date::TomlDate;
use sim_linux::supervision::resources::{check_cores, check_disk, check_memory, parse_size};
use toml::Spanned;

use crate::{program::Restart, web::endpoint::Endpoint};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    pub(super) directory: Option<PathBuf>,
    pub(super) date: Option<TomlDate>,
    pub(super) compose: Option<Paths>,
    pub(super) images: Option<PathBuf>,
    #[serde(default)]
    pub(super) without_services: Vec<String>,
    pub(super) test_template: Option<String>,
    pub(super) setup_complete: Option<bool>,
    pub(super) exit_code_from: Option<String>,
    #[serde(default)]
    pub(super) role: Vec<Spanned<Role>>,
    pub(super) assertions: Option<bool>,
    pub(super) workload: Option<Spanned<Workload>>,
    pub(super) client: Option<Spanned<Client>>,
    pub(super) default_load: Option<bool>,
    #[serde(default)]
    pub(super) endpoint: Vec<Spanned<Endpoint>>,
    #[serde(default)]
    pub(super) action: Vec<Spanned<Action>>,
    #[serde(default)]
    pub(super) check: Vec<Spanned<Check>>,
    #[serde(default)]
    pub(super) known_failure: Vec<KnownFailure>,
    #[serde(default)]
    pub(super) faults: Faults,
    #[serde(default)]
    pub(super) budget: Budget,
}

impl File {
    pub(super) fn client(&self) -> Option<&Client> {
        self.client.as_ref().map(Spanned::get_ref)
    }

    pub(super) fn has_test_commands(&self) -> bool {
        self.role.iter().any(|role| role.get_ref().test_commands.is_some())
    }

    /// Returns whether it checks anything by its own keys, other than assertions.
    pub(super) fn has_own_checks(&self) -> bool {
        self.has_test_commands()
            || !self.check.is_empty()
            || self.client.is_some()
            || self.exit_code_from.is_some()
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Role {
    pub(super) name: String,
    pub(super) command: Option<Spanned<Command>>,
    pub(super) image: Option<Spanned<String>>,
    pub(super) entrypoint: Option<Vec<String>>,
    pub(super) user: Option<String>,
    #[serde(default)]
    pub(super) mounts: BTreeMap<String, PathBuf>,
    pub(super) initialize: Option<bool>,
    pub(super) count: Option<Count>,
    #[serde(default)]
    pub(super) setup: Vec<Command>,
    #[serde(default)]
    pub(super) after: Vec<String>,
    pub(super) restart: Option<Restart>,
    #[serde(default)]
    pub(super) forbidden_logs: Vec<String>,
    pub(super) test_commands: Option<PathBuf>,
    pub(super) test_timeout: Option<Duration>,
    #[serde(default)]
    pub(super) environment: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) files: Vec<Spanned<PathBuf>>,
    #[serde(default)]
    pub(super) code: Vec<Spanned<PathBuf>>,
    #[serde(default)]
    pub(super) templates: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) ready: Ready,
    pub(super) upgrade: Option<String>,
    #[serde(default)]
    pub(super) allows_exit: bool,
    pub(super) breakpoints: Option<bool>,
    pub(super) disk: Option<Disk>,
    pub(super) memory: Option<Memory>,
    pub(super) cores: Option<Cores>,
    pub(super) reliable: Option<bool>,
    pub(super) tolerates: Option<u32>,
    pub(super) wipes: Option<u32>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Ready {
    pub(super) port: Option<u16>,
    pub(super) log: Option<String>,
    pub(super) command: Option<Command>,
    #[serde(default)]
    pub(super) setup_complete: bool,
    pub(super) within: Option<Duration>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Workload {
    pub(super) name: Option<WorkloadName>,
    pub(super) operations: Option<BTreeMap<String, Spanned<toml::Table>>>,
    #[serde(default)]
    pub(super) final_reads: Vec<Spanned<String>>,
    pub(super) converges_within: Option<Duration>,
    pub(super) rotating_keys: Option<bool>,
    pub(super) every_node_serves: Option<bool>,
    pub(super) isolation: Option<IsolationName>,
    pub(super) keys: Option<NonZeroU32>,
    pub(super) stale_reads: Option<bool>,
    pub(super) duplicates: Option<bool>,
    pub(super) accounts: Option<u64>,
    pub(super) total: Option<i64>,
    pub(super) negative_balances: Option<bool>,
    pub(super) conditional_writes: Option<bool>,
    pub(super) removes: Option<bool>,
    pub(super) requests: Option<u32>,
    pub(super) duration: Option<Duration>,
    pub(super) warm_up: Option<Duration>,
    pub(super) liveness: Option<Duration>,
    #[serde(default)]
    pub(super) expects_rejection: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Client {
    pub(super) count: Option<u32>,
    pub(super) timeout: Option<Duration>,
    pub(super) resp: Option<Spanned<Resp>>,
    pub(super) http: Option<Spanned<Http>>,
    pub(super) program: Option<ClientProgram>,
    pub(super) tool: Option<Spanned<Tool>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Tool {
    pub(super) role: Option<Spanned<String>>,
    #[serde(default)]
    pub(super) not_applied_codes: Vec<u8>,
    #[serde(default)]
    pub(super) concurrent: bool,
    pub(super) requests: BTreeMap<String, Spanned<Command>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Action {
    pub(super) name: Option<String>,
    pub(super) role: Option<Spanned<String>>,
    pub(super) command: Option<Command>,
    pub(super) http: Option<HttpRequest>,
    pub(super) resp: Option<Command>,
    pub(super) port: Option<u16>,
    pub(super) every: Option<Duration>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Check {
    pub(super) name: String,
    pub(super) role: Option<Spanned<String>>,
    pub(super) command: Command,
    pub(super) within: Option<Duration>,
    #[serde(default)]
    pub(super) reads_run: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Resp {
    pub(super) role: Option<Spanned<String>>,
    pub(super) port: u16,
    #[serde(default)]
    pub(super) handshake: Vec<Command>,
    #[serde(default)]
    pub(super) not_applied: Vec<String>,
    pub(super) requests: BTreeMap<String, Spanned<Command>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Http {
    pub(super) role: Option<Spanned<String>>,
    pub(super) port: u16,
    #[serde(default)]
    pub(super) headers: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) not_applied: Vec<String>,
    #[serde(default)]
    pub(super) not_applied_statuses: Vec<u16>,
    pub(super) requests: BTreeMap<String, Spanned<HttpRequest>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct HttpRequest {
    pub(super) method: String,
    pub(super) path: String,
    #[serde(default)]
    pub(super) headers: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) body: String,
    pub(super) result: Option<String>,
    #[serde(default)]
    pub(super) base64: bool,
    #[serde(default)]
    pub(super) null_statuses: Vec<u16>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClientProgram {
    #[serde(default)]
    pub(super) after: Vec<String>,
    pub(super) command: Spanned<Command>,
    #[serde(default)]
    pub(super) environment: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) files: Vec<Spanned<PathBuf>>,
    #[serde(default)]
    pub(super) code: Vec<Spanned<PathBuf>>,
    #[serde(default)]
    pub(super) templates: BTreeMap<String, String>,
    pub(super) disk: Option<Disk>,
    pub(super) memory: Option<Memory>,
    pub(super) cores: Option<Cores>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Faults {
    #[serde(default)]
    pub(super) without: Vec<String>,
    #[serde(default)]
    pub(super) with: Vec<String>,
    pub(super) crashes: Option<bool>,
    pub(super) max_latency: Option<Duration>,
    pub(super) keepalive: Option<bool>,
    pub(super) clock_jumps: Option<bool>,
    pub(super) clock_drift: Option<u32>,
    pub(super) strict_disks: Option<bool>,
    pub(super) interval: Option<Duration>,
    pub(super) length: Option<[Duration; 2]>,
    #[serde(default)]
    pub(super) weights: BTreeMap<String, u32>,
    pub(super) power_failure_nodes: Option<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KnownFailure {
    pub(super) property: String,
    #[serde(default)]
    pub(super) text: String,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Budget {
    pub(super) time: Option<Duration>,
    pub(super) seeds: Option<u64>,
    pub(super) aimed_runs: Option<u32>,
    pub(super) shrink_runs: Option<usize>,
    pub(super) shrink_time: Option<Duration>,
    pub(super) steps: Option<NonZeroU32>,
    pub(super) step_timeout: Option<Duration>,
    pub(super) linearizability_budget: Option<NonZeroU32>,
}

/// A duration with its unit, such as `"500ms"`.
#[derive(Clone, Copy)]
pub(super) struct Duration(pub(super) time::Duration);

impl<'de> Deserialize<'de> for Duration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer).ok();
        let duration = text.and_then(|text| harness::arguments::parse_duration(&text));
        let expected = r#"expected a duration with its unit, such as "500ms", "4s" or "2m""#;
        duration.map(Self).ok_or_else(|| D::Error::custom(expected))
    }
}

/// The size of a disk in bytes, from a text such as `"4GiB"`.
#[derive(Clone, Copy)]
pub(super) struct Disk(pub(super) u64);

impl<'de> Deserialize<'de> for Disk {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        read_size(deserializer).and_then(check_disk).map(Self).map_err(D::Error::custom)
    }
}

/// The same for a memory.
#[derive(Clone, Copy)]
pub(super) struct Memory(pub(super) u64);

impl<'de> Deserialize<'de> for Memory {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        read_size(deserializer).and_then(check_memory).map(Self).map_err(D::Error::custom)
    }
}

/// Reads a size. A value that is not a text gets the error of an empty one, which shows the form.
fn read_size<'de>(deserializer: impl Deserializer<'de>) -> Result<u64, String> {
    parse_size(&String::deserialize(deserializer).unwrap_or_default())
}

#[derive(Clone, Copy)]
pub(super) struct Cores(pub(super) u32);

impl<'de> Deserialize<'de> for Cores {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let count = u32::deserialize(deserializer)
            .map_err(|_| D::Error::custom("expected a number of cores, such as 4"))?;
        check_cores(count.into()).map(|_| Self(count)).map_err(D::Error::custom)
    }
}

/// The words of a command, of which there is at least one.
pub(super) struct Command(pub(super) Vec<String>);

impl<'de> Deserialize<'de> for Command {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let words = Vec::<String>::deserialize(deserializer).ok();
        let expected = r#"expected a command as an array of strings, such as ["name", "--port", "80"]; no shell splits it, and `setup` is a list of such arrays"#;
        words.filter(|words| !words.is_empty()).map(Self).ok_or_else(|| D::Error::custom(expected))
    }
}

/// The compose files of a test.
pub(super) enum Paths {
    /// As for `docker compose up`, its override file applies too.
    One(PathBuf),
    /// As with `-f`, these alone apply.
    Several(Vec<PathBuf>),
}

impl<'de> Deserialize<'de> for Paths {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Form {
            One(PathBuf),
            Several(Vec<PathBuf>),
        }

        match Form::deserialize(deserializer) {
            Ok(Form::One(path)) => Ok(Self::One(path)),
            Ok(Form::Several(paths)) if !paths.is_empty() => Ok(Self::Several(paths)),
            _ => Err(D::Error::custom("expected a path, or a list of paths")),
        }
    }
}

/// A number of nodes, or the range from which each seed chooses one.
pub(super) struct Count(pub(super) RangeInclusive<u32>);

impl<'de> Deserialize<'de> for Count {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Form {
            Exact(u32),
            Range([u32; 2]),
        }

        match Form::deserialize(deserializer) {
            Ok(Form::Exact(count)) if count > 0 => Ok(Self(count..=count)),
            Ok(Form::Range([min, max])) if 0 < min && min <= max => Ok(Self(min..=max)),
            _ => Err(D::Error::custom("expected a positive number, or a range such as [3, 5]")),
        }
    }
}
