//! Data directories whose rings have zones, weights and raised limits. `README.md` describes them.

use std::{path::Path, process::Command};

use kv::{
    core::{env::Entry, ring::Ring, types::Slot},
    journal::{directory::Directory, scan::scan},
};
use tests::{
    cluster::{PATIENT, local},
    process::{Process, eventually, orrery},
    rings::wait_until_ready,
    session::Session,
};

use crate::{
    released_data::{lock_ports, succeeds, unpack},
    upgrade::journal_format,
};

const MEMBERS: [u16; 4] = [1, 2, 3, 4];
/// Member n listens at these ports plus n.
const CLIENT_PORTS: u16 = 30_510;
const PEER_PORTS: u16 = 30_520;
const KEYS: usize = 50;

fn start(sample: &Path, extra_args: &[&str]) -> [Process; 4] {
    let peer = |member| local(PEER_PORTS + member).to_string();
    let initial = MEMBERS.map(peer).join(",");
    let mut nodes = MEMBERS.map(|member| {
        let client = local(CLIENT_PORTS + member).to_string();
        let name = format!("n{member}");
        let own = peer(member);
        let data = sample.join(&name).display().to_string();
        let mut args = vec!["serve", "--client", &client, "--peer", &own, "--data", &data];
        args.extend(["--initial-cluster", &initial, "--gc-grace", "0", "--evict-after", "0"]);
        args.extend([&PATIENT, extra_args].concat());
        Process::start(&name, &Vec::from_iter(args.into_iter().map(String::from)))
    });
    assert_eq!(nodes.each_mut().map(wait_until_ready), ["n1", "n2", "n3", "n4"]);
    nodes
}

fn session(member: u16) -> Session {
    Session::open(local(CLIENT_PORTS + member)).unwrap()
}

/// Returns the value of a key, which exceeds the limit with which the cluster was formed.
fn value(key: usize) -> String {
    format!("{key:0>900}")
}

#[test]
fn stored_journals_keep_their_placement() {
    let sample = unpack("format_6");
    let data = sample.path().join("n1");
    succeeds(&["check", data.to_str().unwrap()]);
    assert_eq!(journal_format(&data), 6);
    let journal = Directory::open_to_read(&data.join("member-0001")).unwrap();
    let mut rings = Vec::<Ring>::new();
    let keep_ring = |entry| {
        if let Entry::Ring(ring) = entry {
            rings.push(Ring::clone(&ring));
        }
    };
    scan(&journal).unwrap().entries(keep_ring).unwrap();
    assert!(rings.iter().any(Ring::is_rebalancing));
    let last = rings.last().unwrap();
    let replicas = (0..last.size()).flat_map(|slot| last.owners(Slot(slot)).all());
    let hash = replicas.fold(0_u64, |hash, id| hash.wrapping_mul(31).wrapping_add(id.0.into()));
    assert_eq!(
        (Vec::from_iter(last.shares().into_values()), hash),
        (vec![4_099, 12_285, 16_384, 16_384], 10_990_025_923_158_943_003)
    );
}

#[test]
fn stored_data_directories_serve_every_key_from_their_zones() {
    let _lock = lock_ports(PEER_PORTS);
    let sample = unpack("format_6");
    let _nodes = start(sample.path(), &[]);
    for (member, placement) in MEMBERS.into_iter().zip([
        "a\r\nweight:1",
        "a\r\nweight:3",
        "b\r\nweight:1",
        "c\r\nweight:1",
    ]) {
        let mut session = session(member);
        session.expect(&[("INFO node", &format!("…\nzone:{placement}\r…\nmax_value:1000\r…"))]);
        session.ask("CONSISTENCY READ ALL");
        for key in 0..KEYS {
            session.wait_for(&format!("GET key{key}"), &value(key));
        }
    }
}

#[test]
#[ignore = "writes a new sample"]
fn current_build_writes_a_sample() {
    const FIVE_YEARS_MS: u64 = 5 * 365 * 86_400_000;
    let _lock = lock_ports(PEER_PORTS);
    let sample = tempfile::tempdir().unwrap();
    let mut nodes = start(sample.path(), &[&format!("--clock-offset-ms=-{FIVE_YEARS_MS}")]);
    for command in [
        "rebalance --zone n1,n2=a --zone n3=b --zone n4=c --weight n2=3",
        "limits --max-value 1000",
    ] {
        let command = format!("{command} --connect {}", local(CLIENT_PORTS + 1));
        eventually(&command, || {
            (orrery(&Vec::from_iter(command.split(' '))).0 == Some(0)).then_some(())
        });
    }
    let mut writer = session(1);
    writer.ask("CONSISTENCY WRITE ALL");
    for key in 0..KEYS {
        writer.wait_for(&format!("SET key{key} {}", value(key)), "OK");
    }
    nodes.iter_mut().for_each(Process::kill);
    let mut tar = Command::new("tar");
    tar.args(["--format=ustar", "--owner=0", "--group=0", "--numeric-owner", "--mtime=@0"]);
    tar.args(["--sort=name", "-czf", concat!(env!("CARGO_TARGET_TMPDIR"), "/data.tar.gz"), "-C"]);
    assert!(tar.arg(sample.path()).args(["n1", "n2", "n3", "n4"]).status().unwrap().success());
}
