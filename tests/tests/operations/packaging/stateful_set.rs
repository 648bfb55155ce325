//! A stand-in for Kubernetes. It runs the pods of the manifests as processes: with their variables, configuration, entry
//! point, readiness probe and preStop hook, and with host names and mounts mapped to loopback ports and temporary files.

use std::{
    collections::BTreeMap,
    fs,
    path::PathBuf,
    process::{Command, Stdio},
};

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tests::{
    cluster::consecutive_ports,
    process::{Process, binary, eventually},
};

use super::{
    api_server::{ApiServer, NAMESPACE, create_certificates},
    tools::{deploy, is_ready, link_binary, run, script},
};

const MAX_PODS: u16 = 5;

pub struct StatefulSet {
    pods: BTreeMap<u16, Process>,
    /// The text of the StatefulSet's manifest, followed by that of its patch.
    manifest: String,
    is_secure: bool,
    first_port: u16,
    pub api: ApiServer,
    dir: TempDir,
}

fn manifest(overlay: &str) -> String {
    fs::read_to_string(deploy(&format!("kubernetes/{overlay}/statefulset.yaml"))).unwrap()
}

impl StatefulSet {
    /// Applies `deploy/kubernetes/base`, without starting a pod.
    pub fn base() -> Self {
        let dir = tempfile::tempdir().unwrap();
        link_binary(dir.path());
        let api = ApiServer::start(dir.path());
        let first_port = consecutive_ports(2 * MAX_PODS);
        let manifest = manifest("base");
        Self { pods: BTreeMap::new(), manifest, is_secure: false, first_port, api, dir }
    }

    /// Applies `deploy/kubernetes/secure` and its Secret, without starting a pod.
    pub fn secure() -> Self {
        let mut set = Self { is_secure: true, ..Self::base() };
        set.manifest += &manifest("secure");
        let secret = set.secret();
        create_certificates(&secret);
        fs::rename(secret.join("127.0.0.1.crt"), secret.join("tls.crt")).unwrap();
        fs::rename(secret.join("127.0.0.1.key"), secret.join("tls.key")).unwrap();
        let users = "user default off\nuser admin on >secret ~* +@all\n";
        fs::write(secret.join("users.acl"), users).unwrap();
        fs::write(secret.join("admin.password"), "secret\n").unwrap();
        set
    }

    /// Removes a variable from the pods that start from now on.
    pub fn unset(&mut self, name: &str) {
        let entry = format!("- name: {name}\n");
        assert!(self.manifest.contains(&entry));
        self.manifest = self.manifest.replace(&entry, "#\n");
    }

    fn secret(&self) -> PathBuf {
        self.dir.path().join("secret")
    }

    pub fn volume(&self, pod: u16) -> PathBuf {
        self.dir.path().join(format!("data-orrery-{pod}"))
    }

    fn http_port(&self, pod: u16) -> u16 {
        self.first_port + MAX_PODS + pod
    }

    /// Maps the host names and paths that a pod sees to those of this test.
    fn localize(&self, pod: u16, text: &str) -> String {
        let mut text = text.to_string();
        for other in 0..MAX_PODS {
            let host = format!("orrery-{other}.orrery-peers.{NAMESPACE}.svc");
            for (port, offset) in [(7001, 0), (17001, 10_000)] {
                let local = format!("127.0.0.1:{}", self.first_port + offset + other);
                text = text.replace(&format!("{host}:{port}"), &local);
            }
        }
        assert!(!text.contains(".svc"), "{text} names no pod");
        text.replace("/var/lib/orrery", self.volume(pod).to_str().unwrap())
            .replace("/etc/orrery/config", deploy("kubernetes/base").to_str().unwrap())
            .replace("/etc/orrery/security", self.secret().to_str().unwrap())
    }

    /// Returns a pod's variables. As in Kubernetes, `$(NAME)` refers to an earlier one.
    fn variables(&self, pod: u16) -> BTreeMap<String, String> {
        let mut variables = BTreeMap::from([
            ("POD_NAME".to_string(), format!("orrery-{pod}")),
            ("POD_NAMESPACE".to_string(), NAMESPACE.to_string()),
        ]);
        let lines: Vec<&str> = self.manifest.lines().map(str::trim).collect();
        for pair in lines.windows(2) {
            let entry = pair[0].strip_prefix("- name: ").zip(pair[1].strip_prefix("value: "));
            let Some((name, value)) = entry else { continue };
            let expand = |text: String, (name, value): (&String, &String)| {
                text.replace(&format!("$({name})"), value)
            };
            let value = variables.iter().fold(value.to_string(), expand);
            variables.insert(name.into(), self.localize(pod, &value));
        }
        // The overlay deletes the variable that the base takes from its Secret.
        let mentions = self.manifest.matches("- name: ORRERY_PASSWORD\n").count();
        if mentions > self.manifest.matches("$patch: delete").count() * 2 {
            variables.insert("ORRERY_PASSWORD".into(), "secret".into());
        }
        for port in ["CLIENT", "PEER"] {
            let advertised = variables[&format!("ORRERY_ADVERTISE_{port}")].clone();
            variables.insert(format!("ORRERY_{port}"), advertised);
        }
        variables.insert("ORRERY_HTTP".into(), format!("127.0.0.1:{}", self.http_port(pod)));
        variables
    }

