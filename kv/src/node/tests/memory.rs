//! The order in which a full node frees memory.

use super::*;
use crate::core::record::Hint;

#[test]
fn hints_are_shed_only_if_expiry_leaves_an_excess() {
    let version = Version { timestamp: Timestamp::from_micros(1), node: NodeId(1) };
    let record = |value| Record { version, value: Some(value) };
    let expired = Value::trusted(&"v".repeat(200)).until(Some(1.try_into().unwrap()));
    let recovered = Recovered::replay([
        Entry::Record(Key::trusted("expired"), record(expired)),
        Entry::Hint(NodeId(2), Key::trusted("hinted"), Hint::Kept(record(Value::trusted("v")))),
    ]);

    let ports = FakePorts::default();
    ports.now.set(2_000);
    let config = NodeConfig { shards: 1, max_clock_drift: Micros(0), ..NodeConfig::default() };
    let ring = Ring::form(&["a:1", "b:1"].map(String::from), 2, RING_SIZE).unwrap();
    let node = Node::start(NodeId(1), &config, Arc::new(ring), recovered, &ports);
    let hint_bytes = || node.inspect(0, Shard::hint_bytes);
    let used = || node.inspect(0, Shard::record_bytes) + hint_bytes();

    let limit = used() - 1;
    node.reclaim_memory(|| used().saturating_sub(limit));
    assert!(used() <= limit, "the expired value is still stored");
    assert_ne!(hint_bytes(), 0);

    node.reclaim_memory(|| 1);
    assert_eq!(hint_bytes(), 0);
}
