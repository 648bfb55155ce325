//! The subcommands of container commands, such as CLIENT and CLUSTER.

use super::{
    common::{
        ADMIN, ADMIN_CONNECTION, CLIENT_ADMIN_FLAGS, CLIENT_FLAGS, KEY, LOADING_FLAGS, NAMES, NODE,
        RING_FLAGS, SLOW_CONNECTION, UNORDERED, VALUE,
    },
    spec::CommandSpec,
    spec::{Argument, Strings},
    verb::{AccessVerb, AdminVerb, Verb},
    verb::{ClientSubcommand, ClusterSubcommand, SlowSubcommand},
};

pub(crate) const LEVELS: &[Argument] = &[
    Argument::new("one", "pure-token").after("ONE"),
    Argument::new("session", "pure-token").after("SESSION"),
    Argument::new("quorum", "pure-token").after("QUORUM"),
    Argument::new("all", "pure-token").after("ALL"),
    Argument::new("linearizable", "pure-token").after("LINEARIZABLE"),
];

const COMMAND_FILTERS: &[Argument] = &[
    Argument::new("module-name", "string").after("MODULE"),
    Argument::new("category", "string").after("ACLCAT"),
    Argument::new("pattern", "pattern").after("PATTERN"),
];

pub(crate) const COMMAND_SUBCOMMANDS: &[CommandSpec] = &[
    CommandSpec::new(Verb::CommandCount, "command|count", 2, "Get total number of commands")
        .redis("2.8.13", "server")
        .with_flags(LOADING_FLAGS, SLOW_CONNECTION, &[]),
    CommandSpec::new(
        Verb::CommandDocs,
        "command|docs",
        -2,
        "Get array of specific command documentation",
    )
    .redis("7.0.0", "server")
    .with_flags(LOADING_FLAGS, SLOW_CONNECTION, UNORDERED)
    .with_complexity("O(N) where N is the number of commands to look up")
    .with_args(NAMES),
    CommandSpec::new(
        Verb::CommandGetkeys,
        "command|getkeys",
        -4,
        "Extract keys given a full command",
    )
    .redis("2.8.13", "server")
    .with_flags(LOADING_FLAGS, SLOW_CONNECTION, &[])
    .with_complexity("O(N) where N is the number of arguments to the command"),
    CommandSpec::new(
        Verb::CommandInfo,
        "command|info",
        -2,
        "Get array of specific command details",
    )
    .redis("2.8.13", "server")
    .with_flags(LOADING_FLAGS, SLOW_CONNECTION, UNORDERED)
    .with_complexity("O(N) where N is the number of commands to look up")
    .with_args(NAMES),
    CommandSpec::new(Verb::CommandList, "command|list", -2, "Get an array of command names")
        .redis("7.0.0", "server")
        .with_flags(LOADING_FLAGS, SLOW_CONNECTION, UNORDERED)
        .with_complexity("O(N) where N is the total number of commands")
        .with_args(&[Argument::of("filterby", "oneof", COMMAND_FILTERS)
            .after("FILTERBY")
            .optional()]),
];

