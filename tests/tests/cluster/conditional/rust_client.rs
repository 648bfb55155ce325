//! `increment` and `compare_and_set` of the `kv` client.

use kv::client::{Client, ClientConfig, ClientError};
use tests::{
    cluster::{Cluster, PATIENT},
    process::{Process, TEST_TIMEOUT},
};

use super::{assert_each_once, number};

/// Runs a test with one client for each node.
fn run(cluster: &Cluster, test: impl AsyncFnOnce(Vec<Client>)) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut clients = Vec::new();
        for node in 0..cluster.nodes.len() as u16 {
            let config = ClientConfig { deadline: TEST_TIMEOUT, ..ClientConfig::default() };
            clients.push(Client::connect(&[cluster.address(node)], config).await.unwrap());
        }
        test(clients).await;
    });
}

#[test]
fn increment_and_compare_and_set_report_results_and_bad_input() {
    let cluster = Cluster::start(3, &PATIENT);
    run(&cluster, async |clients| {
        let [one, two, three] = &clients[..] else { unreachable!() };
        assert_eq!(one.increment("n", 5).await, Ok(5));
        assert_eq!(two.increment("n", -7).await, Ok(-2));
        assert!(matches!(three.increment("n", i64::MIN).await, Err(ClientError::Refused(_))));
        assert_eq!(three.increment("n", 0).await, Ok(-2));

        assert_eq!(one.compare_and_set("k", Some(b""), "a").await, Ok(false));
        assert_eq!(one.compare_and_set("k", None, "").await, Ok(true));
        assert_eq!(two.compare_and_set("k", None, "b").await, Ok(false));
        assert_eq!(two.compare_and_set("k", Some(b""), b"\xff\r\n").await, Ok(true));
        assert_eq!(three.compare_and_set("k", Some(b"\xff"), "c").await, Ok(false));
        let too_long = three.compare_and_set("k", Some(b"\xff\r\n"), "v".repeat(201)).await;
        assert!(matches!(too_long, Err(ClientError::Refused(_))), "{too_long:?}");
        assert!(matches!(one.increment("k", 1).await, Err(ClientError::Refused(_))));
        assert_eq!(one.get("k").await, Ok(Some(b"\xff\r\n".to_vec())));
    });
}

#[test]
fn compare_and_set_loops_beside_increments_lose_no_update() {
    const EACH: usize = 20;
    async fn count(client: Client, swaps: bool) -> Vec<u64> {
        let mut answers = Vec::new();
        while answers.len() < EACH {
            if !swaps {
                answers.push(client.increment("k", 1).await.unwrap().unsigned_abs());
                continue;
            }
            let old = client.get("k").await.unwrap();
            let new = old.as_ref().map_or(0, |old| number(&String::from_utf8_lossy(old))) + 1;
            if client.compare_and_set("k", old.as_deref(), new.to_string()).await.unwrap() {
                answers.push(new);
            }
        }
        answers
    }
    let cluster = Cluster::start(3, &PATIENT);
    run(&cluster, async |clients| {
        let spawn =
            |client: &Client| [false, true].map(|swaps| tokio::spawn(count(client.clone(), swaps)));
        let mut answers = Vec::new();
        for task in clients.iter().flat_map(spawn).collect::<Vec<_>>() {
            answers.push(task.await.unwrap());
        }
        assert_each_once(answers, 6 * EACH as u64);
    });
}

#[test]
fn conditional_write_with_an_unknown_outcome_is_not_resent() {
    let mut cluster = Cluster::start(3, &["--evict-after", "0"]);
    cluster.nodes[1..].iter_mut().for_each(Process::kill);
    cluster.nodes.truncate(1);
    // The deadline leaves time for many attempts, and each would count as a call.
    run(&cluster, async |clients| {
        let (count, swap) =
            tokio::join!(clients[0].increment("n", 1), clients[0].compare_and_set("k", None, "v"));
        assert!(matches!(count, Err(ClientError::Unknown(_))), "{count:?}");
        assert!(matches!(swap, Err(ClientError::Unknown(_))), "{swap:?}");
    });
    cluster.session(0).expect(&[
        ("INFO commandstats", "…cmdstat_incrby:calls=1,…"),
        ("INFO commandstats", "…cmdstat_set:calls=1,…"),
    ]);
}
