//! Each stored scenario of a bug in a published program fails as the manual says, and passes with its control.

use std::{collections::BTreeSet, convert::identity, fs};

use tests::{
    documents::{read, root},
    simulation::Simulation,
};

struct Bug {
    /// The name of its TOML file.
    test: &'static str,
    scenario: &'static str,
    /// Names from the benchmark's `cases.toml`.
    packages: &'static [&'static str],
    /// Changes the settings to those under which the scenario fails.
    trigger: fn(Simulation) -> Simulation,
    property: &'static str,
    /// A part of the violation's message, which distinguishes this bug from other failures of the property.
    message: &'static str,
    /// Makes one further change, with which the scenario passes.
    control: fn(Simulation) -> Simulation,
}

fn assert_bug_and_control(bug: &Bug) {
    let Some(simulation) = Simulation::release(bug.test, bug.packages) else { return };

    let simulation = (bug.trigger)(simulation);
    let violation = &simulation.replay_stored(bug.scenario, 1)["violation"];
    assert_eq!(violation["property"], bug.property, "{violation:#}");
    assert!(violation["what"].as_str().unwrap().contains(bug.message), "{violation:#}");

    // A control in which every request fails would pass most properties.
    let control = (bug.control)(simulation).replay_control(bug.scenario);
    let history = control["history"].as_array().unwrap();
    let has_success = history.iter().any(|request| request["outcome"].get("ok").is_some());
    assert!(history.is_empty() || has_success, "{control:#}");
}

/// Defines a test for each bug, and `REPLAYED`, which therefore cannot list a bug that has no test.
macro_rules! replays {
    ($($name:ident: $bug:expr,)*) => {
        const REPLAYED: &[Bug] = &[$($bug),*];

        $(
            #[test]
            #[ignore = "installs the release that has the bug; run by `cargo verify --long`"]
            fn $name() {
                assert_bug_and_control(&$bug);
            }
        )*
    };
}

replays! {
    long_git_reftable_loses_its_footer: GIT_FOOTER,
    long_git_commit_leaves_its_branch: GIT_LOST_COMMIT,
    long_duckdb_checkpoint_overwrites_live_metadata: DUCKDB_CHECKPOINT,
    long_mariadb_recovery_skips_a_rename: MARIADB_RENAME,
    long_mariadb_10_checkpoint_passes_unsynced_writes: MARIADB_10_CHECKPOINT,
    long_mariadb_11_checkpoint_passes_unsynced_writes: MARIADB_11_CHECKPOINT,
    long_postgresql_recovery_omits_a_prepared_transaction: POSTGRESQL_PREPARED,
    long_etcd_resumed_leader_revokes_a_lease: ETCD_LEASE,
    long_pysyncobj_loses_committed_entries: PYSYNCOBJ_JOURNAL,
    long_redis_manifest_precedes_the_fsync_of_the_old_file: REDIS_MANIFEST,
    long_redis_waitaof_returns_early_in_a_rewrite: REDIS_WAITAOF,
    long_diskcache_transaction_removes_the_old_value: DISKCACHE_TRANSACTION,
    long_diskcache_read_misses_a_replaced_value: DISKCACHE_READ,
    long_dramatiq_lost_reply_strands_messages: DRAMATIQ_FETCH,
    long_lmdb_read_reports_false_corruption: LMDB_READ,
}

const GIT_FOOTER: Bug = Bug {
    test: "git",
    scenario: "git.ron",
    packages: &["git-2.56.0"],
    trigger: identity,
    property: "the repository is intact",
    message: "No default references",
    control: |git| git.with("reftable", "files"),
};

