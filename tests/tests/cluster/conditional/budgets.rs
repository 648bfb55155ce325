//! Budgets follow the sizes of the values, and not their limit.

use tests::{
    cluster::{Cluster, PATIENT},
    session::Session,
};

use super::{is_transient, number, with_clients};

fn start() -> Cluster {
    Cluster::start(3, &[&PATIENT[..], &["--max-value", "1MiB"]].concat())
}

fn field(session: &mut Session, name: &str) -> u64 {
    let info = session.ask("INFO");
    number(info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap())
}

#[test]
fn raised_value_limit_leaves_batches_of_increments_large() {
    let cluster = start();
    let mut session = cluster.session(0);
    session.expect(&[("CONSISTENCY WRITE all", "OK")]);
    session.wait_for("SET k 0", "OK");
    let replies = session.pipeline(&["INCR k"; 300].join("\n"));
    assert_eq!(replies, Vec::from_iter((1..=300).map(|count| count.to_string())));
    let batches = field(&mut session, "conditional_batch_submitted");
    assert!(batches <= 30, "{batches} batches");
}

/// A batch's results would be 12 MB, which no frame holds.
#[test]
fn batch_on_a_large_value_is_split_and_keeps_its_order() {
    const LENGTH: u64 = 300_000;
    let cluster = start();
    let mut session = cluster.session(0);
    session.wait_for(&format!("SETRANGE k {} x", LENGTH - 1), &LENGTH.to_string());
    let lengths = session.pipeline(&["APPEND k x"; 40].join("\n"));
    // Replies this large are not kept, so a batch whose proposer is replaced times out, and may or may not have run.
    // On a slow machine the last commands can also wait too long to start. They then have no effect.
    let mut length = LENGTH;
    let mut unknown = 0;
    for reply in &lengths {
        if reply.starts_with("TIMEOUT") {
            unknown += 1;
        } else if !is_transient(reply) {
            assert!((length + 1..=length + 1 + unknown).contains(&number(reply)), "{lengths:?}");
            length = number(reply);
            unknown = 0;
        }
    }
    assert!(length > LENGTH, "{lengths:?}");
    assert!(field(&mut session, "conditional_batch_split") > 0);
}

#[test]
fn pipelines_of_large_values_get_backpressure_instead_of_errors() {
    const VALUE: usize = 200_000;
    // A write waits behind those of all other clients, for up to twice the request timeout.
    let options = ["--max-value", "1MiB", "--request-timeout", "60s", "--max-clock-drift", "10s"];
    let cluster = Cluster::start(3, &options);
    cluster.session(0).wait_for("SET ready 1", "OK");
    std::thread::scope(|scope| {
        for client in 0..30 {
            let mut connection = cluster.connect(0);
            scope.spawn(move || {
                let mut pipeline = redis::pipe();
                pipeline.cmd("CONSISTENCY").arg(&["WRITE", "ALL"]);
                for key in 0..8 {
                    pipeline.set(format!("{client}:{key}"), vec![b'v'; VALUE]);
                }
                pipeline.exec(&mut connection).unwrap();
            });
        }
    });
    let lengths = with_clients(&cluster, 30, |client, it| it.ask(&format!("STRLEN {client}:7")));
    assert_eq!(lengths, vec![VALUE.to_string(); 30]);
}
