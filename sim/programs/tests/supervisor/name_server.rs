//! The name server, as a program with its own resolver sees it.

use std::time::Duration;

use super::probe::{Test, probe, require_support};

#[test]
fn name_server_knows_the_cluster_and_reports_other_names() {
    require_support!();
    let test = Test::new(|sim| {
        sim.role(probe("name_server").role("client", 1..=1))
            .role(probe("bystander").role("peer", 32..=32))
            .duration(Duration::from_secs(1))
    });

    let expected = [
        r#"client: looked up the name "elsewhere.example", which is outside the cluster"#,
        "client: uses DNS, whose server never fails and whose answers never change",
    ];
    assert_eq!(test.repeats(), expected);
}
