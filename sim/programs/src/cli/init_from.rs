//! `init --from`: writes the test of a compose file.

use std::{
    fs::{self, File},
    io::Write as _,
    path::{Component, Path, PathBuf},
};

use crate::{
    config::ComposeDocument,
    text::{file_name, print, shell_word},
};

const NAME: &str = "orrery.toml";
const TEMPLATE: &str = include_str!("../../examples/compose/template.toml");

/// Returns the path that leads from a directory to a file. Both exist.
fn relative_path(directory: &Path, file: &Path) -> std::io::Result<PathBuf> {
    let directory = directory.canonicalize()?;
    let parent = std::path::absolute(file)?.parent().unwrap_or(file).canonicalize()?;

    let common =
        directory.components().zip(parent.components()).take_while(|(a, b)| a == b).count();
    let up = directory.components().skip(common).map(|_| Component::ParentDir);
    let path: PathBuf = up.chain(parent.components().skip(common)).collect();
    Ok(path.join(file.file_name().unwrap_or_default()))
}

pub(super) fn run(directory: &Path, compose: &Path) -> Result<(), String> {
    let path = directory.strip_prefix(".").unwrap_or(directory).join(NAME);
    if path.symlink_metadata().is_ok() {
        return Err(format!(
            "{} exists, so nothing was written; name another directory",
            file_name(&path)
        ));
    }

    let document = ComposeDocument::resolve(&[compose.into()], &[])
        .map_err(|cause| format!("{}: {cause}", file_name(compose)))?;

    // The service with the lowest published port is the likeliest to take the requests.
    let ports = document
        .services
        .iter()
        .flat_map(|(name, it)| it.ports.iter().map(move |port| (port.target, name)));
    let first = document.services.keys().next().map(|name| (80, name));
    let (port, service) = ports.min().or(first).ok_or("the compose file has no service")?;

    let write = || {
        fs::create_dir_all(directory)?;
        let quoted = |text: &str| serde_json::Value::from(text).to_string();
        let text = TEMPLATE
            .replace(
                r#""compose.yaml""#,
                &quoted(&relative_path(directory, compose)?.to_string_lossy()),
            )
            .replace("port = 80", &format!("port = {port}"))
            .replace(r#""web""#, &quoted(service));
        File::create_new(&path)?.write_all(text.as_bytes())
    };
    write().map_err(|error| format!("cannot write {}: {error}", file_name(&path)))?;

    let path = shell_word(&path);
    print(&format!("wrote {path}, which checks the services' health; edit it to add a workload"))?;
    print(&format!("next: orrery-sim run {path}"))
}