pub(crate) const CLIENT_SUBCOMMANDS: &[CommandSpec] = &[
    client_spec(
        ClientSubcommand::Deadline,
        "client|deadline",
        3,
        "Fail this connection's commands with TIMEOUT after the given time; 0 leaves only the node's own timeout",
    )
    .with_args(&[Argument::new("milliseconds", "integer")]),
    client_spec(ClientSubcommand::GetName, "client|getname", 2, "Get the current connection name")
        .redis("2.6.9", "connection"),
    client_spec(ClientSubcommand::Id, "client|id", 2, "Get the client ID of the current connection")
        .redis("5.0.0", "connection"),
    client_spec(ClientSubcommand::Info, "client|info", 2, "Get information about the current connection")
        .redis("6.2.0", "connection")
        .with_flags(CLIENT_FLAGS, SLOW_CONNECTION, NONDETERMINISTIC),
    CommandSpec::new(Verb::Access(AccessVerb::ClientKill), "client|kill", -3, "Kill the connection of a client")
        .redis("2.4.0", "connection")
        .with_flags(CLIENT_ADMIN_FLAGS, ADMIN_CONNECTION, &[])
        .with_complexity("O(N) where N is the number of client connections")
        .with_args(&[
            Argument::new("ip:port", "string").optional(),
            Argument::new("client-id", "integer").after("ID").optional(),
            CLIENT_TYPE,
            Argument::new("username", "string").after("USER").optional(),
            Argument::new("ip:port", "string").after("ADDR").optional(),
            Argument::new("ip:port", "string").after("LADDR").optional(),
            Argument::new("yes/no", "string").after("SKIPME").optional(),
        ]),
    client_spec(ClientSubcommand::List, "client|list", -2, "Get the list of client connections")
        .redis("2.4.0", "connection")
        .with_flags(CLIENT_ADMIN_FLAGS, ADMIN_CONNECTION, NONDETERMINISTIC)
        .with_complexity("O(N) where N is the number of client connections")
        .with_args(&[CLIENT_TYPE, Argument::new("client-id", "integer").after("ID").optional().multiple()]),
    CommandSpec::new(Verb::OnOrOff, "client|no-evict", 3, "No effect; accepted for compatibility")
        .redis("7.0.0", "connection")
        .with_flags(CLIENT_ADMIN_FLAGS, ADMIN_CONNECTION, &[])
        .with_args(&[Argument::of("enabled", "oneof", &[ON, OFF])]),
    CommandSpec::new(Verb::OnOrOff, "client|no-touch", 3, "No effect; accepted for compatibility")
        .redis("7.2.0", "connection")
        .with_flags(CLIENT_FLAGS, SLOW_CONNECTION, &[])
        .with_args(&[Argument::of("enabled", "oneof", &[ON, OFF])]),
    client_spec(
        ClientSubcommand::Reply,
        "client|reply",
        3,
        "Turn replies on or off for this connection, or skip the next one",
    )
    .redis("3.2.0", "connection")
    .with_args(&[Argument::of(
        "on_off_skip",
        "oneof",
        &[ON, OFF, Argument::new("skip", "pure-token").after("SKIP")],
    )]),
    client_spec(ClientSubcommand::SetInfo, "client|setinfo", 4, "Set the name or the version of the client's library")
        .redis("7.2.0", "connection")
        .with_args(&[Argument::new("attribute", "string"), VALUE]),
    client_spec(ClientSubcommand::SetName, "client|setname", 3, "Set the current connection name")
        .redis("2.6.9", "connection")
        .with_args(&[Argument::new("connection-name", "string")]),
];

const CLIENT_TYPE: Argument =
    Argument::new("normal_master_replica_pubsub", "string").after("TYPE").optional();

const fn client_spec(
    word: ClientSubcommand,
    name: &'static str,
    arity: i8,
    summary: &'static str,
) -> CommandSpec {
    CommandSpec::new(Verb::ClientAbout(word), name, arity, summary).with_flags(
        CLIENT_FLAGS,
        SLOW_CONNECTION,
        &[],
    )
}

const ON: Argument = Argument::new("on", "pure-token").after("ON");
const OFF: Argument = Argument::new("off", "pure-token").after("OFF");

pub(crate) const OBJECT_SUBCOMMANDS: &[CommandSpec] = &[CommandSpec::new(
    Verb::ObjectEncoding,
    "object|encoding",
    3,
    "Get the encoding that Redis would use for the value of a key",
)
.redis("2.2.3", "generic")
.with_flags(&["readonly"], &["@keyspace", "@read", "@slow"], &["nondeterministic_output"])
.second_is_key(&["RO"])
.with_args(&[KEY])];

pub(crate) const MEMORY_SUBCOMMANDS: &[CommandSpec] = &[CommandSpec::new(
    Verb::MemoryUsage,
    "memory|usage",
    -3,
    "Estimate the memory usage of a key",
)
.redis("4.0.0", "server")
.with_flags(&["readonly"], &["@read", "@slow"], &[])
.second_is_key(&["RO"])
.with_args(&[KEY, Argument::new("count", "integer").after("SAMPLES").optional()])];

const SLOWLOG_FLAGS: Strings = &["admin", "loading", "stale"];
const LATENCY_FLAGS: Strings = &["admin", "noscript", "loading", "stale"];

pub(crate) const SLOWLOG_SUBCOMMANDS: &[CommandSpec] = &[
    slow_spec(SlowSubcommand::Commands, "slowlog|get", -2, "Get the slow log's entries")
        .with_flags(SLOWLOG_FLAGS, ADMIN, &["request_policy:all_nodes", "nondeterministic_output"])
        .with_complexity("O(N) where N is the number of entries returned")
        .with_args(&[Argument::new("count", "integer").optional()]),
    slow_spec(SlowSubcommand::Count, "slowlog|len", 2, "Get the slow log's length").with_flags(
        SLOWLOG_FLAGS,
        ADMIN,
        &["request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"],
    ),
    slow_spec(SlowSubcommand::Forget, "slowlog|reset", 2, "Clear all entries from the slow log")
        .with_flags(
            SLOWLOG_FLAGS,
            ADMIN,
            &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ),
];

