//! The subcommands of container commands, such as CLIENT and CLUSTER.

use super::{
    common::{
        ADMIN, ADMIN_CONNECTION, EVEN_LOADING, KEY, NAMES, NODE, OF_CONNECTION, OF_CONNECTIONS,
        OF_RING, SLOW_CONNECTION, UNORDERED, VALUE,
    },
    spec::{Argument, ClientWord, ClusterWord, Entry, SlowWord, Strings, Word},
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

pub(crate) const OF_COMMAND: &[Entry] = &[
    Entry::new(Word::CommandCount, "command|count", 2, "Get total number of commands")
        .redis("2.8.13", "server")
        .is(EVEN_LOADING, SLOW_CONNECTION, &[]),
    Entry::new(
        Word::CommandDocs,
        "command|docs",
        -2,
        "Get array of specific command documentation",
    )
    .redis("7.0.0", "server")
    .is(EVEN_LOADING, SLOW_CONNECTION, UNORDERED)
    .costs("O(N) where N is the number of commands to look up")
    .takes(NAMES),
    Entry::new(Word::CommandGetkeys, "command|getkeys", -4, "Extract keys given a full command")
        .redis("2.8.13", "server")
        .is(EVEN_LOADING, SLOW_CONNECTION, &[])
        .costs("O(N) where N is the number of arguments to the command"),
    Entry::new(Word::CommandInfo, "command|info", -2, "Get array of specific command details")
        .redis("2.8.13", "server")
        .is(EVEN_LOADING, SLOW_CONNECTION, UNORDERED)
        .costs("O(N) where N is the number of commands to look up")
        .takes(NAMES),
    Entry::new(Word::CommandList, "command|list", -2, "Get an array of command names")
        .redis("7.0.0", "server")
        .is(EVEN_LOADING, SLOW_CONNECTION, UNORDERED)
        .costs("O(N) where N is the total number of commands")
        .takes(&[Argument::of("filterby", "oneof", COMMAND_FILTERS).after("FILTERBY").optional()]),
];

pub(crate) const OF_CLIENT: &[Entry] = &[
    about_client(
        ClientWord::Deadline,
        "client|deadline",
        3,
        "Fail this connection's commands with TIMEOUT after the given time; 0 leaves only the node's own timeout",
    )
    .takes(&[Argument::new("milliseconds", "integer")]),
    about_client(ClientWord::GetName, "client|getname", 2, "Get the current connection name")
        .redis("2.6.9", "connection"),
    about_client(ClientWord::Id, "client|id", 2, "Get the client ID of the current connection")
        .redis("5.0.0", "connection"),
    about_client(ClientWord::Info, "client|info", 2, "Get information about the current connection")
        .redis("6.2.0", "connection")
        .is(OF_CONNECTION, SLOW_CONNECTION, CHANGING),
    about_client(ClientWord::Kill, "client|kill", -3, "Kill the connection of a client")
        .redis("2.4.0", "connection")
        .is(OF_CONNECTIONS, ADMIN_CONNECTION, &[])
        .costs("O(N) where N is the number of client connections")
        .takes(&[
            Argument::new("ip:port", "string").optional(),
            Argument::new("client-id", "integer").after("ID").optional(),
            KIND,
            Argument::new("username", "string").after("USER").optional(),
            Argument::new("ip:port", "string").after("ADDR").optional(),
            Argument::new("ip:port", "string").after("LADDR").optional(),
            Argument::new("yes/no", "string").after("SKIPME").optional(),
        ]),
    about_client(ClientWord::List, "client|list", -2, "Get the list of client connections")
        .redis("2.4.0", "connection")
        .is(OF_CONNECTIONS, ADMIN_CONNECTION, CHANGING)
        .costs("O(N) where N is the number of client connections")
        .takes(&[KIND, Argument::new("client-id", "integer").after("ID").optional().multiple()]),
    Entry::new(Word::OnOrOff, "client|no-evict", 3, "No effect; accepted for compatibility")
        .redis("7.0.0", "connection")
        .is(OF_CONNECTIONS, ADMIN_CONNECTION, &[])
        .takes(&[Argument::of("enabled", "oneof", &[ON, OFF])]),
    Entry::new(Word::OnOrOff, "client|no-touch", 3, "No effect; accepted for compatibility")
        .redis("7.2.0", "connection")
        .is(OF_CONNECTION, SLOW_CONNECTION, &[])
        .takes(&[Argument::of("enabled", "oneof", &[ON, OFF])]),
    about_client(
        ClientWord::Reply,
        "client|reply",
        3,
        "Turn replies on or off for this connection, or skip the next one",
    )
    .redis("3.2.0", "connection")
    .takes(&[Argument::of(
        "on_off_skip",
        "oneof",
        &[ON, OFF, Argument::new("skip", "pure-token").after("SKIP")],
    )]),
    about_client(ClientWord::SetInfo, "client|setinfo", 4, "Set the name or the version of the client's library")
        .redis("7.2.0", "connection")
        .takes(&[Argument::new("attribute", "string"), VALUE]),
    about_client(ClientWord::SetName, "client|setname", 3, "Set the current connection name")
        .redis("2.6.9", "connection")
        .takes(&[Argument::new("connection-name", "string")]),
];

const KIND: Argument =
    Argument::new("normal_master_replica_pubsub", "string").after("TYPE").optional();

const fn about_client(
    word: ClientWord,
    name: &'static str,
    arity: i8,
    summary: &'static str,
) -> Entry {
    Entry::new(Word::ClientAbout(word), name, arity, summary).is(
        OF_CONNECTION,
        SLOW_CONNECTION,
        &[],
    )
}

const ON: Argument = Argument::new("on", "pure-token").after("ON");
const OFF: Argument = Argument::new("off", "pure-token").after("OFF");

pub(crate) const OF_OBJECT: &[Entry] = &[Entry::new(
    Word::ObjectEncoding,
    "object|encoding",
    3,
    "Get the encoding that Redis would use for the value of a key",
)
.redis("2.2.3", "generic")
.is(&["readonly"], &["@keyspace", "@read", "@slow"], &["nondeterministic_output"])
.second_is_key(&["RO"])
.takes(&[KEY])];

pub(crate) const OF_MEMORY: &[Entry] =
    &[Entry::new(Word::MemoryUsage, "memory|usage", -3, "Estimate the memory usage of a key")
        .redis("4.0.0", "server")
        .is(&["readonly"], &["@read", "@slow"], &[])
        .second_is_key(&["RO"])
        .takes(&[KEY, Argument::new("count", "integer").after("SAMPLES").optional()])];

const OF_LOG: Strings = &["admin", "loading", "stale"];
const OF_EVENTS: Strings = &["admin", "noscript", "loading", "stale"];

pub(crate) const OF_SLOWLOG: &[Entry] = &[
    about_slow(SlowWord::Commands, "slowlog|get", -2, "Get the slow log's entries")
        .is(OF_LOG, ADMIN, &["request_policy:all_nodes", "nondeterministic_output"])
        .costs("O(N) where N is the number of entries returned")
        .takes(&[Argument::new("count", "integer").optional()]),
    about_slow(SlowWord::Count, "slowlog|len", 2, "Get the slow log's length").is(
        OF_LOG,
        ADMIN,
        &["request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"],
    ),
    about_slow(SlowWord::Forget, "slowlog|reset", 2, "Clear all entries from the slow log").is(
        OF_LOG,
        ADMIN,
        &["request_policy:all_nodes", "response_policy:all_succeeded"],
    ),
];

pub(crate) const OF_LATENCY: &[Entry] = &[
    about_slow(SlowWord::History, "latency|history", 3, "Get the latency samples of an event")
        .takes(&[Argument::new("event", "string")]),
    about_slow(
        SlowWord::Latest,
        "latency|latest",
        2,
        "Get the latest latency sample of each event",
    ),
    about_slow(
        SlowWord::ForgetEvents,
        "latency|reset",
        -2,
        "Clear the latency samples of the given events, or of all",
    )
    .is(OF_EVENTS, ADMIN, &["request_policy:all_nodes", "response_policy:all_succeeded"])
    .takes(&[Argument::new("event", "string").optional().multiple()]),
];

const fn about_slow(word: SlowWord, name: &'static str, arity: i8, summary: &'static str) -> Entry {
    // Each subcommand dates from the same Redis version as its container.
    let since = if name.as_bytes()[0] == b's' { "2.2.12" } else { "2.8.13" };
    Entry::new(Word::SlowAbout(word), name, arity, summary).redis(since, "server").is(
        OF_EVENTS,
        ADMIN,
        &["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"],
    )
}

pub(crate) const OF_CONFIG: &[Entry] =
    &[Entry::new(Word::ConfigGet, "config|get", -3, "Get the values of configuration parameters")
        .redis("2.0.0", "server")
        .is(&["admin", "noscript", "loading", "stale"], ADMIN, &[])
        .costs("O(N) when N is the number of configuration parameters provided")
        .takes(&[Argument::new("parameter", "string").multiple()])];

pub(crate) const OF_RING_ITSELF: &[Entry] =
    &[
        Entry::new(Word::RingCancel, "ring|cancel", 2, "Cancel the membership change in progress")
            .is(OF_RING, ADMIN, &[]),
        Entry::new(
            Word::RingEvict,
            "ring|evict",
            -3,
            "Remove permanently failed members, and re-replicate their data",
        )
        .is(OF_RING, ADMIN, &[])
        .costs("O(N) where N is the number of records that move")
        .takes(&[
            NODE.multiple(),
            Argument::new("force", "pure-token").after("FORCE").optional(),
            Argument::new("accept-loss", "pure-token").after("ACCEPT-LOSS").optional(),
        ]),
        Entry::new(
            Word::RingJoin,
            "ring|join",
            3,
            "Make this empty, single node join the cluster of the member at a peer address",
        )
        .is(OF_RING, ADMIN, &[])
        .takes(&[Argument::new("address", "string")]),
        Entry::new(
            Word::RingLeave,
            "ring|leave",
            3,
            "Remove a live member after it has handed over its data",
        )
        .is(OF_RING, ADMIN, &[])
        .costs("O(N) where N is the number of records that move")
        .takes(&[NODE]),
    ];

pub(crate) const OF_RECORDS: &[Entry] = &[
    Entry::new(
        Word::RecordsList,
        "records|list",
        -5,
        "List this node's records in a range of slots, with versions and tombstones",
    )
    .is(&["readonly", "admin"], ADMIN, &[])
    .costs("O(N) where N is the number of records listed plus the number of slots")
    .takes(&[
        Argument::new("first-slot", "integer"),
        Argument::new("last-slot", "integer"),
        Argument::new("count", "integer"),
        Argument::new("after-key", "string").optional(),
    ]),
    Entry::new(
        Word::RecordsRestore,
        "records|restore",
        -5,
        "Write a record with its original version, unless the key has a newer one",
    )
    .is(&["write", "denyoom", "admin"], ADMIN, &[])
    .takes(&[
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

pub(crate) const OF_CLUSTER: &[Entry] = &[
    about_cluster(ClusterWord::Slots, "cluster|slots", 2, "Get array of slot to node mappings").is(
        &["stale"],
        &["@slow"],
        CHANGING,
    ),
    about_cluster(ClusterWord::Shards, "cluster|shards", 2, "Get array of slot to node mappings")
        .redis("7.0.0", "cluster")
        .is(&["stale"], &["@slow"], CHANGING),
    about_cluster(ClusterWord::Nodes, "cluster|nodes", 2, "Get the nodes and their slots as text")
        .is(&["stale"], &["@slow"], CHANGING),
    about_cluster(ClusterWord::MyId, "cluster|myid", 2, "Get this node's id"),
    about_cluster(ClusterWord::Info, "cluster|info", 2, "Get the state of the cluster as text").is(
        &["stale"],
        &["@slow"],
        CHANGING,
    ),
    about_cluster(ClusterWord::KeySlot, "cluster|keyslot", 3, "Get the slot of a key")
        .takes(&[Argument::new("key", "string")]),
    about_cluster(
        ClusterWord::CountKeysInSlot,
        "cluster|countkeysinslot",
        3,
        "Get the number of keys that this node holds in a slot",
    )
    .takes(&[Argument::new("slot", "integer")]),
    about_cluster(
        ClusterWord::GetKeysInSlot,
        "cluster|getkeysinslot",
        4,
        "Get keys that this node holds in a slot",
    )
    .is(&["stale"], &["@slow"], CHANGING)
    .takes(&[Argument::new("slot", "integer"), Argument::new("count", "integer")]),
    about_cluster(
        ClusterWord::CountFailureReports,
        "cluster|count-failure-reports",
        3,
        "Get 1 if this node considers the given node down, and 0 otherwise",
    )
    .is(&["admin", "stale"], ADMIN, CHANGING)
    .takes(&[Argument::new("node-id", "string")]),
];

const CHANGING: Strings = &["nondeterministic_output"];

const fn about_cluster(
    word: ClusterWord,
    name: &'static str,
    arity: i8,
    summary: &'static str,
) -> Entry {
    Entry::new(Word::ClusterAbout(word), name, arity, summary).redis("3.0.0", "cluster").is(
        &["stale"],
        &["@slow"],
        &[],
    )
}
