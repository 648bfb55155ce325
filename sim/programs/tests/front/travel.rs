//! A run is the same for another user, in another directory.
#![cfg(unix)]

use std::{
    fs,
    os::unix::{fs::symlink, process::CommandExt as _},
    path::PathBuf,
    process::Command,
};

use super::{
    command::{Directory, Output, can_run},
    images::{add_compose, is_root, with_small},
};

const PYTHON: &str = "/usr/bin/python3";
const NOBODY: u32 = 65_534;

/// One user's machine: a home, a cache, a time zone, and a clone of the project.
struct Checkout {
    machine: Directory,
    project: PathBuf,
    time_zone: &'static str,
    /// The user, unless that is the test's own.
    user: Option<u32>,
}

impl Checkout {
    /// Returns two that have the same files, and differ in all else.
    fn pair(files: &[(&str, &str)]) -> [Self; 2] {
        let first = Self::new(Directory::beside_build(), "shop", "Asia/Tokyo", files);
        let mut second = Self::new(Directory::new(), "home/src/other-name", "America/Lima", files);
        second.user = is_root().then_some(NOBODY);
        second.shell("chmod -R g+w . && find . -exec touch -d 2001-01-01 {} +");
        [first, second]
    }

    fn new(
        machine: Directory,
        path: &str,
        time_zone: &'static str,
        files: &[(&str, &str)],
    ) -> Self {
        let project = machine.path(path);
        fs::create_dir_all(project.join(".git")).unwrap();
        fs::create_dir_all(machine.path("home/bin")).unwrap();
        for (name, text) in files {
            fs::write(project.join(name), text).unwrap();
        }

        let checkout = Self { machine, project, time_zone, user: None };
        let program = env!("CARGO_BIN_EXE_orrery-sim");
        let copy = checkout.machine.path("orrery-sim");
        checkout.shell(&format!("cp '{program}' '{}'", copy.display()));
        checkout
    }

    fn shell(&self, script: &str) {
        let mut shell = Command::new("sh");
        shell
            .args(["-c", script])
            .current_dir(&self.project)
            .env("HOME", self.machine.path("home"));
        assert!(shell.status().unwrap().success(), "{script}");
    }

    fn run(&self, arguments: &str) -> Output {
        let home = self.machine.path("home");
        let mut command = Command::new(self.machine.path("orrery-sim"));
        command.args(arguments.split(' ')).current_dir(&self.project).env_clear();
        command.env("HOME", &home).env("TZ", self.time_zone).env("ORRERY_SIM_IMAGES", "small.tar");
        command.envs(crate::front::dates::pinned());
        command.env("PATH", format!("{}/bin:/usr/bin:/bin", home.display()));

        if let Some(user) = self.user {
            self.shell(&format!("chown -hR {user}:{user} '{}'", self.machine.path("").display()));
            command.uid(user).gid(user);
        }
        Output::of(&mut command)
    }
}

/// Finds a failure in one checkout, and asserts that it is the same run in the other.
#[track_caller]
fn assert_travels([finder, other]: &[Checkout; 2], test: &str) {
    let failure = finder.run(&format!("run {test} --jobs 1 --json")).exits_with(1).json();
    let path = PathBuf::from(failure["scenario"].as_str().unwrap());
    let scenario = fs::read_to_string(&path).unwrap();
    assert!(!scenario.contains(finder.machine.path("").to_str().unwrap()), "{scenario}");

    let name = path.strip_prefix(finder.project.canonicalize().unwrap()).unwrap();
    fs::create_dir_all(other.project.join(name).parent().unwrap()).unwrap();
    fs::write(other.project.join(name), &scenario).unwrap();

    let replay = format!("replay {test} {} --json", name.display());
    let replay = other.run(&replay).exits_with(1).json();
    let hash = replay["log_hash"].as_str().unwrap();
    assert!(scenario.contains(&format!("log_hash: \"{hash}\"")), "{hash} in {scenario}");
    assert_eq!(replay["differences"].to_string(), "[]");
}

const RACE: &str = include_str!("regressions/race.sh");
const BUDGET: &str = r#"
workload = { name = "counter", requests = 4, duration = "1s" }
faults.crashes = false
budget = { seeds = 50, aimed_runs = 0, shrink_runs = 1 }
"#;

#[test]
fn race_of_host_programs_replays_for_another_user() {
    if !can_run(&["sh", "sleep", PYTHON]) {
        return;
    }
    let test = format!(
        r#"{BUDGET}
        role = [
            {{ name = "built", command = ["./sleep", "1000"], code = ["library.py"] }},
            {{ name = "installed", command = ["sleep", "1000"] }},
            {{ name = "python", command = ["{PYTHON}", "-S", "{{here}}/server.py"] }},
        ]
        client = {{ count = 1, program.command = ["./race.sh"] }}"#
    );
    let server =
        "import library, time\nprint(open('/proc/self/maps').read(), library)\ntime.sleep(1000)";
    let files =
        [("test.toml", &*test), ("race.sh", RACE), ("server.py", server), ("library.py", "")];

    let checkouts = Checkout::pair(&files);
    for checkout in &checkouts {
        checkout.shell("chmod +x race.sh && cp /bin/sleep . && cp /bin/sleep ~/bin");
    }
    checkouts[0].shell(&format!("{PYTHON} -m compileall -q library.py"));
    assert_travels(&checkouts, "test.toml");
}