    fn exec(&self, pod: u16, path: &str) -> Command {
        let mut command = script(path, self.dir.path());
        self.api.configure(command.envs(self.variables(pod)));
        command
    }

    /// Returns the flags that the manifest passes to the preStop hook.
    fn hook_flags(&self, pod: u16) -> Vec<String> {
        let (_, rest) = self.manifest.rsplit_once("exec orrery-pre-stop").unwrap();
        let words: Vec<&str> = rest.split_whitespace().collect();
        let flags = words.chunks(2).take_while(|pair| pair[0].starts_with("--")).flatten();
        flags.map(|word| self.localize(pod, word)).collect()
    }

    /// Sets the number of replicas. Stops the surplus pods, all at once, and starts the missing ones.
    pub fn scale(&mut self, replicas: u16) {
        self.api.set_replicas(replicas);
        let surplus: Vec<u16> = self.pods.range(replicas..).map(|(pod, _)| *pod).collect();
        self.stop(&surplus);
        self.reconcile(replicas);
    }

    /// Starts those of the first `replicas` pods that are missing, and waits until all are ready.
    pub fn reconcile(&mut self, replicas: u16) {
        for pod in 0..replicas {
            if !self.pods.contains_key(&pod) {
                self.start_container(pod);
            }
        }
        let ca = self.is_secure.then(|| self.secret().join("ca.crt"));
        for pod in 0..replicas {
            // A member that left with records on its volume drops them and exits, and the kubelet restarts it.
            let first = self.pods.get_mut(&pod).unwrap();
            if first.line("ready ").is_none() {
                assert!(first.wait().success());
                assert!(first.log().contains("left the cluster"));
                self.start_container(pod);
            }
            let port = self.http_port(pod);
            let process = self.pods.get_mut(&pod).unwrap();
            process.line("ready ").expect("the pod keeps running");
            eventually("a ready pod", || is_ready(port, ca.as_deref()).then_some(()));
        }
    }

    fn start_container(&mut self, pod: u16) {
        fs::create_dir_all(self.volume(pod)).unwrap();
        let mut command = self.exec(pod, "docker/entrypoint.sh");
        command.arg("serve");
        self.pods.insert(pod, Process::run(&format!("orrery-{pod}"), command));
    }

    /// Starts a pod's preStop hook.
    pub fn start_hook(&self, pod: u16) -> Process {
        let mut hook = self.exec(pod, "kubernetes/pre-stop.sh");
        hook.args(self.hook_flags(pod));
        Process::run("preStop", hook)
    }

    /// Kills a pod without its hook, and waits until the `observer` pod has noticed.
    pub fn crash(&mut self, pod: u16, observer: u16) {
        self.pods.remove(&pod).unwrap().kill();
        eventually("a member is down", || {
            let ring = self.client(observer, &["ring", "--json"]).output().unwrap();
            let ring: Value = serde_json::from_slice(&ring.stdout).ok()?;
            (ring["members"][usize::from(pod)]["seems"] == "down").then_some(())
        });
    }

    /// Stops pods as the kubelet does: the hook first, then SIGTERM.
    pub fn stop(&mut self, pods: &[u16]) {
        let mut hooks: Vec<Process> = pods.iter().map(|pod| self.start_hook(*pod)).collect();
        for (pod, hook) in pods.iter().zip(&mut hooks) {
            let mut process = self.pods.remove(pod).unwrap();
            // The end of the container ends its hook too.
            eventually("the hook ends", || (hook.has_ended() || process.has_ended()).then_some(()));
            if !process.has_ended() {
                assert!(hook.wait().success());
                process.signal(Signal::TERM);
            }
            assert!(process.wait().success());
        }
    }

    /// Returns an `orrery` command that connects to a pod.
    pub fn client(&self, pod: u16, args: &[&str]) -> Command {
        let mut command = Command::new(binary());
        command.args(args).arg(format!("--connect=127.0.0.1:{}", self.first_port + pod));
        command.args(self.hook_flags(pod)).stdin(Stdio::null());
        command.envs(self.variables(pod).into_iter().filter(|(name, _)| name == "ORRERY_PASSWORD"));
        command
    }

    /// Waits until no membership change is in progress at the first pod, and returns its members' ids in pod order.
    pub fn members(&self) -> Vec<String> {
        let ring = run(&mut self.client(0, &["ring", "--wait", "--timeout=60", "--json"]));
        let ring: Value = serde_json::from_str(&ring).unwrap();
        let mut members: Vec<&Value> = ring["members"].as_array().unwrap().iter().collect();
        members.sort_by_key(|member| member["address"].as_str());
        members.iter().map(|member| member["id"].as_str().unwrap().to_string()).collect()
    }
}
