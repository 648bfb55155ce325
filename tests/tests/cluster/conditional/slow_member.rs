//! Operators see a member that conditional commands avoid.

use rustix::process::Signal;
use tests::{cluster::Cluster, process::eventually, session::is_like};

#[test]
fn stopped_member_is_shown_as_slow_until_it_recovers() {
    let cluster = Cluster::start(3, &["--evict-after", "0"]);
    let mut session = cluster.session(0);
    let mut await_flag = |flag: u8| {
        eventually("INFO shows whether n3 is slow", || {
            session.ask("INCR k");
            let peers = session.ask("INFO peers");
            let line = peers.lines().find(|line| line.starts_with("peer_n3:"))?;
            is_like(line, &format!("…,protocol=24,slow={flag}…")).then_some(())
        });
    };
    await_flag(0);
    cluster.nodes[2].signal(Signal::STOP);
    await_flag(1);
    cluster.nodes[2].signal(Signal::CONT);
    await_flag(0);
}
