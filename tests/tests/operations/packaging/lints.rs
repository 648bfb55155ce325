//! Static checks of the shell scripts and the manifests.

use std::{fs, os::unix::fs::symlink, process::Command};

use tests::install::{conda, find_or_install};
use walkdir::WalkDir;

use super::tools::{deploy, run};

#[test]
#[ignore = "installs shellcheck; run by `cargo verify --all`"]
fn shell_scripts_pass_shellcheck() {
    let Some(shellcheck) = find_or_install("shellcheck", &conda("shellcheck")) else { return };
    let files = WalkDir::new(deploy("")).into_iter().map(|entry| entry.unwrap().into_path());
    let is_script = |path: &_| {
        fs::read(path)
            .is_ok_and(|text| text.starts_with(b"#!/bin/sh") || text.starts_with(b"#!/bin/bash"))
    };
    let scripts: Vec<_> = files.filter(is_script).collect();
    assert!(scripts.len() >= 4, "{scripts:?}");
    let others = [
        "../.ci/install",
        "../.ci/run",
        "../fuzz/benchmark.sh",
        "../sim/programs/examples/shell/audit.sh",
        "../sim/programs/examples/shell/save.sh",
        "../sim/flaky/src/exec/runner/hook.sh",
        "../sim/flaky/src/exec/runner/junit/build.sh",
        "../sim/flaky/src/exec/runner/driver.bash",
        "../tests/tests/servers/clusters/mini-redis.sh",
        "../tests/verify/only-package.sh",
    ]
    .map(deploy);
    let of_images = ["../sim/programs/examples/compose", "../sim/programs/tests/front/images"]
        .into_iter()
        .flat_map(|directory| WalkDir::new(deploy(directory)))
        .map(|entry| entry.unwrap().into_path())
        .filter(|path| path.extension().is_some_and(|it| it == "sh") || is_script(path));
    run(Command::new(shellcheck).arg("-x").args(scripts).args(others).args(of_images));
}

#[test]
#[ignore = "installs kubectl and kubernetes-validate; run by `cargo verify --long`"]
fn manifests_match_the_schemas_of_the_kubernetes_api() {
    let pip =
        "python3 -m venv \"$0\" && \"$0/bin/pip\" install --quiet kubernetes-validate==1.37.0";
    let Some(kubectl) = find_or_install("kubectl", &conda("kubernetes-client")) else { return };
    let Some(validate) = find_or_install("kubernetes-validate", pip) else { return };
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("all.yaml");
    // kustomize takes only relative paths.
    symlink(deploy("kubernetes"), dir.path().join("kubernetes")).unwrap();
    let with_component = "resources: [kubernetes/base]\ncomponents: [kubernetes/node-zone]\n";
    fs::write(dir.path().join("kustomization.yaml"), with_component).unwrap();
    for (overlay, objects) in
        [(deploy("kubernetes/base"), 8), (deploy("kubernetes/secure"), 8), (dir.path().into(), 10)]
    {
        let rendered = run(Command::new(&kubectl).arg("kustomize").arg(overlay));
        assert!(rendered.contains("resourceNames:\n  - orrery\n"), "the Role names another object");
        fs::write(&file, rendered).unwrap();
        let report = run(Command::new(&validate).arg("--strict").arg(&file));
        assert_eq!(report.matches(" passed ").count(), objects, "{report}");
    }

    for job in ["sweep/sim-job.yaml", "sweep/orrery-sim-job.yaml"] {
        let report = run(Command::new(&validate).arg("--strict").arg(deploy(job)));
        assert_eq!(report.matches(" passed ").count(), 1, "{report}");
    }
}