pub(crate) const LATENCY_SUBCOMMANDS: &[CommandSpec] = &[
    slow_spec(SlowSubcommand::History, "latency|history", 3, "Get the latency samples of an event")
        .with_args(&[Argument::new("event", "string")]),
    slow_spec(
        SlowSubcommand::Latest,
        "latency|latest",
        2,
        "Get the latest latency sample of each event",
    ),
    slow_spec(
        SlowSubcommand::ForgetEvents,
        "latency|reset",
        -2,
        "Clear the latency samples of the given events, or of all",
    )
    .with_flags(
        LATENCY_FLAGS,
        ADMIN,
        &["request_policy:all_nodes", "response_policy:all_succeeded"],
    )
    .with_args(&[Argument::new("event", "string").optional().multiple()]),
];

const fn slow_spec(
    word: SlowSubcommand,
    name: &'static str,
    arity: i8,
    summary: &'static str,
) -> CommandSpec {
    // Each subcommand dates from the same Redis version as its container.
    let since = if name.as_bytes()[0] == b's' { "2.2.12" } else { "2.8.13" };
    CommandSpec::new(Verb::SlowAbout(word), name, arity, summary).redis(since, "server").with_flags(
        LATENCY_FLAGS,
        ADMIN,
        &["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"],
    )
}

pub(crate) const CONFIG_SUBCOMMANDS: &[CommandSpec] = &[CommandSpec::new(
    Verb::ConfigGet,
    "config|get",
    -3,
    "Get the values of configuration parameters",
)
.redis("2.0.0", "server")
.with_flags(&["admin", "noscript", "loading", "stale"], ADMIN, &[])
.with_complexity("O(N) when N is the number of configuration parameters provided")
.with_args(&[Argument::new("parameter", "string").multiple()])];

pub(crate) const RING_SUBCOMMANDS: &[CommandSpec] = &[
    CommandSpec::new(
        Verb::RingCancel,
        "ring|cancel",
        2,
        "Cancel the membership change in progress",
    )
    .with_flags(RING_FLAGS, ADMIN, &[]),
    CommandSpec::new(
        Verb::Admin(AdminVerb::RingUpgrade),
        "ring|upgrade",
        2,
        "No effect; the members enable conditional writes by themselves",
    )
    .with_flags(RING_FLAGS, ADMIN, &[]),
    CommandSpec::new(
        Verb::RingEvict,
        "ring|evict",
        -3,
        "Remove permanently failed members, and re-replicate their data",
    )
    .with_flags(RING_FLAGS, ADMIN, &[])
    .with_complexity("O(N) where N is the number of records that move")
    .with_args(&[
        NODE.multiple(),
        Argument::new("force", "pure-token").after("FORCE").optional(),
        Argument::new("accept-loss", "pure-token").after("ACCEPT-LOSS").optional(),
    ]),
    CommandSpec::new(
        Verb::RingJoin,
        "ring|join",
        3,
        "Make this empty, single node join the cluster of the member at a peer address",
    )
    .with_flags(RING_FLAGS, ADMIN, &[])
    .with_args(&[Argument::new("address", "string")]),
    CommandSpec::new(
        Verb::RingLeave,
        "ring|leave",
        3,
        "Remove a live member after it has handed over its data",
    )
    .with_flags(RING_FLAGS, ADMIN, &[])
    .with_complexity("O(N) where N is the number of records that move")
    .with_args(&[NODE]),
    CommandSpec::new(
        Verb::Admin(AdminVerb::RingLeaveZone),
        "ring|leave-zone",
        3,
        "Decommission all members of a zone, in one change",
    )
    .with_flags(RING_FLAGS, ADMIN, &[])
    .with_complexity("O(N) where N is the number of records that move")
    .with_args(&[Argument::new("zone", "string")]),
    CommandSpec::new(
        Verb::Admin(AdminVerb::RingLimits),
        "ring|limits",
        -4,
        "Raise the limits on the lengths of keys and values",
    )
    .with_flags(RING_FLAGS, ADMIN, &[])
    .with_args(&[
        Argument::new("length", "integer").after("MAX-KEY").optional(),
        Argument::new("length", "integer").after("MAX-VALUE").optional(),
    ]),
    CommandSpec::new(
        Verb::Admin(AdminVerb::RingRebalance),
        "ring|rebalance",
        -2,
        "Assign zones and weights, and even out the members' shares; get the plan, as JSON",
    )
    .with_flags(RING_FLAGS, ADMIN, &[])
    .with_complexity("O(N) where N is the number of records that move")
    .with_args(&[
        Argument::new("node zone", "string").after("ZONE").optional().multiple(),
        Argument::new("node weight", "string").after("WEIGHT").optional().multiple(),
        Argument::new("configured", "pure-token").after("CONFIGURED").optional(),
        Argument::new("dry-run", "pure-token").after("DRY-RUN").optional(),
        Argument::new("force", "pure-token").after("FORCE").optional(),
    ]),
];

