//! The versions, settings and certificates of the Redis servers that people migrate from.

use std::{
    io::{Read as _, Write as _},
    net::TcpListener,
    process::Command,
    thread,
};

use kv::resp::codec::reply_parser::RespValue;
use tests::cluster::{Cluster, consecutive_ports, local};

use super::{Redis, assert_copies, assert_fails, load, redis_cluster, run, transfer};

/// Serves one connection with this INFO, and the reply of the first prefix that matches a command. Returns its address.
fn mock(info: &'static str, replies: &'static [(&str, &str)]) -> String {
    let listener = TcpListener::bind(local(0)).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        let mut client = listener.accept().unwrap().0;
        let mut input = Vec::new();
        let mut byte = [0];
        let info = format!("${}\r\n{info}", info.len());
        while client.read_exact(&mut byte).is_ok() {
            input.extend(byte);
            let Some((RespValue::All(words), _)) = RespValue::read(&input).unwrap() else {
                continue;
            };
            input.clear();
            let line = Vec::from_iter(words.into_iter().filter_map(RespValue::text)).join(" ");
            let reply = replies.iter().find(|(prefix, _)| line.starts_with(prefix));
            let _ = write!(client, "{}\r\n", reply.map_or(info.as_str(), |(_, reply)| reply));
        }
    });
    address
}

#[test]
fn login_falls_back_to_the_auth_of_redis_5() {
    let cluster = Cluster::start(1, &[]);
    let import = |login| {
        let replies = &[
            ("AUTH right", "+OK"),
            ("AUTH wrong", "-ERR invalid password"),
            ("AUTH", "-ERR wrong number of arguments for 'auth' command"),
            ("SCAN", "*2\r\n$1\r\n0\r\n*0"),
        ];
        transfer(
            &cluster,
            &["import", &format!("redis://{login}@{}", mock("redis_version:5.0.3", replies))],
        )
    };
    assert_copies(import(":right"), 0);
    assert_fails(import(":wrong"), "--redis-password-file");
    assert_fails(import("app:right"), "omit the user");
}

#[test]
fn sentinel_and_fast_clock_are_rejected() {
    let cluster = Cluster::start(1, &[]);
    assert_fails(transfer(&cluster, &["import", &mock("redis_mode:sentinel", &[])]), "Sentinel");
    run::<()>(&mut cluster.connect(0), "SET k v EX 3600");
    let ahead = mock("redis_version:7.2.0", &[("TIME", "*2\r\n$10\r\n4102444800\r\n$1\r\n0")]);
    assert_fails(transfer(&cluster, &["export", &ahead]), "expire early");
}

#[test]
fn transfer_without_info_needs_a_flag_and_finds_every_primary() {
    let renamed = Redis::start(&["--rename-command", "INFO", "", "--rename-command", "HELLO", ""]);
    let Some((renamed, nodes)) = renamed.zip(redis_cluster()) else { return };
    for (node, write) in nodes.iter().zip(["SET {b} v", "SET {a} v EX 3600"]) {
        run::<()>(&mut node.connect(), write);
        run::<()>(&mut node.connect(), "ACL SETUSER default -@dangerous");
    }
    let cluster = Cluster::start(1, &[]);
    for (command, redis) in [("import", &nodes[0]), ("export", &renamed), ("import", &renamed)] {
        assert_fails(transfer(&cluster, &[command, &redis.url()]), "--redis-no-info");
        assert_copies(transfer(&cluster, &[command, &redis.url(), "--redis-no-info"]), 2);
    }
}

#[test]
fn pipeline_shrinks_to_the_output_buffer_limit() {
    let Some(redis) = Redis::start(&["--client-output-buffer-limit", "normal", "100kb", "0", "0"])
    else {
        return;
    };
    let cluster = Cluster::start(1, &["--max-value", "10000"]);
    load(&mut redis.connect(), &(0..200).map(|key| (vec![key], (vec![0; 9_000], -1))).collect());
    assert_copies(transfer(&cluster, &["import", &redis.url()]), 200);
    assert_fails(transfer(&cluster, &["import", &redis.url(), "--redis-db", "99"]), "--redis-db");
}

/// `ca` and `other` are self-signed with the same name. `ca` signs `marked`, itself a CA, and `bare`, of X.509 version 1.
const CERTIFICATES: &str = "
new() { name=$1; shift; openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout $name.key -out $name.crt $@; }
new ca -x509 -subj /CN=ca
new other -x509 -subj /CN=ca
new marked -x509 -subj /CN=marked -CA ca.crt -CAkey ca.key -addext subjectAltName=IP:127.0.0.1
new leaf -x509 -subj /CN=leaf -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE
printf '[req]\ndistinguished_name=name\n[name]\n' > bare.cnf
new bare -x509 $(openssl req -help 2>&1 | grep -o -e -x509v1) -config bare.cnf -subj /CN=bare -CA ca.crt -CAkey ca.key
openssl x509 -in bare.crt -text | grep 'Version: 1'
";

#[test]
fn openssl_certificates_are_accepted_only_from_the_ca_file() {
    let Some(redis) = Redis::start(&[]) else { return };
    let dir = tempfile::tempdir().unwrap();
    let mut connection = redis.connect();
    let made = Command::new("sh").args(["-ec", CERTIFICATES]).current_dir(&dir).output().unwrap();
    if !made.status.success()
        || run::<Vec<String>>(&mut connection, "CONFIG GET tls-port").is_empty()
    {
        return tests::skip("an import over TLS needs OpenSSL 3, and redis-server with TLS");
    }
    let cluster = Cluster::start(1, &[]);
    let port = consecutive_ports(1);
    let files = |name| ["crt", "key"].map(|kind| format!("{}/{name}.{kind}", dir.path().display()));
    let [ca, _] = files("ca");
    let [other, _] = files("other");
    let url = format!("rediss://{}", local(port));
    let import = |ca: &str, flags: &[&str]| {
        transfer(&cluster, &[&["import", &url, "--redis-tls-ca", ca], flags].concat())
    };
    run::<()>(&mut connection, "SET k v");
    for version in ["TLSv1.2", "TLSv1.3"] {
        for (name, needs_flag) in [("ca", false), ("marked", false), ("leaf", true), ("bare", true)]
        {
            let [cert, key] = files(name);
            let settings = format!("tls-cert-file {cert} tls-key-file {key} tls-ca-cert-file {ca}");
            run::<()>(
                &mut connection,
                &format!("CONFIG SET {settings} tls-protocols {version} tls-port {port}"),
            );
            let flags =
                ["--redis-tls-any-name", "--redis-tls-cert", &cert, "--redis-tls-key", &key];
            assert_copies(import(&ca, &flags), 1);
            assert_fails(import(&other, &flags), "--redis-tls-ca");
            assert_fails(import(&ca, &flags[..1]), "--redis-tls-cert");
            if needs_flag {
                assert_fails(import(&ca, &flags[1..]), "--redis-tls-any-name");
            } else {
                assert_copies(import(&ca, &flags[1..]), 1);
            }
        }
    }
    assert_fails(transfer(&cluster, &["import", &url]), "--redis-tls-ca");
    assert_fails(transfer(&cluster, &["import", &local(port).to_string()]), "rediss://");
}
