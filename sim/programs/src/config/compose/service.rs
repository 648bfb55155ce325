//! The program of a service, and its place in the order of starts.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use harness::low_level::text::excerpt;
use sim_image::{
    Image,
    config::{HealthCheck, wrong_platform},
    container::Settings,
    host::executable::CommandLine,
};
use sim_linux::launch::{
    placeholders::literal,
    service::{DeclaredPorts, Hook, ServiceRules},
};

use super::{
    document::{Condition, Document, HealthKeys, HookKeys, Service},
    inputs::Inputs,
    names::hosts_of,
};
use crate::program::{Program, Restart};

const MAX_GRACE_PERIOD: Duration = Duration::from_secs(600);
/// The maximum number of hooks, which is that of the other commands of a role.
const MAX_HOOKS: usize = 100;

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
    /// Whether its exit code is the verdict.
    pub(super) is_test: bool,
    /// Whether it keeps running, and has a volume that its first start may fill.
    pub(super) may_initialize: bool,
    /// Whether the file shows that it can start alone, and when it has.
    pub(super) starts_alone: bool,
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

/// Returns the limit of its restart policy. Docker takes 0 for none.
fn max_restarts(service: &Service) -> Result<Option<u32>, String> {
    let policy = service.deploy.as_ref().and_then(|deploy| deploy.restart_policy.as_ref());
    let count = service.restart.as_deref().and_then(|text| text.strip_prefix("on-failure:"));

    let limit = match (policy, count) {
        (Some(policy), _) => policy.max_attempts,
        (None, Some(count)) => Some(count.parse().map_err(|_| {
            format!("`restart` needs a number of restarts, and not {:?}", excerpt(count.as_bytes()))
        })?),
        (None, None) => None,
    };
    Ok(limit.filter(|limit| *limit > 0))
}

fn declared_ports(service: &Service, image: &Image) -> DeclaredPorts {
    let published = service.published_ports();
    if !published.is_empty() {
        DeclaredPorts::Published(published)
    } else if service.expose.is_empty() && image.config.exposed_ports.is_empty() {
        DeclaredPorts::None
    } else {
        DeclaredPorts::Exposed
    }
}

fn hooks_of(service: &Service) -> Result<Vec<Hook>, String> {
    if service.post_start.len() > MAX_HOOKS {
        return Err(format!("`post_start` has more than {MAX_HOOKS} hooks"));
    }

    let hook = |HookKeys { command, user, working_dir, environment }: &HookKeys| {
        let (program, arguments) =
            command.split_first().ok_or("a hook of `post_start` has no command")?;
        let arguments = arguments.iter().map(|word| literal(word)).collect();
        Ok(Hook {
            command: CommandLine::in_image(program, arguments),
            user: user.clone(),
            further_groups: service.group_add.clone(),
            directory: working_dir.clone(),
            environment: environment.clone(),
        })
    };
    service.post_start.iter().map(hook).collect()
}

fn rules_of(name: &str, document: &Document, image: &Image) -> Result<ServiceRules, String> {
    let service = &document.services[name];
    let is_needed = document.services.values().any(|other| other.depends_on.contains_key(name));
    let is_server =
        is_needed || !service.ports.is_empty() || restart_policy(service) == Restart::Always;
    let unset = service.environment.iter().filter(|(_, value)| value.is_none());

    Ok(ServiceRules {
        ports: Some(declared_ports(service, image)),
        max_restarts: max_restarts(service)?,
        unset_variables: unset.map(|(variable, _)| variable.clone()).collect(),
        possible_test: (!is_server).then(|| name.into()),
        test: None,
        hooks: hooks_of(service)?,
    })
}

/// Returns the arguments that replace the image's command. By moby's `merge`, an empty `command` keeps that, and so does an
/// empty `entrypoint`.
fn arguments_of<'a>(service: &'a Service, image: &'a Image) -> Option<&'a Vec<String>> {
    let own = service.command.as_ref().filter(|words| !words.is_empty());
    let has_empty_entrypoint = service.entrypoint.as_ref().is_some_and(Vec::is_empty);
    own.or(has_empty_entrypoint.then_some(&image.config.cmd))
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

/// Checks that a service can wait until the end of a run, and has one exit code.
fn check_test(name: &str, document: &Document) -> Result<(), String> {
    let conditions = [Condition::Healthy, Condition::Completed];
    if conditions.into_iter().any(|condition| is_awaited(name, condition, document)) {
        return Err("it is the test, which runs last, but another service waits for it".into());
    }
    if document.services[name].nodes() > 1 {
        return Err("it is the test, so it cannot have replicas".into());
    }
    Ok(())
}

impl Member {
    pub(super) fn new(
        name: &str,
        document: &Document,
        inputs: &Inputs<'_>,
    ) -> Result<Self, String> {
        let service = &document.services[name];
        check_values(service)?;
        let is_test = inputs.file.exit_code_from.as_deref() == Some(name);
        if is_test {
            check_test(name, document)?;
        }

        let image = find_image(name, document, inputs)?;
        let mut check = health_check(&image, service.healthcheck.as_ref())?;
        if is_test {
            // It often has the image of a server, and with it the health check of that.
            check.test.clear();
        }
        let mut program = Program::of_image(image.clone()).health_check(&check);
        if is_awaited(name, Condition::Healthy, document) && !program.has_health_check() {
            return Err(
                "another service waits until it is healthy, but it has no health check".into()
            );
        }

        program = program.with_service_rules(rules_of(name, document, &image)?);
        if let Some(words) = arguments_of(service, &image) {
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
            _ if is_test => program.testing(name),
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
            // A first start runs no hooks, which its health may need.
            may_initialize: !is_job && !is_test && service.post_start.is_empty(),
            starts_alone: program.has_health_check() && service.depends_on.is_empty(),
            program,
            settings,
            hosts: hosts_of(name, service),
            after: awaited_by(name, document),
            is_job,
            is_test,
            test_commands: Vec::new(),
            has_sdk: false,
        })
    }
}
