//! The grouping of services into roles.
//!
//! Most files spell each node of a cluster out as a service. The search gives a role of several nodes the faults of replicas,
//! such as rounds of outages and partitions. So services are grouped if they have one image and one place in the order of starts,
//! and their names differ only in a number or in a last letter.

use std::collections::BTreeMap;

use harness::low_level::sort;

use super::service::Member;
use crate::program::Program;

const SEPARATORS: [char; 3] = ['-', '_', '.'];
/// The maximum length of a role's name, with space for the marks that make it unique.
const MAX_NAME_BYTES: usize = 50;

/// One service, or several that are replicas.
pub(in crate::config) struct ServiceRole {
    pub(in crate::config) name: String,
    /// The program of each service.
    pub(in crate::config) programs: Vec<Program>,
    pub(in crate::config) nodes: u32,
    /// Whether it is the test, or only has test commands that drive the others.
    pub(in crate::config) is_driver: bool,
}

/// Returns a name without its number or its last letter, if it has one: `etcd` for `etcd0` and for `etcd-a`.
fn stem_of(name: &str) -> Option<String> {
    let without_digits = name.replace(|letter: char| letter.is_ascii_digit(), "");
    let stem = match name.rsplit_once(SEPARATORS) {
        _ if without_digits != name => &without_digits,
        Some((start, last)) if last.len() == 1 => start,
        _ => return None,
    };
    Some(stem.trim_matches(SEPARATORS).into())
}

fn are_replicas(one: &Member, other: &Member) -> bool {
    let traits = |member: &Member| {
        (
            member.is_job,
            member.is_test,
            member.program.has_health_check(),
            member.hosts.len(),
            stem_of(&member.name),
        )
    };
    stem_of(&one.name).is_some()
        && one.hosts.len() == 1
        && traits(one) == traits(other)
        && one.settings.image.digest == other.settings.image.digest
        && one.after == other.after
        && one.test_commands == other.test_commands
}

/// Returns the nearest name that a role can have. The harness keeps `n` and `n1` for its own nodes.
fn valid_name(name: &str) -> String {
    let name = name.replace(|it: char| !it.is_ascii_alphanumeric() && !"-_".contains(it), "-");
    let name = &name[..name.len().min(MAX_NAME_BYTES)];

    let is_reserved =
        name.strip_prefix('n').is_some_and(|it| it.bytes().all(|it| it.is_ascii_digit()));
    if name.is_empty() || name == "n" {
        "node".into()
    } else if is_reserved
        || name.eq_ignore_ascii_case("localhost")
        || !name.starts_with(|first: char| first.is_ascii_alphabetic())
    {
        format!("node-{name}")
    } else {
        name.into()
    }
}

/// Returns the name of each group's role. It is that of no other role, and of no other group's service.
fn role_names(groups: &[Vec<Member>]) -> Vec<String> {
    let mut taken = sort::set(groups.iter().flatten().map(|it| it.name.clone()));
    let name = |group: &Vec<Member>| {
        let first = &group[0].name;
        let wanted =
            if group.len() > 1 { stem_of(first).unwrap_or_default() } else { first.clone() };

        let mut name = valid_name(&wanted);
        while (group.len() > 1 || name != *first) && !taken.insert(name.clone()) {
            name.push('_');
        }
        name
    };
    groups.iter().map(name).collect()
}

/// Returns the group that holds the requests and the faults back until the set-up is complete. No other may wait for it,
/// because that one may be the one that announces it.
fn gate(groups: &[Vec<Member>]) -> Option<usize> {
    let awaited = sort::set(groups.iter().flatten().flat_map(|it| &it.after));
    let is_free = |index: &usize| {
        groups[*index].iter().all(|member| !member.is_job && !awaited.contains(&member.name))
    };
    (0..groups.len()).filter(is_free).min_by_key(|index| groups[*index][0].test_commands.is_empty())
}

pub(super) fn group(members: BTreeMap<String, Member>, awaits_set_up: bool) -> Vec<ServiceRole> {
    let has_servers = members.values().any(|it| it.test_commands.is_empty() && !it.is_job);
    let mut groups: Vec<Vec<Member>> = Vec::new();
    for member in members.into_values() {
        match groups.iter_mut().find(|group| are_replicas(&group[0], &member)) {
            Some(group) => group.push(member),
            None => groups.push(vec![member]),
        }
    }

    let names = role_names(&groups);
    let gate = gate(&groups).filter(|_| awaits_set_up);
    let role = |(index, group): (usize, &Vec<Member>)| {
        let first = &group[0];
        let hosts: Vec<String> = group.iter().flat_map(|member| member.hosts.clone()).collect();
        let mut programs: Vec<_> = group.iter().map(|member| member.program.clone()).collect();

        let may_initialize = first.may_initialize && hosts.len() == 1;
        let mut program = programs.remove(0).initializing(may_initialize && first.starts_alone);
        if may_initialize && !first.starts_alone {
            program = program.initializing_if_independent();
        }
        for (other, name) in groups.iter().zip(&names) {
            if other.iter().any(|member| first.after.contains(&member.name)) {
                program = program.after(name);
            }
        }
        if gate == Some(index) {
            program = program.awaiting_set_up();
        }

        let nodes = hosts.len() as u32;
        programs.insert(0, program.with_host_names(hosts));
        let is_driver = first.is_test
            || has_servers && !first.test_commands.is_empty() && !first.program.has_health_check();
        ServiceRole { name: names[index].clone(), programs, nodes, is_driver }
    };
    groups.iter().enumerate().map(role).collect()
}
