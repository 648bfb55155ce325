//! Scenarios that are written by hand, so that a test depends on no seed.

/// The requests and faults of a run, which by default has two nodes and heals after three seconds.
pub(super) struct Scenario {
    nodes: u32,
    roles: &'static str,
    /// Further fields of the cluster.
    cluster: &'static str,
    heal_at_ms: u64,
    operations: Vec<String>,
    faults: Vec<String>,
}

impl Scenario {
    /// Takes the roles as a scenario lists them.
    pub(super) fn new(roles: &'static str) -> Self {
        Self {
            nodes: 2,
            roles,
            cluster: "",
            heal_at_ms: 3_000,
            operations: Vec::new(),
            faults: Vec::new(),
        }
    }

    /// Creates one whose only node has the role `node`.
    pub(super) fn of_one_node() -> Self {
        Self { nodes: 1, ..Self::new(r#"(name: "node", nodes: 1, spares: 0)"#) }
    }

    pub(super) fn cluster(self, cluster: &'static str) -> Self {
        Self { cluster, ..self }
    }

    pub(super) fn heal_at(self, heal_at_ms: u64) -> Self {
        Self { heal_at_ms, ..self }
    }

    /// Adds a request, which has a client of its own.
    pub(super) fn request(mut self, at_ms: u64, node: u32, action: &str) -> Self {
        let client = self.operations.len();
        self.operations.push(format!(
            "(client: {client}, after_us: {at_ms}000, node: {node}, action: {action})"
        ));
        self
    }

    pub(super) fn fault(mut self, at_ms: u64, for_ms: u64, kind: &str) -> Self {
        self.faults.push(format!("(at_us: {at_ms}000, for_us: {}, kind: {kind})", for_ms * 1_000));
        self
    }

    pub(super) fn text(&self) -> String {
        let Self { nodes, roles, cluster, heal_at_ms, .. } = self;
        format!(
            "(
    version: 2,
    scenario: (
        version: 1,
        seed: 0,
        cluster: (
            nodes: {nodes},
            roles: [{roles}],
            revision: 5,
            ordered_disks: true,
            sync_us: (100, 100),
            client_timeout_us: 1000000,
            {cluster}
        ),
        network: (usual: (latency_us: (500, 500), loss: 0, duplicate: 0, reorder: 0), links: []),
        operations: [{}],
        faults: [],
        heal_at_ms: {heal_at_ms},
        converge_within_ms: 10000,
    ),
    extension: (paced: true, faults: [{}]),
)",
            self.operations.join(", "),
            self.faults.join(", ")
        )
    }
}
