//! The test templates of Antithesis, which images have at a fixed path.

use std::collections::BTreeMap;

use harness::low_level::{
    sort,
    text::{excerpt, unknown},
};

use super::{messages::of_service, service::Member};
use crate::{config::schema::File, instance::test_commands::is_test_command};

const SDK_DIRECTORY: &str = "/opt/antithesis";
const TEMPLATES: &str = "/opt/antithesis/test/v1";

/// Gives each service its commands of one template. Returns what that leaves unchecked.
pub(super) fn add_test_commands(
    members: &mut BTreeMap<String, Member>,
    file: &File,
) -> Result<Vec<String>, String> {
    // The commands of each template, by their services.
    let mut templates: BTreeMap<String, BTreeMap<String, Vec<String>>> = BTreeMap::new();
    for (name, member) in members.iter_mut() {
        let container = member.program.container().map_err(|cause| of_service(name, &cause))?;
        let container = container.expect("a service has an image");
        member.has_sdk = container.root.find(SDK_DIRECTORY).is_some();

        for template in container.list(TEMPLATES).into_iter().filter(|it| it.is_directory) {
            let entries = container.list(&format!("{TEMPLATES}/{}", template.name)).into_iter();
            let commands: Vec<_> =
                entries.map(|it| it.name).filter(|it| is_test_command(it)).collect();
            if !commands.is_empty() {
                templates.entry(template.name).or_default().insert(name.clone(), commands);
            }
        }
    }

    let mut others = sort::set(templates.keys().cloned());
    let chosen = match &file.test_template {
        Some(name) => others.take(name).ok_or_else(|| {
            format!(
                "`test_template`: {}",
                unknown("template", name, others.iter().map(String::as_str))
            )
        })?,
        None => others.pop_first().unwrap_or_default(),
    };

    for (name, commands) in templates.remove(&chosen).unwrap_or_default() {
        let member = members.get_mut(&name).expect("the service exists");
        member.program = member.program.clone().test_commands(format!("{TEMPLATES}/{chosen}"));
        member.test_commands = commands;
    }

    let gap =
        |name: &String| format!("the test template {} (`test_template`)", excerpt(name.as_bytes()));
    Ok(others.iter().map(gap).collect())
}