const GIT_LOST_COMMIT: Bug = Bug {
    test: "git",
    scenario: "git-lost-commit.ron",
    packages: &["git-2.56.0"],
    trigger: |git| {
        git.with("reftable", "files")
            .with(r#"FSYNC_DIRECTORIES = "1""#, r#"FSYNC_DIRECTORIES = """#)
    },
    property: "every commit is on the branch",
    message: "commit 1 has succeeded, but the branch has ['0']",
    control: |git| git.with(r#"FSYNC_DIRECTORIES = """#, r#"FSYNC_DIRECTORIES = "1""#),
};

const DUCKDB_CHECKPOINT: Bug = Bug {
    test: "duckdb",
    scenario: "duckdb.ron",
    packages: &["duckdb-2.0.1"],
    trigger: identity,
    property: "exit",
    message: "Corrupt database file: computed checksum",
    control: |duckdb| duckdb.with_edit("duckdb.ron", "PowerFailure", "Kill"),
};

const MARIADB_RENAME: Bug = Bug {
    test: "mariadb",
    scenario: "mariadb.ron",
    packages: &["mariadb-11.8.9", "pymysql"],
    trigger: identity,
    property: "liveness",
    message: "Table `app`.`lists` is corrupted",
    // The client recognizes its command `system` only at the start of a line.
    control: |mariadb| {
        mariadb.with("optimize table app.lists", r"optimize table app.lists;\nsystem sync db/app")
    },
};

const MARIADB_10_CHECKPOINT: Bug = Bug {
    test: "mariadb-first-start",
    scenario: "mariadb-first-start.ron",
    packages: &["mariadb-10.11.19"],
    trigger: identity,
    property: "exit",
    message: "Page read from tablespace is corrupted",
    control: |mariadb| mariadb.with("flush-method=fsync", "flush-method=O_DSYNC"),
};

const MARIADB_11_CHECKPOINT: Bug = Bug {
    packages: &["mariadb-11.8.9"],
    message: "Unable to apply log to corrupted page",
    ..MARIADB_10_CHECKPOINT
};

const POSTGRESQL_PREPARED: Bug = Bug {
    test: "postgresql",
    scenario: "postgresql.ron",
    packages: &["postgresql-18.6", "python"],
    trigger: identity,
    property: "lost element",
    message: "added 73 and nothing removed it",
    // The kill then meets no checkpoint.
    control: |postgresql| postgresql.with(r#""-c", "checkpoint""#, r#""-c", "select 1""#),
};

const ETCD_LEASE: Bug = Bug {
    test: "etcd-leases",
    scenario: "etcd-leases.ron",
    packages: &["etcd-3.5.30"],
    trigger: identity,
    property: "forbidden log",
    message: "lease ended early",
    // A leader that keeps running steps down before the lease expires.
    control: |etcd| etcd.with_edit("etcd-leases.ron", "Pause(1)", "Partition([1])"),
};

const PYSYNCOBJ_JOURNAL: Bug = Bug {
    test: "pysyncobj-power",
    scenario: "pysyncobj-lost-increment.ron",
    packages: &["pysyncobj-0.3.17"],
    trigger: identity,
    property: "linearizability",
    message: "read returned 0, but the specification allows only 1",
    control: |counter| counter.with(r#"FSYNC = """#, r#"FSYNC = "journal""#),
};

const REDIS_MANIFEST: Bug = Bug {
    test: "redis",
    scenario: "redis.ron",
    packages: &["redis-8.8.0"],
    trigger: identity,
    property: "exit",
    message: "the truncated file is not the last file",
    control: |redis| redis.with("everysec", "always"),
};

const REDIS_WAITAOF: Bug = Bug {
    test: "redis-waitaof",
    scenario: "redis-waitaof.ron",
    packages: &["redis-8.8.0", "python"],
    trigger: identity,
    property: "lost element",
    message: "added 6 and nothing removed it",
    // WAITAOF then gives no reply before the power failure.
    control: |redis| {
        redis.with_edit("redis-waitaof.ron", r#"(at_ms: 2948, kind: Task("BGREWRITEAOF", 1)),"#, "")
    },
};

const DISKCACHE_TRANSACTION: Bug = Bug {
    test: "diskcache",
    scenario: "diskcache-transaction.ron",
    packages: &["diskcache-5.6.4"],
    trigger: identity,
    property: "linearizability",
    message: "get a returned null",
    control: |diskcache| {
        diskcache.with_edit(
            "diskcache-transaction.ron",
            r#"Cas("a", Some(1), 2)"#,
            r#"Put("a", 2)"#,
        )
    },
};

const DISKCACHE_READ: Bug = Bug {
    scenario: "diskcache-read.ron",
    control: |diskcache| diskcache.with(r#"LOCKED_READS = """#, r#"LOCKED_READS = "1""#),
    ..DISKCACHE_TRANSACTION
};

const DRAMATIQ_FETCH: Bug = Bug {
    test: "dramatiq",
    scenario: "dramatiq.ron",
    packages: &["dramatiq-2.2.1", "redis-8.8.0"],
    trigger: identity,
    property: "lost element",
    message: "added 57 and nothing removed it",
    // The worker restarts after the reset.
    control: |dramatiq| {
        let with_kill = "effect_us: 0))), (at_us: 3500000, for_us: 100000, kind: Kill([3])),";
        dramatiq.with_edit("dramatiq.ron", "effect_us: 0))),", with_kill)
    },
};

const LMDB_READ: Bug = Bug {
    test: "lmdb",
    scenario: "lmdb.ron",
    packages: &["lmdb-3.1.0"],
    trigger: identity,
    property: "forbidden log",
    message: "mdb_get: MDB_CORRUPTED",
    // A single commit leaves the reader's meta page unchanged.
    control: |lmdb| lmdb.with_edit("lmdb.ron", "Append(0, 3)", "Read(0)"),
};

#[test]
fn manual_names_exactly_the_replayed_scenarios() {
    let replayed: BTreeSet<_> = REPLAYED.iter().map(|bug| bug.scenario.to_owned()).collect();

    let page = read("sim/programs/examples/releases/README.md");
    let named: BTreeSet<_> = page
        .split(|letter: char| !letter.is_alphanumeric() && !"-_.".contains(letter))
        .map(|word| word.trim_end_matches('.').to_owned())
        .filter(|word| word.ends_with(".ron"))
        .collect();
    assert_eq!(named, replayed, "the page and `replays!` must name the same scenarios");

    let stored: BTreeSet<_> = fs::read_dir(root().join("sim/programs/examples/releases"))
        .unwrap()
        .map(|file| file.unwrap().file_name().into_string().unwrap())
        .filter(|name| name.ends_with(".ron"))
        .collect();
    assert_eq!(stored, replayed, "each stored scenario needs an entry in `replays!`");
}
