//! Bad paths, stale handles, the limits, and real files.

use std::{
    io::{BufWriter, ErrorKind, Write as _},
    path::PathBuf,
    sync::Mutex,
};

use harness::{
    Input, Io, NoMessage, Node, Sim, Spec as _, fs,
    specs::{Counter, CounterRequest},
};

use super::{run_without_faults, scripted};

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: std::io::Result<T>, kind: ErrorKind, words: &str) {
    let error = result.unwrap_err();
    assert_eq!(error.kind(), kind, "{error}");
    assert!(error.to_string().contains(words), "{error}");
}

#[test]
fn handles_are_send_and_sync() {
    fn check<T: Send + Sync>() {}
    check::<fs::File>();
}

#[test]
fn paths_outside_the_directory_are_refused() {
    assert_fails(fs::read("a"), ErrorKind::Other, "only in a step of a simulated node");

    run_without_faults(|| {
        fs::create_dir_all("b").unwrap();
        for path in ["/etc/passwd", "../a", "b/../../b", "/data/../a", "/database"] {
            assert_fails(
                fs::write(path, ""),
                ErrorKind::PermissionDenied,
                "outside the simulated node's directory",
            );
        }
        fs::write("/data/a", "same").unwrap();
        assert_eq!(fs::read("./b/../a").unwrap(), b"same");
        assert_eq!(fs::read("/data/../data/a").unwrap(), b"same");

        assert_eq!(fs::read("missing/../a").unwrap_err().kind(), ErrorKind::NotFound);
        assert_eq!(fs::read("a/").unwrap_err().kind(), ErrorKind::NotADirectory);
        assert_eq!(fs::write("new/", "").unwrap_err().kind(), ErrorKind::IsADirectory);
    });
}

#[test]
fn limits_name_themselves() {
    run_without_faults(|| {
        let file = fs::File::create("large").unwrap();
        file.set_len(256 << 20).unwrap();
        assert_fails(file.set_len((256 << 20) + 1), ErrorKind::FileTooLarge, "256 MiB in one file");
        assert_fails(fs::create_dir_all("d/".repeat(33)), ErrorKind::InvalidFilename, "32 levels");
        assert_fails(fs::write("n".repeat(256), ""), ErrorKind::InvalidFilename, "255 bytes");

        let result = (0..5_000).try_for_each(|number| fs::write(number.to_string(), ""));
        assert_fails(result, ErrorKind::QuotaExceeded, "4096 files");
    });
}

#[test]
fn handle_that_outlives_its_process_fails() {
    thread_local! {
        static KEPT: Mutex<Option<fs::File>> = const { Mutex::new(None) };
    }
    let (sim, _directory) = scripted(|| {
        let earlier =
            KEPT.with(|kept| kept.lock().unwrap().replace(fs::File::create("a").unwrap()));
        if let Some(mut earlier) = earlier {
            earlier.write_all(b"late").unwrap();
        }
    });

    let failure = sim.aimed_runs(0).run().unwrap_err();
    assert!(
        failure.violation.what.contains("the process that opened this file has crashed"),
        "{failure}"
    );
}

/// A counter on a real file, which it never flushes.
struct RealCounter {
    counter: Counter,
    log: BufWriter<std::fs::File>,
}

impl Node for RealCounter {
    type Message = NoMessage;
    type Record = ();
    type Spec = Counter;

    fn start(io: &mut Io<Self>, _: Vec<()>) -> Self {
        let path = io.config::<PathBuf>().join(format!("{:?}", std::thread::current().id()));
        let file = std::fs::File::options().create(true).append(true).open(path).unwrap();

        let mut counter = Counter::default();
        for _ in 0..file.metadata().unwrap().len() {
            counter.apply(&CounterRequest::Increment);
        }
        Self { counter, log: BufWriter::new(file) }
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        let Input::Request(id, request) = input else { return };
        if request == CounterRequest::Increment {
            self.log.write_all(b"+").unwrap();
        }
        io.reply(id, self.counter.apply(&request));
    }
}

#[test]
#[cfg(target_os = "linux")]
fn pass_says_that_a_node_wrote_a_real_file() {
    let directory = tempfile::tempdir().unwrap();
    let sim =
        Sim::<RealCounter>::new().config(directory.path().to_owned()).directory(directory.path());

    let summary = sim.seeds(20).run().unwrap();
    assert!(summary.not_checked[0].starts_with("THE NODES WRITE to real files"), "{summary}");
    assert!(summary.not_checked[0].contains("harness::fs"), "{summary}");
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn node_that_exits_on_a_disk_fault_restarts() {
    struct Writer;

    impl harness::Node for Writer {
        type Message = harness::NoMessage;
        type Record = ();
        type Spec = ();

        fn start(io: &mut harness::Io<Self>, _: Vec<()>) -> Self {
            io.sometimes("restarts", fs::exists("a").unwrap());
            io.set_timer(0, std::time::Duration::from_millis(50));
            Self
        }

        fn step(&mut self, _: harness::Input<Self>, io: &mut harness::Io<Self>) {
            if fs::File::create("a").and_then(|file| file.sync_all()).is_err() {
                harness::exit();
            }
            io.set_timer(0, std::time::Duration::from_millis(50));
        }
    }

    let directory = tempfile::tempdir().unwrap();
    let sim = harness::Sim::<Writer>::new().without_crashes().seeds(40).directory(directory.path());
    assert!(sim.run().is_err(), "nothing else restarts the node");
    sim.with_fault("failed fsync").check();
}
