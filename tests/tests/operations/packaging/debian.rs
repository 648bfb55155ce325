//! The Debian package and its configuration.

use std::{fs, path::Path, process::Command};

use redis::Commands as _;
use rustix::process::Signal;
use tests::{
    cluster::{connect, consecutive_ports, local},
    documents::root,
    process::{self, Process, binary, eventually},
};

use tests::install::find_or_install;

use super::tools::{deploy, is_ready, path_with, require, run};

/// Runs the unit's command with this program and configuration, on other ports and data.
fn assert_serves(program: &Path, config: &Path) {
    let unit = fs::read_to_string(deploy("debian/orrery.service")).unwrap();
    let args = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/orrery "));
    let args = args.unwrap().strip_suffix(" /etc/orrery/orrery.toml").unwrap();
    let data = tempfile::tempdir().unwrap();
    let port = consecutive_ports(2);
    let mut command = Command::new(program);
    command.args(args.split(' ')).arg(config).env("ORRERY_DATA", data.path());
    for (name, port) in [("CLIENT", port), ("PEER", port + 10_000), ("HTTP", port + 1)] {
        command.env(format!("ORRERY_{name}"), local(port).to_string());
    }
    let mut node = Process::run("orrery.service", command);
    node.line("ready ").expect("the node starts");
    eventually("a ready node", || is_ready(port + 1, None).then_some(()));
    // `systemctl reload` must work with nothing but a shell.
    let reload = unit.lines().find_map(|line| line.strip_prefix("ExecReload=/bin/sh -c ")).unwrap();
    let reload = reload.replace("${MAINPID}", &node.id().as_raw_nonzero().to_string());
    run(Command::new("/bin/sh").args(["-c", reload.trim_matches('\'')]).env("PATH", data.path()));
    eventually("a write", || connect(local(port)).set::<_, _, ()>("key", "value").ok());
    let value: String = eventually("a read", || connect(local(port)).get("key").ok());
    assert_eq!(value, "value");
    node.signal(Signal::TERM);
    assert_eq!(node.wait().code(), Some(0));
}

#[test]
fn unit_command_serves_with_the_packaged_configuration() {
    if require(&["curl"]) {
        assert_serves(binary(), &deploy("debian/orrery.toml"));
    }
}

#[test]
fn packaged_configuration_is_valid_with_its_examples_enabled() {
    let check =
        |file: &Path| run(Command::new(binary()).args(["config", "check", "--config"]).arg(file));
    let settings = check(&deploy("debian/orrery.toml"));
    for value in ["127.0.0.1:7001", "127.0.0.1:17001", "127.0.0.1:8001", "/var/lib/orrery"] {
        assert!(settings.contains(value), "{value} is missing from:\n{settings}");
    }

    let dir = tempfile::tempdir().unwrap();
    super::api_server::create_certificates(dir.path());
    fs::write(dir.path().join("users.acl"), "user app on >secret\n").unwrap();
    fs::write(dir.path().join("password"), "secret\n").unwrap();
    let text = fs::read_to_string(deploy("debian/orrery.toml")).unwrap();
    let is_example = |rest: &&str| rest.starts_with(char::is_alphabetic);
    let lines = text.lines().map(|line| line.strip_prefix('#').filter(is_example).unwrap_or(line));
    let text = lines.collect::<Vec<_>>().join("\n");
    let text = text.replace("/etc/orrery/node.", "/etc/orrery/127.0.0.1.");
    let text = text.replace("/etc/orrery", dir.path().to_str().unwrap());
    let text = text.replace("node1.example.com", "127.0.0.1").replace("10.0.0.", "127.0.0.");
    let file = dir.path().join("orrery.toml");
    fs::write(&file, text).unwrap();
    assert!(check(&file).contains("users.acl"));
}

#[test]
#[ignore = "installs cargo-deb; run by `cargo verify --long`"]
fn unpacked_package_is_complete_and_its_binary_serves() {
    let install = "cargo install cargo-deb --version 3.8.0 --locked --quiet --debug \
                   --config profile.dev.debug=false --root \"$0\"";
    if !require(&["curl", "dpkg-deb", "dpkg-shlibdeps"]) {
        return;
    }
    let Some(cargo_deb) = find_or_install("cargo-deb", install) else { return };
    let dir = tempfile::tempdir().unwrap();
    let mut build = Command::new(deploy("debian/build.sh"));
    build.current_dir(root()).env("PATH", path_with(cargo_deb.parent().unwrap()));
    build.arg("--binary").arg(binary()).arg("--sim-binary").arg(process::build("orrery-sim"));
    build.arg("--output").arg(dir.path()).args(["--", "--fast"]);
    let package = run(&mut build);
    let files = dir.path().join("files");
    run(Command::new("dpkg-deb").arg("--raw-extract").arg(package.trim()).arg(&files));

    for file in [
        "usr/lib/systemd/system/orrery.service",
        "usr/lib/sysusers.d/orrery.conf",
        "usr/share/man/man1/orrery.1.gz",
        "usr/share/man/man1/orrery-serve.1.gz",
        "usr/share/bash-completion/completions/orrery",
        "usr/share/zsh/vendor-completions/_orrery",
        "usr/share/fish/vendor_completions.d/orrery.fish",
        "usr/share/man/man1/orrery-sim.1.gz",
        "usr/share/man/man1/orrery-sim-run.1.gz",
        "usr/share/bash-completion/completions/orrery-sim",
        "usr/share/zsh/vendor-completions/_orrery-sim",
        "usr/share/fish/vendor_completions.d/orrery-sim.fish",
        "usr/share/doc/orrery/examples/redis-everysec.toml",
    ] {
        assert!(fs::metadata(files.join(file)).is_ok_and(|file| file.len() > 0), "{file}");
    }
    let version = run(Command::new(files.join("usr/bin/orrery-sim")).arg("--version"));
    assert!(version.starts_with("orrery-sim "), "{version}");

    let control = |name: &str| fs::read_to_string(files.join("DEBIAN").join(name)).unwrap();
    assert!(control("control").contains("Package: orrery\n"));
    assert_eq!(control("conffiles").trim(), "/etc/orrery/orrery.toml");
    assert!(control("postinst").contains("systemd-sysusers"));
    assert!(!control("postinst").contains("deb-systemd-invoke"), "it starts or restarts the node");
    assert_serves(&files.join("usr/bin/orrery"), &files.join("etc/orrery/orrery.toml"));
}
