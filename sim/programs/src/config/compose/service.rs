//! The program of a service, its place in the order of starts, and its names.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use super::{
    document::{Condition, Document, HealthKeys, Service},
    inputs::Inputs,
    messages::of_service,
};
use crate::{
    image::{
        Image,
        config::{HealthCheck, wrong_platform},
        container::Settings,
    },
    launch::placeholders::literal,
    program::{Program, Restart},
    supervision::names::{HostNames, NameTable},
    text::excerpt,
};

/// The maximum length of a host's name in DNS, and that of the one that it calls itself.
const MAX_NAME_BYTES: usize = 253;
const MAX_LABEL_BYTES: usize = 63;
const MAX_GRACE_PERIOD: Duration = Duration::from_secs(600);

/// A service on its way to a role.
pub(super) struct Member {
    pub(super) name: String,
    pub(super) program: Program,
    /// The settings of its image, without its mounts.
    pub(super) settings: Settings,
    pub(super) hosts: Vec<String>,
    /// The services that must be healthy or have completed before it starts.
    pub(super) after: BTreeSet<String>,
    pub(super) is_job: bool,
    /// Whether it can start alone, and has a volume that its first start may fill.
    pub(super) may_initialize: bool,
    pub(super) test_commands: Vec<String>,
    /// Whether its image shows that it is built for Antithesis.
    pub(super) has_sdk: bool,
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    humantime::parse_duration(text)
        .map_err(|_| format!("{:?} is not a duration", excerpt(text.as_bytes())))
}

/// Compose names the image of a service without `image` after its project, and so by default after the checkout.
const NAMING_ADVICE: &str =
    "\nIf it was built in a directory of another name, set COMPOSE_PROJECT_NAME to that name";

fn find_image(name: &str, document: &Document, inputs: &Inputs<'_>) -> Result<Arc<Image>, String> {
    let reference_of = |name: &str| {
        let image = document.services[name].image.clone();
        image.unwrap_or_else(|| format!("{}-{name}", document.name))
    };
    let reference = reference_of(name);

    let saving = if inputs.sources.has_archives() { " and save it there" } else { "" };
    let mut services = document.services.iter();
    match services.find(|(other, it)| it.build.is_some() && reference_of(other) == reference) {
        Some((builder, _)) => inputs.sources.find_built(&reference).map_err(|cause| {
            let command = format!("{} build {builder}", document.command);
            let naming = if document.services[name].image.is_none() { NAMING_ADVICE } else { "" };
            format!("{cause}\nBuild it first{saving}, with: {command}{naming}")
        }),
        None => inputs.sources.find(&reference),
    }
}

/// Returns the image's health check, with what the service sets in its place.
fn health_check(image: &Image, keys: Option<&HealthKeys>) -> Result<HealthCheck, String> {
    let mut check = image.config.healthcheck.clone();
    let Some(HealthKeys { test, interval, timeout, start_period, retries, disable }) = keys else {
        return Ok(check);
    };

    check.test = if *disable { Vec::new() } else { test.clone().unwrap_or(check.test) };
    check.retries = retries.unwrap_or(check.retries);
    let times = [
        (&mut check.interval, interval),
        (&mut check.timeout, timeout),
        (&mut check.start_period, start_period),
    ];
    for (nanos, text) in times {
        if let Some(text) = text {
            *nanos = parse_duration(text)?.as_nanos().try_into().unwrap_or(u64::MAX);
        }
    }
    Ok(check)
}

fn restart_policy(service: &Service) -> Restart {
    let policy = service.deploy.as_ref().and_then(|deploy| deploy.restart_policy.as_ref());
    let condition = policy.map(|policy| policy.condition.as_deref().unwrap_or("any"));

    match condition.or(service.restart.as_deref()).unwrap_or("no") {
        "always" | "unless-stopped" | "any" => Restart::Always,
        text if text.starts_with("on-failure") => Restart::OnFailure,
        _ => Restart::Never,
    }
}

/// Returns the services for which one waits. One that it only needs started makes it wait for the same as that does.
fn awaited_by(name: &str, document: &Document) -> BTreeSet<String> {
    let mut awaited = BTreeSet::new();
    let mut visited = BTreeSet::new();
    let mut pending = vec![name];

    while let Some(name) = pending.pop() {
        let dependencies = document.services[name].depends_on.iter();
        for (other, dependency) in dependencies.filter(|it| document.services.contains_key(it.0)) {
            if dependency.condition != Condition::Started {
                awaited.insert(other.clone());
            } else if visited.insert(other) {
                pending.push(other);
            }
        }
    }
    awaited
}

/// Returns whether any service waits for this one with a condition.
fn is_awaited(name: &str, condition: Condition, document: &Document) -> bool {
    let mut dependencies = document.services.values().filter_map(|it| it.depends_on.get(name));
    dependencies.any(|dependency| dependency.condition == condition)
}

/// Returns the names of the nodes of a service.
fn hosts_of(name: &str, service: &Service) -> Vec<String> {
    match service.nodes() {
        1 => vec![name.into()],
        count => (1..=count).map(|number| format!("{name}-{number}")).collect(),
    }
}

