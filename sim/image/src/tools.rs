//! The user's tools that turn the name of an image into an archive. They have the credentials, the mirrors and the images that
//! were built here.
//!
//! A tool is asked for the image's id each time, because a tag moves. It writes the archive only for an id that is new.

use std::{env, fs::File, path::Path, process::Command, sync::Arc};

use harness::low_level::text::{excerpt, print_stderr, unknown};

use super::{
    archive::Archive,
    digest::digest_of,
    store::{Image, Store, show_progress},
};
use crate::host::tool::{
    ToolError, {self},
};

/// The variable that names the only tool to call.
const TOOL_VARIABLE: &str = "ORRERY_SIM_IMAGE_TOOL";
const MAX_NAME_BYTES: usize = 512;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Pull {
    IfMissing,
    Never,
}

#[derive(Clone, Copy, PartialEq)]
enum Tool {
    Docker,
    Podman,
    Skopeo,
}

const TOOLS: [Tool; 3] = [Tool::Docker, Tool::Podman, Tool::Skopeo];

/// Returns whether a name is one in a registry on this machine, which Docker reaches without TLS.
fn is_on_loopback(name: &str) -> bool {
    let host = name.split_once('/').map_or("", |(host, _)| host);
    ["localhost:", "127.0.0.1:"].iter().any(|prefix| host.starts_with(prefix))
}

impl Tool {
    fn name(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Podman => "podman",
            Self::Skopeo => "skopeo",
        }
    }

    fn command(self) -> Command {
        let mut command = Command::new(self.name());
        if self == Self::Skopeo {
            command.args(["--override-os", "linux", "--override-arch", "amd64"]);
        }
        command
    }

    /// Returns its id of an image that it has, or for skopeo of one in a registry.
    fn identify(self, name: &str) -> Result<String, ToolError> {
        let mut command = self.command();
        if self == Self::Skopeo {
            command.args(["inspect", "--raw", "--config"]);
            command.args(is_on_loopback(name).then_some("--tls-verify=false"));
            return Ok(digest_of(&tool::query(command.arg(format!("docker://{name}")))?.stdout));
        }

        let id = tool::query(command.args(["image", "inspect", "--format", "{{.Id}}", name]))?;
        Ok(String::from_utf8_lossy(&id.stdout).trim().into())
    }

    fn pull(self, name: &str) -> Result<String, ToolError> {
        if self != Self::Skopeo {
            tool::run(self.command().args(["pull", "--platform", "linux/amd64", name]))?;
        }
        self.identify(name)
    }

    /// Writes an archive in Docker's format, because OCI's has no health check.
    fn save(self, name: &str, path: &Path) -> Result<(), ToolError> {
        let mut command = self.command();
        if self == Self::Skopeo {
            command.arg("copy").args(is_on_loopback(name).then_some("--src-tls-verify=false"));
            command.arg(format!("docker://{name}"));
            command.arg(format!("docker-archive:{}", path.display()));
        } else {
            command.args(["save", "-o"]).arg(path).arg(name);
        }
        tool::run(&mut command)
    }
}

fn chosen_tools() -> Result<Vec<Tool>, String> {
    let Some(name) = env::var(TOOL_VARIABLE).ok().filter(|name| !name.is_empty()) else {
        return Ok(TOOLS.into());
    };
    let tool = TOOLS.into_iter().find(|tool| tool.name().eq_ignore_ascii_case(&name));
    let error = || format!("{TOOL_VARIABLE}: {}", unknown("tool", &name, TOOLS.map(Tool::name)));
    Ok(vec![tool.ok_or_else(error)?])
}

/// Returns the first tool that has an image, or else the first that can pull it, with its id of that.
fn identify(name: &str, pull: Pull) -> Result<(Tool, String), String> {
    let tools = chosen_tools()?;
    let local = tools.iter().filter(|tool| **tool != Tool::Skopeo).map(|tool| (*tool, false));
    let remote = tools.iter().filter(|_| pull == Pull::IfMissing).map(|tool| (*tool, true));

    let mut causes: Vec<(Tool, String)> = Vec::new();
    for (tool, pulls) in local.chain(remote) {
        match if pulls { tool.pull(name) } else { tool.identify(name) } {
            Ok(id) => return Ok((tool, id)),
            // A pull has shown its own error.
            Err(ToolError::Failed(cause)) if causes.iter().all(|(other, _)| *other != tool) => {
                causes.push((tool, excerpt(cause.as_bytes())));
            }
            Err(_) => {}
        }
    }

    let remedy = "or name an archive of `docker save` in `images` or ORRERY_SIM_IMAGES";
    if causes.is_empty() {
        let tools =
            if pull == Pull::Never { "docker or podman" } else { "docker, podman or skopeo" };
        return Err(format!("no tool can fetch it; install {tools}, {remedy}"));
    }
    let lines = causes.iter().map(|(tool, cause)| format!("\n  {}: {cause}", tool.name()));
    Err(format!("no tool has it; correct its name, {remedy}{}", lines.collect::<String>()))
}

/// Returns the image with a name.
pub(super) fn fetch(name: &str, pull: Pull) -> Result<Arc<Image>, String> {
    let is_valid = name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-/:@".contains(&byte))
        && name.len() <= MAX_NAME_BYTES;
    if !is_valid {
        return Err(
            "it is neither a name such as postgres:17, nor a path that begins with `./`".into()
        );
    }

    let store = Store::of_user()?;
    let pinned = name.contains("@sha256:").then(|| store.load_alias(name));
    if let Some(image) = pinned.flatten() {
        return Ok(image);
    }

    let (tool, id) = identify(name, pull)?;
    let key = format!("{} {id}", tool.name());
    if let Some(image) = store.load_alias(&key) {
        return Ok(image);
    }

    // Another process may have fetched it during the wait.
    let writer = store.writer()?;
    if let Some(image) = store.load_alias(&key) {
        return Ok(image);
    }

    print_stderr(&format!("fetching {name} with {}", tool.name()));
    let path = writer.staging_file();
    if let Err(ToolError::Failed(cause)) = tool.save(name, &path) {
        return Err(format!("{} has failed to save it: {cause}", tool.name()));
    }

    let file = File::open(&path)
        .map_err(|error| format!("{} has written no archive: {error}", tool.name()))?;
    let mut archive = Archive::of_tar(Box::new(file))?;

    // For a name without a tag, `docker save` writes all tags of the repository. Other archives may have no name at all.
    let manifest = match archive.manifest(Some(name))? {
        Some(manifest) => manifest,
        None => archive.manifest(None)?.ok_or("its archive has no image")?,
    };
    let image = writer.import(&mut archive, &manifest, show_progress(name))?;
    writer.add_alias(name, &image)?;
    writer.add_alias(&key, &image)?;
    Ok(image)
}
