//! A counter with a write-ahead log and snapshots, and six classic mistakes in it.

use std::io::{self, Write as _};

use harness::{
    Failure, Input, Io, NoMessage, Node, Sim,
    fs::{self, File},
    specs::{Counter, CounterRequest},
};

/// A record is a value and its checksum. Its size does not divide a sector.
const RECORD_BYTES: usize = 12;
/// The number of records after which the log is folded into the snapshot.
const MAX_RECORDS: usize = 5;

const NO_FSYNC: &str = "no fsync";
const NO_DIRECTORY_FSYNC: &str = "no fsync of the directory";
const RENAME_BEFORE_FSYNC: &str = "rename before fsync";
const NO_CHECKSUM: &str = "no checksum on the tail";
const EARLY_ACKNOWLEDGEMENT: &str = "acknowledgement before the fsync";
const REPEATED_REPLAY: &str = "recovery is not idempotent";

fn encode(value: u64) -> Vec<u8> {
    let checksum =
        (value.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32 | 0x0101_0101;
    [&value.to_le_bytes()[..], &checksum.to_le_bytes()].concat()
}

fn decode(record: &[u8]) -> u64 {
    u64::from_le_bytes(record[..8].try_into().unwrap())
}

struct Wal {
    value: u64,
    log: File,
    records: usize,
}

impl Wal {
    fn recover(io: &Io<Server>) -> io::Result<Self> {
        let snapshot = fs::read("snapshot").unwrap_or_else(|_| encode(0));
        let mut value = snapshot.get(..RECORD_BYTES).map_or(0, decode);
        assert_eq!(snapshot, encode(value), "the snapshot is corrupt");

        let log = fs::read("log").unwrap_or_default();
        let mut has_replayed = false;
        for record in log.chunks_exact(RECORD_BYTES) {
            if record != encode(decode(record)) && !io.has_flag(NO_CHECKSUM) {
                break;
            }
            value = if io.has_flag(REPEATED_REPLAY) { value + 1 } else { decode(record) };
            has_replayed = true;
        }

        // After a kill, the page cache may hold records and names that a power failure would still take away.
        if has_replayed {
            Self::write_snapshot(value, io)?;
        }
        Ok(Self { value, log: Self::create_log(io)?, records: 0 })
    }

    fn write_snapshot(value: u64, io: &Io<Server>) -> io::Result<()> {
        let mut file = File::create("snapshot.new")?;
        file.write_all(&encode(value))?;
        if io.has_flag(RENAME_BEFORE_FSYNC) {
            fs::rename("snapshot.new", "snapshot")?;
            file.sync_all()?;
        } else {
            file.sync_all()?;
            fs::rename("snapshot.new", "snapshot")?;
        }
        Self::sync_directory(io)
    }

    fn create_log(io: &Io<Server>) -> io::Result<File> {
        let log = File::create("log.new")?;
        fs::rename("log.new", "log")?;
        Self::sync_directory(io)?;
        Ok(log)
    }

    fn sync_directory(io: &Io<Server>) -> io::Result<()> {
        if io.has_flag(NO_DIRECTORY_FSYNC) { Ok(()) } else { File::open(".")?.sync_all() }
    }

    fn increment(&mut self, id: u64, io: &mut Io<Server>) -> io::Result<()> {
        self.value += 1;
        self.log.write_all(&encode(self.value))?;
        if io.has_flag(EARLY_ACKNOWLEDGEMENT) {
            io.reply(id, self.value);
        }
        if !io.has_flag(NO_FSYNC) {
            self.log.sync_data()?;
        }
        io.reply(id, self.value);

        // With this mistake only the recovery takes snapshots, so that it needs a crash in the recovery.
        self.records += 1;
        if self.records == MAX_RECORDS && !io.has_flag(REPEATED_REPLAY) {
            Self::write_snapshot(self.value, io)?;
            self.log = Self::create_log(io)?;
            self.records = 0;
        }
        Ok(())
    }
}

struct Server(Wal);

impl Node for Server {
    type Message = NoMessage;
    type Record = ();
    type Spec = Counter;

    fn start(io: &mut Io<Self>, _: Vec<()>) -> Self {
        Self(Wal::recover(io).unwrap())
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        match input {
            Input::Request(id, CounterRequest::Read) => io.reply(id, self.0.value),
            Input::Request(id, CounterRequest::Increment) => self.0.increment(id, io).unwrap(),
            _ => {}
        }
    }
}

fn failure_of(sim: Sim<Server>) -> Box<Failure> {
    let directory = tempfile::tempdir().unwrap();
    let sim = sim.directory(directory.path());
    let failure = sim.run().unwrap_err();

    let replayed = sim.replay(failure.scenario.as_ref().unwrap()).unwrap_err();
    assert_eq!(replayed.violation.what, failure.violation.what);
    failure
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn defaults_find_and_shrink_each_mistake() {
    for (mistake, line) in [
        (NO_FSYNC, "power failure"),
        (NO_DIRECTORY_FSYNC, "loses the"),
        (RENAME_BEFORE_FSYNC, "crashes before it fsyncs snapshot"),
        (NO_CHECKSUM, "crashes before it fsyncs log"),
        (EARLY_ACKNOWLEDGEMENT, "crashes before it fsyncs log"),
        (REPEATED_REPLAY, "renames snapshot.new to snapshot"),
    ] {
        let failure = failure_of(Sim::new().flag(mistake));
        let story = failure.story.as_ref().unwrap();
        assert!(story.contains(line), "{mistake}: {failure}");
        assert!(story.matches("c0 -> n1").count() <= 6, "{mistake}: {failure}");
    }
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn correct_log_passes_and_lists_the_optional_faults() {
    let summary = Sim::<Server>::new().seeds(100).run().unwrap();

    let crashes = summary
        .swept
        .tally
        .count(harness::low_level::tally::Topic::Fault, "crash between file operations");
    assert!(crashes > 1_000, "{summary}");
    assert!(
        summary
            .not_checked
            .contains(&"full disk, failed fsync, disk corruption (`with_fault`)".into()),
        "{summary}"
    );
    assert!(!summary.to_string().contains("THE NODES"), "{summary}");
}

#[test]
#[ignore = "a campaign"]
fn wal_campaign_passes() {
    Sim::<Server>::new().seeds(5_000).check();
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn optional_faults_reach_the_files() {
    for (fault, line) in [
        ("full disk", "StorageFull"),
        ("failed fsync", "the disk failed to write"),
        ("disk corruption", "flips"),
    ] {
        let failure = failure_of(Sim::new().with_fault(fault));
        assert!(failure.story.as_ref().unwrap().contains(line), "{fault}: {failure}");
    }

    let violation = Sim::<Server>::new().with_fault("partition").run().unwrap_err().violation;
    assert_eq!(violation.property, "configuration");
}