fn check_values(service: &Service) -> Result<(), String> {
    if let Some(platform) = &service.platform
        && !platform.starts_with("linux/amd64")
        && !["linux", "linux/x86_64"].contains(&platform.as_str())
    {
        return Err(wrong_platform(platform));
    }

    match service.network_mode.as_deref() {
        None | Some("bridge" | "default") => Ok(()),
        Some(mode) => Err(format!(
            "a run cannot honor `network_mode: {}`, because each service has a machine of its own",
            excerpt(mode.as_bytes())
        )),
    }
}

impl Member {
    pub(super) fn new(
        name: &str,
        document: &Document,
        inputs: &Inputs<'_>,
    ) -> Result<Self, String> {
        let service = &document.services[name];
        check_values(service)?;

        let image = find_image(name, document, inputs)?;
        let check = health_check(&image, service.healthcheck.as_ref())?;
        let mut program = Program::of_image(image.clone()).health_check(&check);
        if is_awaited(name, Condition::Healthy, document) && !program.has_health_check() {
            return Err(
                "another service waits until it is healthy, but it has no health check".into()
            );
        }

        if let Some(words) = &service.command {
            program = program.args(words.iter().map(|word| literal(word)));
        }
        for (variable, value) in &service.environment {
            program = value.iter().fold(program, |it, value| it.env(variable, literal(value)));
        }
        if let Some(text) = &service.stop_grace_period {
            program = program.grace_period(parse_duration(text)?.min(MAX_GRACE_PERIOD));
        }

        let is_job = is_awaited(name, Condition::Completed, document);
        program = match restart_policy(service) {
            Restart::OnFailure if is_job => program.restart(Restart::OnFailure),
            _ if is_job => program.restart(Restart::Never),
            Restart::Always => program.restarting(),
            Restart::OnFailure => program.restarting().may_finish(),
            Restart::Never => program.may_finish(),
        };

        let settings = Settings {
            entrypoint: service.entrypoint.clone(),
            user: service.user.clone(),
            further_groups: service.group_add.clone(),
            directory: service.working_dir.clone(),
            stop_signal: service.stop_signal.clone(),
            has_init: service.init,
            has_open_input: service.stdin_open || service.tty,
            is_read_only: service.read_only,
            excluded: inputs.excluded.into(),
            ..Settings::new(image)
        };
        Ok(Self {
            name: name.into(),
            may_initialize: program.has_health_check() && service.depends_on.is_empty() && !is_job,
            program,
            settings,
            hosts: hosts_of(name, service),
            after: awaited_by(name, document),
            is_job,
            test_commands: Vec::new(),
            has_sdk: false,
        })
    }
}

fn check_name(name: &str) -> Result<(), String> {
    let is_label = |label: &str| {
        (1..=MAX_LABEL_BYTES).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    if name.len() <= MAX_NAME_BYTES && name.split('.').all(is_label) {
        return Ok(());
    }
    Err(format!("{:?} cannot name a host", excerpt(name.as_bytes())))
}

fn names_of(name: &str, document: &Document) -> Result<HostNames, String> {
    let service = &document.services[name];
    let attachments = || service.networks.values().flatten();

    let mut aliases = vec![name.to_owned()];
    aliases.extend(service.container_name.clone());
    aliases.extend(attachments().flat_map(|attachment| attachment.aliases.clone()));
    let links = document.services.values().flat_map(|other| &other.links);
    aliases
        .extend(links.filter_map(|link| Some(link.strip_prefix(name)?.strip_prefix(':')?.into())));

    let addresses: Vec<_> = attachments().filter_map(|it| it.ipv4_address).collect();
    if addresses.len() * service.nodes() as usize > 1 {
        return Err("a run can honor only one `ipv4_address`, for one container".into());
    }

    // `host-gateway` is no address. Its name stays unknown, which a run reports if it is used.
    let parse = |line: &String| {
        let (host, address) = line.split_once('=').or_else(|| line.split_once(':'))?;
        Some((address.trim_matches(['[', ']']).parse::<IpAddr>().ok()?, host.to_owned()))
    };
    let extra_hosts: Vec<_> = service.extra_hosts.iter().filter_map(parse).collect();

    let extra_names = extra_hosts.iter().map(|(_, name)| name);
    for name in aliases.iter().chain(&service.hostname).chain(extra_names) {
        check_name(name)?;
    }
    let hostname = service.hostname.clone();
    Ok(HostNames { hostname, aliases, address: addresses.first().copied(), extra_hosts })
}

pub(super) fn name_table(document: &Document) -> Result<NameTable, String> {
    let mut table: BTreeMap<String, HostNames> = BTreeMap::new();
    for (name, service) in &document.services {
        let names = names_of(name, document).map_err(|cause| of_service(name, &cause))?;
        if let Some(address) = names.address {
            let is_taken = table.values().any(|other| other.address == names.address);
            if is_taken || address.is_loopback() || address.is_unspecified() {
                return Err(of_service(name, &format!("the address {address} is not free")));
            }
        }
        table.extend(hosts_of(name, service).into_iter().map(|host| (host, names.clone())));
    }
    Ok(NameTable(table))
}
