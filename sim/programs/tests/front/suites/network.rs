//! Libraries for sockets, whose tests rely on a loopback interface that delivers within the sender's call.

use super::Project;

/// npm's package of ws has no tests, so they come from Debian's source package. apt gets lists of its own for that.
const INSTALL_WS: &str = r#"
    mkdir -p apt/lists/partial source
    line='deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $(REPO_URI) bookworm main'
    apt-get indextargets --format "$line" 'Identifier: Packages' 'Label: Debian' | head -n 1 > apt/sources.list
    set -- -qq -o Dir::Etc::SourceList="$PWD/apt/sources.list" -o Dir::Etc::SourceParts=-
    set -- "$@" -o Dir::State::Lists="$PWD/apt/lists" -o Dir::Cache="$PWD/apt"
    apt-get "$@" update
    apt-get "$@" source --download-only node-ws
    tar -xzf node-ws_8.11.0*.orig.tar.gz -C source --strip-components 1
    cd source
    npm pkg delete devDependencies peerDependencies
    npm install --silent --ignore-scripts mocha@8.4.0"#;

/// Unpacks a release of a crate, as a workspace of its own. As for a dependency, no lint of a later compiler fails its build.
/// Its lock file applies, unless the registry lacks one of those releases.
fn from_crate(name: &str, version: &str) -> Option<Project> {
    let script = format!(
        r#"mkdir src
        touch src/lib.rs
        printf '[workspace]\n[package]\nname = "fetch"\n[dependencies]\n{name} = "={version}"\n' > Cargo.toml
        cargo vendor --quiet
        mv vendor/{name} source
        rm -r Cargo.* src vendor
        cd source
        printf '\n[workspace]\n[profile.dev]\ndebug = false\n' >> Cargo.toml
        mkdir .cargo
        echo 'build.rustflags = ["--cap-lints=allow"]' > .cargo/config.toml
        cargo fetch --quiet || cargo update --quiet"#
    );
    Project::install(name, &["cargo"], &script)
}

/// Asserts that a command, whose words are separated by spaces, passes and repeats.
#[track_caller]
fn assert_healthy(project: Option<Project>, command: &str) {
    let Some(project) = project else { return };
    project.assert_passes_and_repeats(&Vec::from_iter(command.split_whitespace()));
}

#[test]
#[ignore = "installs tornado; run by `cargo verify --long`"]
fn tornado_passes() {
    let modules = [
        "httpserver",
        "ioloop",
        "iostream",
        "netutil",
        "simple_httpclient",
        "tcpclient",
        "tcpserver",
        "websocket",
    ];
    let modules = modules.map(|module| format!("tornado.test.{module}_test")).join(" ");

    // The installed package has the tests too, and their bytecode. One is disabled, since unittest cannot leave it out: it needs
    // a machine that refuses port 1, so it fails in Docker too, for any user but root.
    let prepare = "rm -r tornado
        sed -i 's/def test_source_port_fail/def disabled/' ../venv/lib/*/site-packages/tornado/test/tcpclient_test.py
        ../venv/bin/python -m compileall -q ../venv/lib/*/site-packages/tornado/test";
    let project = Project::from_sdist("tornado", "6.5.7", &[], prepare);
    assert_healthy(project, &format!("python -m unittest {modules}"));
}

#[test]
#[ignore = "installs pyzmq; run by `cargo verify --long`"]
fn pyzmq_passes() {
    let files = "asyncio context device monitor multipart pair poll pubsub reqrep socket";
    let files = Vec::from_iter(files.split(' ').map(|file| format!("tests/test_{file}.py")));

    let requirements = ["pytest==8.4.2", "pytest-asyncio==1.2.0", "tornado==6.5.7"];
    let project = Project::from_sdist("pyzmq", "27.1.0", &requirements, "rm -r zmq");

    // A large test takes 4 GiB.
    assert_healthy(project, &format!("python -m pytest -m not(large) {}", files.join(" ")));
}

#[test]
#[ignore = "installs ws; run by `cargo verify --long`"]
fn ws_passes() {
    let files = ["create-websocket-stream", "websocket-server", "websocket"];
    let files = files.map(|file| format!("test/{file}.test.js")).join(" ");

    let project = Project::install("ws", &["apt-get", "npm", "node", "tar"], INSTALL_WS);

    // On Node 20, this test fails on Linux too.
    let failing = "cleans.event.handlers.on.precreated.server";
    assert_healthy(project, &format!("npx mocha --invert --grep {failing} {files}"));
}

#[test]
#[ignore = "builds the tests of mio; run by `cargo verify --long`"]
fn mio_passes() {
    // The packages of later releases have no tests. Multicast is refused and reported, and the other two
    // modules are stress tests that take minutes.
    let command =
        "cargo test --test test -- --skip multicast --skip test_battery --skip test_custom_evented";
    assert_healthy(from_crate("mio", "0.6.19"), command);
}

#[test]
#[ignore = "builds the tests of tokio; run by `cargo verify --long`"]
fn tokio_passes() {
    let programs = ["rt_common", "tcp_accept", "tcp_shutdown", "tcp_stream", "udp"];
    let programs = programs.map(|program| format!("--test {program}")).join(" ");

    let command = format!("cargo test --features full,test-util {programs}");
    assert_healthy(from_crate("tokio", "1.55.1"), &command);
}
