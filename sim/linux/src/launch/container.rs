//! The parts of a recipe that only an image has.

use std::{collections::BTreeMap, io, time::Duration};

use harness::{guest::Volume, low_level::sort};
use sim_image::{config::HealthCheck, container::Container, host::executable::CommandLine};

use super::placeholders::{View, literal};

/// Docker's, for an image that sets none.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The health check of a container.
#[derive(Clone, Debug)]
pub struct Health {
    pub command: CommandLine,
    /// The time after which one attempt has failed, and that within which one must succeed.
    pub timeout: Duration,
    pub limit: Duration,
}

impl Health {
    pub fn of(check: &HealthCheck, shell: &[String]) -> Option<Self> {
        let words = check.command(shell)?;
        let (program, arguments) = words.split_first()?;
        let arguments = arguments.iter().map(|word| literal(word)).collect();

        Some(Self {
            command: CommandLine::in_image(program, arguments),
            timeout: check.attempt_timeout(),
            limit: check.limit(),
        })
    }
}

/// Returns the variables that a container has before the user's own.
pub(super) fn environment<'a>(
    container: &'a Container,
    view: View<'_>,
) -> BTreeMap<&'a str, String> {
    let mut environment = sort::map([
        ("HOME", container.user.home.clone()),
        ("HOSTNAME", view.hostname().into()),
        ("PATH", DEFAULT_PATH.into()),
    ]);

    let of_image = container.image.config.env.iter().filter_map(|entry| entry.split_once('='));
    environment.extend(of_image.map(|(name, value)| (name, value.into())));
    environment
}

/// Creates a file or a directory for the container's user, in place of a file of the image.
pub(super) fn install_file(
    volume: &Volume,
    container: &Container,
    path: &str,
    bytes: &[u8],
) -> io::Result<()> {
    let absolute =
        if path.starts_with('/') { path.into() } else { format!("{}/{path}", container.directory) };
    let resolved = container.root.resolve(&absolute).map_err(io::Error::other)?;
    let own = &resolved[1..];

    if path.ends_with('/') {
        volume.install(&format!("{own}/"), &[])?;
    } else {
        let _ = volume.install_removal(own);
        volume.install(own, bytes)?;
    }

    for end in own.match_indices('/').map(|(end, _)| end).chain([own.len()]) {
        if volume.owner(&volume.status(&own[..end])?).is_none() {
            volume.open(&own[..end])?.set_owner((container.user.id, container.user.group))?;
        }
    }
    Ok(())
}