#[test]
fn race_in_an_image_replays_for_another_user() {
    let Some(tools) = with_small().filter(|directory| add_compose(directory).is_some()) else {
        return;
    };
    let race = "cd /tmp; echo a > last & echo b > last & wait; grep -q b last";
    let compose = "services:
  idle:
    image: small
    command: [sh, -c, 'ls -ln /mounted; cat /etc/hosts /proc/self/maps; sleep 1000']
    volumes: ['./mounted:/mounted']";
    let test = format!(
        r#"{BUDGET}
        compose = "compose.yaml"
        client = {{ count = 1, program.command = ["sh", "{{here}}/race.sh"] }}"#
    );

    let checkouts = Checkout::pair(&[
        ("test.toml", &test),
        ("compose.yaml", compose),
        ("race.sh", RACE),
        ("last.sh", race),
    ]);
    for checkout in &checkouts {
        let image = tools.path("small.tar");
        let compose = tools.path("bin/docker-compose");
        checkout.shell(&format!("cp '{}' . && cp '{}' ~/bin", image.display(), compose.display()));
        checkout.shell("mkdir mounted && cp -p last.sh mounted");
    }
    assert_travels(&checkouts, "test.toml");

    // Here the race itself is in the image.
    let [finder, other] = &checkouts;
    let command = "--image small.tar --mount mounted:/mounted -- sh /mounted/last.sh";
    let found = finder.run(&format!("exec --seeds 100 {command}")).exits_with(1).stderr;
    let (_, rest) = found.split_once("repeat it with: orrery-sim exec --seed ").unwrap();
    let seed = rest.split(' ').next().unwrap();

    let repeat = format!("exec --verbose --seed {seed} {command}");
    let [first, second] = [finder, other].map(|it| it.run(&repeat).exits_with(1).stderr);
    assert!(first.contains("hash"), "{first}");
    assert_eq!(first, second);
}

#[test]
fn test_runner_has_one_hash_in_two_checkouts() {
    if !can_run(&["sh", PYTHON]) {
        return;
    }
    let test = "import os, unittest
class Test(unittest.TestCase):
    def test(self):
        print(__file__, os.getcwd(), os.stat(__file__), os.listdir('.'))";

    let checkouts = Checkout::pair(&[("test_it.py", test)]);
    checkouts[0].shell(&format!("{PYTHON} -m unittest 2> /dev/null >&2"));
    for arguments in ["-m unittest", "test_it.py"] {
        let command = format!("exec --seed 3 --verbose -- {PYTHON} {arguments}");
        let [first, second] = checkouts.each_ref().map(|it| it.run(&command).exits_with(0));
        assert!(first.stderr.contains("hash"), "{}", first.stderr);
        assert_eq!((first.stdout, first.stderr), (second.stdout, second.stderr));
    }
}

#[test]
fn cargo_test_sees_no_path_and_no_process_of_the_host() {
    if !can_run(&["cargo"]) {
        return;
    }
    let test = r#"#[test] fn variables() { println!("{:?}", Vec::from_iter(std::env::vars())); }"#;
    let manifest =
        "[workspace]\n[package]\nname = 'shop'\nedition = '2021'\n[lib]\npath = 'lib.rs'";

    let [first, second] = [Directory::new(), Directory::new()].map(|directory| {
        directory.write("Cargo.toml", manifest);
        directory.write("lib.rs", test);
        directory.run("exec --verbose -- cargo test -- --nocapture").exits_with(0)
    });
    assert!(first.stdout.contains(r#"("CARGO_MANIFEST_DIR", "/sim-host/project")"#), "{first:?}");
    assert_eq!(first.stdout, second.stdout);

    let hash = |output: &Output| output.stderr.split_once("hash").unwrap().1.to_owned();
    assert_eq!(hash(&first), hash(&second));
}

#[test]
fn real_paths_and_parents_still_lead_to_their_files() {
    if !can_run(&["sh"]) {
        return;
    }
    let directory = Directory::new();
    fs::create_dir_all(directory.path("top/middle/project")).unwrap();
    directory.write("top/far", "");
    directory.write("top/middle/near", "");
    symlink(directory.path("top/far"), directory.path("top/middle/project/link")).unwrap();

    let real = directory.path("top/middle/project");
    let script = format!(
        "set -e; [ {real}/test.toml -ef {{here}}/test.toml ]; cat {{here}}/../near {{here}}/../../far; \
         cd {{here}}; cat link ../near ../../far; test -f ../project/test.toml",
        real = real.display()
    );
    let check = format!("name = 'paths', role = 'node', command = ['sh', '-c', '{script}']");
    let test = format!("role = [{{ name = 'node' }}]\ncheck = [{{ {check} }}]");
    directory.write("top/middle/project/test.toml", test);
    directory.run("run top/middle/project/test.toml --seeds 1").exits_with(0);

    fs::remove_file(directory.path("top/middle/near")).unwrap();
    assert_ne!(directory.run("run top/middle/project/test.toml --seeds 1").code, 0);
}
