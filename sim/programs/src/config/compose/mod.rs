//! The roles of a compose file.
//!
//! Compose itself resolves the syntax ([`document`]), and [`keys`] refuses what a run could not honor. Each service then becomes
//! a program ([`service`]) with its [`volumes`], and [`replicas`] groups the services into roles.

pub(super) mod document;
mod inputs;
mod keys;
mod messages;
mod mount_keys;
mod names;
pub(super) mod overrides;
mod published;
mod replicas;
mod service;
mod templates;
mod variables;
mod volumes;

use std::{collections::BTreeMap, sync::Arc};

use sim_linux::supervision::names::NameTable;

use self::{
    document::Document,
    messages::{of_service, unknown_service},
    published::Published,
    replicas::group,
    service::Member,
    volumes::Volumes,
};
pub(super) use self::{inputs::Inputs, replicas::ServiceRole};

/// The maximum number of containers, which is that of a run's hosts.
pub(super) const MAX_CONTAINERS: u32 = 100;

#[derive(Default)]
pub(super) struct Project {
    pub(super) roles: Vec<ServiceRole>,
    pub(super) names: Arc<NameTable>,
    /// Whether it has a health check, a test command, or a sign of assertions.
    pub(super) checks_something: bool,
    pub(super) has_test_commands: bool,
    pub(super) published: Published,
    /// The description of how little its test checks, unless that gets a load.
    pub(super) gap_without_load: Option<String>,
    /// The descriptions of all else that the file has, and that a run does not check.
    pub(super) gaps: Vec<String>,
    /// The descriptions of its tests that no run has, with which there is no pass.
    pub(super) omissions: Vec<String>,
}

impl Project {
    pub(super) fn load(inputs: &Inputs<'_>) -> Result<Self, String> {
        let document = Document::resolve(&inputs.paths, &inputs.file.without_services)?;
        let total =
            document.services.values().map(|service| u64::from(service.nodes())).sum::<u64>();
        if !(1..=MAX_CONTAINERS.into()).contains(&total) {
            return Err(format!(
                "a run has from 1 to {MAX_CONTAINERS} containers, and not {total}"
            ));
        }

        if let Some(name) = &inputs.file.exit_code_from
            && !document.services.contains_key(name)
        {
            let cause = unknown_service(name, document.services.keys());
            return Err(format!("`exit_code_from`: {cause}"));
        }

        let mut members = BTreeMap::new();
        for name in document.services.keys() {
            let member =
                Member::new(name, &document, inputs).map_err(|it| of_service(name, &it))?;
            members.insert(name.clone(), member);
        }

        let volumes = Volumes::new(&document, &members)?;
        for (name, member) in &mut members {
            volumes.mount(member, &document).map_err(|cause| of_service(name, &cause))?;
        }

        let other_templates = templates::add_test_commands(&mut members, inputs.file)?;
        let has_tests = members.values().any(|member| !member.test_commands.is_empty());
        let has_health = members.values().any(|member| member.program.has_health_check());
        let checks_something = has_tests || has_health || members.values().any(|it| it.has_sdk);

        let is_shallow = !has_tests && !inputs.file.has_own_checks();
        let gap_without_load = is_shallow.then(|| only_health(has_health));
        let published = Published::new(&document, &members);

        let mut gaps = Vec::from_iter(overrides::unused(&inputs.paths));
        let mut omissions = Vec::new();
        if inputs.file.test_template.is_some() {
            gaps.extend(other_templates);
        } else {
            let omission =
                |template| format!("no run has {template}; choose one template for each test");
            omissions.extend(other_templates.iter().map(omission));
        }
        gaps.extend(unchecked_health(&members));
        gaps.extend(volumes.gaps());
        gaps.extend(document.gaps());

        let names = Arc::new(names::name_table(&document)?);
        let roles = group(members, inputs.file.setup_complete.unwrap_or(has_tests));
        Ok(Self {
            roles,
            names,
            checks_something,
            has_test_commands: has_tests,
            published,
            gap_without_load,
            gaps,
            omissions,
        })
    }

    pub(super) fn role(&self, name: &str) -> Option<&ServiceRole> {
        self.roles.iter().find(|role| role.name == name)
    }
}

/// Says how little a test without requests checks.
fn only_health(has_health: bool) -> String {
    let checked = if has_health { "becomes healthy again and " } else { "" };
    format!(
        "any request, and any data: all that this test checks is that each service {checked}keeps running, and any assertions in the programs. \
         `orrery-sim init --from` starts a test with a workload"
    )
}

fn unchecked_health(members: &BTreeMap<String, Member>) -> Option<String> {
    let is_unchecked = |member: &&Member| {
        !member.program.has_health_check()
            && !member.is_job
            && !member.is_test
            && member.test_commands.is_empty()
    };
    let names: Vec<_> = members.values().filter(is_unchecked).map(|it| it.name.as_str()).collect();
    (!names.is_empty()).then(|| format!("the health of {} (`healthcheck`)", names.join(", ")))
}