pub(crate) const RECORDS_SUBCOMMANDS: &[CommandSpec] = &[
    CommandSpec::new(
        Verb::RecordsList,
        "records|list",
        -5,
        "List this node's records in a range of slots, with versions and tombstones",
    )
    .with_flags(&["readonly", "admin"], &["@read", "@admin", "@slow", "@dangerous"], &[])
    .with_complexity("O(N) where N is the number of records listed plus the number of slots")
    .with_args(&[
        Argument::new("first-slot", "integer"),
        Argument::new("last-slot", "integer"),
        Argument::new("count", "integer"),
        Argument::new("after-key", "string").optional(),
    ]),
    CommandSpec::new(
        Verb::RecordsRestore,
        "records|restore",
        -5,
        "Write a record with its original version, unless the key has a newer one",
    )
    .with_flags(&["write", "denyoom", "admin"], &["@write", "@admin", "@slow", "@dangerous"], &[])
    .with_args(&[
        KEY,
        Argument::new("time", "integer"),
        NODE,
        Argument::of(
            "record",
            "block",
            &[VALUE, Argument::new("deadline", "unix-time").optional()],
        )
        .optional(),
    ]),
];

pub(crate) const CLUSTER_SUBCOMMANDS: &[CommandSpec] = &[
    cluster_spec(
        ClusterSubcommand::Slots,
        "cluster|slots",
        2,
        "Get array of slot to node mappings",
    )
    .with_flags(&["stale"], &["@slow"], NONDETERMINISTIC),
    cluster_spec(
        ClusterSubcommand::Shards,
        "cluster|shards",
        2,
        "Get array of slot to node mappings",
    )
    .redis("7.0.0", "cluster")
    .with_flags(&["stale"], &["@slow"], NONDETERMINISTIC),
    cluster_spec(
        ClusterSubcommand::Nodes,
        "cluster|nodes",
        2,
        "Get the nodes and their slots as text",
    )
    .with_flags(&["stale"], &["@slow"], NONDETERMINISTIC),
    cluster_spec(ClusterSubcommand::MyId, "cluster|myid", 2, "Get this node's id"),
    cluster_spec(
        ClusterSubcommand::Info,
        "cluster|info",
        2,
        "Get the state of the cluster as text",
    )
    .with_flags(&["stale"], &["@slow"], NONDETERMINISTIC),
    cluster_spec(ClusterSubcommand::KeySlot, "cluster|keyslot", 3, "Get the slot of a key")
        .with_args(&[Argument::new("key", "string")]),
    cluster_spec(
        ClusterSubcommand::CountKeysInSlot,
        "cluster|countkeysinslot",
        3,
        "Get the number of keys that this node holds in a slot",
    )
    .with_args(&[Argument::new("slot", "integer")]),
    cluster_spec(
        ClusterSubcommand::GetKeysInSlot,
        "cluster|getkeysinslot",
        4,
        "Get keys that this node holds in a slot",
    )
    .with_flags(&["stale"], &["@slow"], NONDETERMINISTIC)
    .with_args(&[Argument::new("slot", "integer"), Argument::new("count", "integer")]),
    cluster_spec(
        ClusterSubcommand::CountFailureReports,
        "cluster|count-failure-reports",
        3,
        "Get 1 if this node considers the given node down, and 0 otherwise",
    )
    .with_flags(&["admin", "stale"], ADMIN, NONDETERMINISTIC)
    .with_args(&[Argument::new("node-id", "string")]),
];

const NONDETERMINISTIC: Strings = &["nondeterministic_output"];

const fn cluster_spec(
    word: ClusterSubcommand,
    name: &'static str,
    arity: i8,
    summary: &'static str,
) -> CommandSpec {
    CommandSpec::new(Verb::ClusterAbout(word), name, arity, summary)
        .redis("3.0.0", "cluster")
        .with_flags(&["stale"], &["@slow"], &[])
}
