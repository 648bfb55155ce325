//! `init --from`: writes the test of a compose file.

use std::{
    fs::{
        File, {self},
    },
    io::Write as _,
    path::{Path, PathBuf},
};

use harness::{
    arguments::{Command, Invocation},
    low_level::text::{one_line, print_stderr},
};
use sim_image::text::{file_name, print, shell_word};

use crate::{
    config::{ComposeDocument, load_compose, with_override},
    web::exploration::Findings,
};

const NAME: &str = "orrery.toml";
const TEMPLATE: &str = include_str!("../../examples/compose/template.toml");

/// The names of the images of each store that has a stock workload.
const STORES: [(&[&str], &str); 3] = [
    (&["redis", "valkey"], include_str!("../../examples/compose/stores/redis.toml")),
    (&["postgres", "postgresql"], include_str!("../../examples/compose/stores/postgres.toml")),
    (&["etcd"], include_str!("../../examples/compose/stores/etcd.toml")),
];

/// Returns the path that leads from a directory to a file. Both exist.
fn relative_path(directory: &Path, file: &Path) -> std::io::Result<PathBuf> {
    let directory = directory.canonicalize()?;
    let parent = std::path::absolute(file)?.parent().unwrap_or(file).canonicalize()?;

    let path = pathdiff::diff_paths(&parent, directory).unwrap_or(parent);
    Ok(path.join(file.file_name().unwrap_or_default()))
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Finds the default load of a compose file.
fn explore(compose: &Path) -> Result<Findings, String> {
    let invocation = Invocation::new(Command::Doctor);
    Ok(load_compose(compose)?.explore(&invocation)?.unwrap_or_default())
}

/// Returns a comment for each kind of store among the services, with the workload that tests it directly.
fn store_workloads(document: &ComposeDocument) -> impl Iterator<Item = String> {
    STORES.iter().filter_map(|(images, workload)| {
        let mut services = document.services.iter();
        let (name, _) = services.find(|(_, service)| images.contains(&service.image_name()))?;

        let lines = workload.replace(r#""store""#, &quoted(name));
        let lines = lines.lines().map(|line| format!("# {line}").trim_end().to_owned() + "\n");
        Some(format!(
            "\n# In place of the endpoints, this workload tests whether {} keeps what it has acknowledged. A cache need not.\n#\n{}",
            one_line(name),
            String::from_iter(lines)
        ))
    })
}

pub(super) fn run(directory: &Path, compose: &Path) -> Result<(), String> {
    let path = directory.strip_prefix(".").unwrap_or(directory).join(NAME);
    if path.symlink_metadata().is_ok() {
        return Err(format!(
            "{} exists, so nothing was written; name another directory",
            file_name(&path)
        ));
    }

    let document = ComposeDocument::resolve(&with_override(compose), &[])
        .map_err(|cause| format!("{}: {cause}", file_name(compose)))?;

    // The service with the lowest published port is the likeliest to take the requests.
    let ports = document.services.iter().flat_map(|(name, service)| {
        service.published_ports().into_iter().map(move |port| (port, name))
    });
    let first = document.services.keys().next().map(|name| (80, name));
    let (port, service) = ports.min().or(first).ok_or("the compose file has no service")?;

    // The file is of use even if the images are not there yet.
    let findings = explore(compose).unwrap_or_else(|cause| {
        print_stderr(&format!("warning: the file gets no endpoints, because {cause}"));
        Findings::default()
    });

    let write = || {
        fs::create_dir_all(directory)?;
        let compose = quoted(&relative_path(directory, compose)?.to_string_lossy());
        let mut text = TEMPLATE
            .replace(r#""compose.yaml""#, &compose)
            .replace("port = 80", &format!("port = {port}"))
            .replace(r#""web""#, &quoted(service));
        if !findings.apis.is_empty() {
            text += &format!("\n{}", findings.tables());
        }
        text.extend(store_workloads(&document));
        File::create_new(&path)?.write_all(text.as_bytes())
    };
    write().map_err(|error| format!("cannot write {}: {error}", file_name(&path)))?;

    let path = shell_word(&path);
    if findings.apis.is_empty() {
        print(&format!("wrote {path}, which checks the services' health; edit it to add a load"))?;
    } else {
        print(&findings.describe())?;
        for what in &findings.dropped {
            print(&format!("left out: {}", one_line(what)))?;
        }
        print(&format!("wrote {path}, which has that load; edit it to add further requests"))?;
    }
    print(&format!("next: orrery-sim run {path}"))
}
