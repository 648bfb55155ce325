//! The forms of an image, and the tools that fetch one by its name.

use std::{
    fs,
    net::{TcpListener, TcpStream},
    process::{Child, Command, Stdio},
    thread::sleep,
    time::Duration,
};

use super::{succeed, with_small};
use crate::front::command::{Directory, Output, can_run};

/// Returns a directory with an empty cache, and `tiny.tar`: one layer with the program of musl.
fn with_tiny() -> Option<Directory> {
    let directory = with_small().filter(|_| can_run(&["skopeo"]))?;
    let build = r#"
        set -e
        buildah() { command buildah --storage-driver vfs --root "$PWD/storage" --runroot "$PWD/run" "$@"; }
        mkdir -p root/lib
        musl-gcc -o root/hello "$0/musl-hello.c"
        cp -L /lib/ld-musl-x86_64.so.1 root/lib
        container=$(buildah from scratch)
        buildah add --quiet "$container" root /
        buildah config --entrypoint '["/hello"]' --user 7 "$container"
        buildah commit --quiet --format docker "$container" docker-archive:tiny.tar:tiny:1
        rm cache
    "#;
    succeed(
        Command::new("sh")
            .args(["-c", build, super::SMALL_SOURCES])
            .current_dir(directory.path("")),
    );
    Some(directory)
}

fn skopeo(directory: &Directory, arguments: &str) {
    succeed(Command::new("skopeo").args(arguments.split(' ')).current_dir(directory.path("")));
}

/// Runs an image, and returns the standard error. No tool but the one that is named is called.
#[track_caller]
fn assert_runs(directory: &Directory, image: &str, tool: &str) -> String {
    let output = fetch(directory, image, tool).exits_with(0);
    assert!(output.stdout.contains("uid: 7\n"), "{}", output.stdout);
    output.stderr
}

fn fetch(directory: &Directory, image: &str, tool: &str) -> Output {
    Output::of(
        directory.command(&format!("exec --image {image}")).env("ORRERY_SIM_IMAGE_TOOL", tool),
    )
}

#[test]
fn each_form_of_an_image_runs() {
    let Some(directory) = with_tiny() else { return };
    skopeo(&directory, "copy docker-archive:tiny.tar oci:gzip:tiny");
    skopeo(&directory, "copy --dest-compress-format zstd docker-archive:tiny.tar oci:zstd");
    skopeo(
        &directory,
        "copy --dest-compress-format zstd:chunked docker-archive:tiny.tar oci:chunked",
    );
    skopeo(&directory, "copy docker-archive:tiny.tar oci-archive:oci.tar");
    succeed(Command::new("gzip").arg("--keep").arg(directory.path("tiny.tar")));

    let forms = [
        "tiny.tar",
        "tiny.tar.gz",
        "docker-archive:tiny.tar:tiny:1",
        "oci:gzip:tiny",
        "./zstd",
        "./chunked",
        "oci.tar",
    ];
    for form in forms {
        assert!(assert_runs(&directory, form, "podman").contains("importing"), "{form}");
        assert_eq!(assert_runs(&directory, form, "podman"), "", "{form}");
        fs::remove_dir_all(directory.path("cache")).unwrap();
    }

    fetch(&directory, "docker-archive:tiny.tar:other", "podman").assert_error("which has tiny:1");

    // This archive has no manifest of a registry, and its tag cannot stand in for one.
    let digest = format!("sha256:{}", "0".repeat(64));
    fetch(&directory, &format!("docker-archive:tiny.tar:tiny:1@{digest}"), "podman")
        .assert_error("No image there is known to have that digest");
    fetch(&directory, &format!("oci:gzip:tiny@{digest}"), "podman").assert_error("which has tiny");

    let whole = fs::read(directory.path("tiny.tar")).unwrap();
    directory.write("cut.tar", &whole[..whole.len() / 2]);
    fetch(&directory, "cut.tar", "podman").assert_error("it is truncated");
}

#[test]
fn engine_saves_an_image_once_for_each_id() {
    let Some(directory) = with_tiny() else { return };
    for tool in ["docker", "podman"] {
        let script = r#"echo "$1" >> calls
            case "$1" in
            image) cat id ;;
            pull) test "$4" = tiny:1 && echo one > id ;;
            save) cp tiny.tar "$3" ;;
            esac"#;
        directory.write_script(&format!("bin/{tool}"), script);
        directory.write("calls", "");

        assert_runs(&directory, "tiny:1", tool);
        assert_runs(&directory, "tiny:1", tool);
        directory.write("id", "two");
        assert_runs(&directory, "tiny:1", tool);
        assert_eq!(
            directory.read("calls").replace('\n', " "),
            "image pull image save image image save "
        );

        fs::remove_file(directory.path("id")).unwrap();
        fetch(&directory, "other:1", tool).assert_error("no tool has it");
    }
}

struct Registry(Child);

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn skopeo_copies_from_a_registry_on_loopback() {
    let Some(directory) = with_tiny().filter(|_| can_run(&["docker-registry"])) else { return };
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let storage = directory.path("registry");
    directory.write(
        "registry.yml",
        format!("version: 0.1\nstorage: {{filesystem: {{rootdirectory: {storage:?}}}}}\nhttp: {{addr: '{address}'}}\n"),
    );

    let mut server = Command::new("docker-registry");
    server
        .arg("serve")
        .arg(directory.path("registry.yml"))
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let _registry = Registry(server.spawn().unwrap());
    let is_up = (0..600).any(|_| {
        sleep(Duration::from_millis(50));
        TcpStream::connect(address).is_ok()
    });
    assert!(is_up);

    let name = format!("{address}/team/tiny:1");
    skopeo(
        &directory,
        &format!("copy --dest-tls-verify=false docker-archive:tiny.tar docker://{name}"),
    );
    assert!(assert_runs(&directory, &name, "skopeo").contains("fetching"));
    assert_eq!(assert_runs(&directory, &name, "skopeo"), "");
}
