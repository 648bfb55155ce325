//! The test that the README shows.

use sim::{
    generate::{Fixed, scenario},
    runner::nodes::run,
};

#[test]
fn five_nodes_keep_their_guarantees_under_faults() {
    let cluster = Fixed { nodes: Some(5), replication: Some(3), ..Fixed::default() };
    for seed in 0..5 {
        let verdict = run(&scenario(seed, &cluster), false);
        assert_eq!(verdict.violation, None, "seed {seed}");
    }
}
