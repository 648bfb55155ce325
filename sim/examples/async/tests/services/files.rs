//! The files and the blocking jobs of a service.

use std::{io::Write as _, sync::Arc, time::Duration};

use harness::{
    Role, Roles, Sim, Spec as _,
    net::{TcpListener, TcpStream},
    service::{Async, Client, Env, HostResult, Refusal, Service, fs},
    specs::{Counter, CounterRequest},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::Mutex,
    task::spawn_blocking,
    time::timeout,
};

use crate::{assert_same_logs_in_another_process, failure};

/// A counter whose value is the length of a file.
#[derive(Clone)]
struct Tally {
    env: Env<Self>,
    file: Arc<Mutex<fs::File>>,
    /// A second handle, which is locked during the fsync of a group commit.
    committer: Arc<Mutex<fs::File>>,
}

impl Tally {
    /// A group commit with the classic mistake: it relies on an fsync that began before its write.
    async fn apply_in_group(&self, request: CounterRequest) -> u64 {
        let mut file = self.file.lock().await;
        if request == CounterRequest::Increment {
            file.write_all(b"+").await.unwrap();
        }
        let count = file.metadata().await.unwrap().len();
        drop(file);

        match self.committer.try_lock() {
            Ok(committer) => committer.sync_data().await.unwrap(),
            Err(_) => drop(self.committer.lock().await),
        }
        count
    }

    async fn apply(&self, request: CounterRequest) -> u64 {
        if self.env.has_flag("joins a running fsync") {
            return self.apply_in_group(request).await;
        }

        let mut file = self.file.lock().await;

        if request == CounterRequest::Increment && self.env.has_flag("blocking") {
            let mut file = file.try_clone().await.unwrap().into_std().await;
            let append = move || file.write_all(b"+").and_then(|()| file.sync_data());
            spawn_blocking(append).await.unwrap().unwrap();
        } else if request == CounterRequest::Increment {
            file.write_all(b"+").await.unwrap();
            if !self.env.has_flag("no fsync") {
                file.sync_data().await.unwrap();
            }
        }
        file.metadata().await.unwrap().len()
    }

    async fn serve(self, mut stream: TcpStream) -> std::io::Result<()> {
        loop {
            let request = if stream.read_u8().await? == 0 {
                CounterRequest::Read
            } else {
                CounterRequest::Increment
            };
            stream.write_u64(self.apply(request).await).await?;
        }
    }
}

impl Service for Tally {
    type Call = ();
    type Answer = ();
    type Record = ();
    type Spec = Counter;

    async fn start(env: Env<Self>, _: Vec<()>) -> Self {
        let file = fs::OpenOptions::new().create(true).append(true).open("tally").await.unwrap();
        file.sync_all().await.unwrap();
        fs::File::open(".").await.unwrap().sync_all().await.unwrap();
        let committer = Arc::new(Mutex::new(file.try_clone().await.unwrap()));
        let tally = Self { env, file: Arc::new(Mutex::new(file)), committer };

        let listener = TcpListener::bind("0.0.0.0:1").await.unwrap();
        let shared = tally.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(shared.clone().serve(stream));
            }
        });
        tally
    }

    async fn request(&self, request: CounterRequest) -> Result<u64, Refusal> {
        Ok(self.apply(request).await)
    }
}

fn alone() -> Sim<Async<Tally>> {
    Sim::new().nodes(1..=1).requests(40).seeds(15)
}

async fn run_client(client: Client<Counter>) -> HostResult {
    let mut stream = TcpStream::connect("tally:1").await?;
    loop {
        let operation = client.next().await;
        stream.write_u8(u8::from(!Counter::is_read_only(operation.request()))).await?;
        operation.complete(Ok(timeout(Duration::from_secs(1), stream.read_u64()).await??));
    }
}

fn over_streams() -> Sim<Roles> {
    let role = Role::<Async<Tally>>::new("tally", 1..=1);
    Sim::cluster()
        .role(role)
        .own_clients(Counter::default(), run_client)
        .clients(2)
        .requests(30)
        .seeds(15)
}

fn crash_points(summary: &harness::Summary) -> u64 {
    summary
        .swept
        .tally
        .count(harness::low_level::tally::Topic::Fault, "crash between file operations")
}

#[test]
fn reply_after_a_crash_point_is_never_sent() {
    assert!(crash_points(&alone().run().unwrap()) > 50);
}

#[test]
fn bytes_after_a_crash_point_are_never_sent() {
    assert!(crash_points(&over_streams().run().unwrap()) > 10);
}

#[test]
fn missing_fsync_is_found() {
    assert_eq!(failure(alone().flag("no fsync")).violation.property, "linearizability");
}

#[test]
fn write_during_an_fsync_may_be_lost() {
    let failure = failure(alone().seeds(200).flag("joins a running fsync"));
    assert_eq!(failure.violation.property, "linearizability");
}

#[test]
fn blocking_jobs_reach_the_files_and_repeat() {
    assert!(crash_points(&alone().flag("blocking").run().unwrap()) > 50);
    assert_same_logs_in_another_process(alone().flag("blocking").hooks(hooks::install()));
}

/// Returns a simulation of one host that runs `main`.
fn host<F: Future<Output = ()> + 'static>(main: fn() -> F) -> Sim<Roles> {
    Sim::cluster().without_crashes().aimed_runs(0).seeds(1).host("host", move || async move {
        main().await;
        Ok(())
    })
}

#[test]
fn seed_chooses_whether_a_job_or_a_timer_comes_first() {
    static WINNERS: std::sync::Mutex<[bool; 2]> = std::sync::Mutex::new([false; 2]);
    let race = || async {
        let job_wins = timeout(Duration::from_millis(1), spawn_blocking(|| ())).await.is_ok();
        WINNERS.lock().unwrap()[usize::from(job_wins)] = true;
    };

    host(race).seeds(60).check();
    assert_eq!(*WINNERS.lock().unwrap(), [true; 2]);
}

#[test]
fn job_sees_the_clocks_and_the_randomness_of_its_node() {
    let compare = || async {
        let began = std::time::Instant::now();
        let tokio_began = tokio::time::Instant::now();
        tokio::time::sleep(Duration::from_secs(1)).await;
        let (now, number) =
            spawn_blocking(|| (std::time::Instant::now(), rand::random::<u64>())).await.unwrap();

        assert_eq!(now - began, tokio_began.elapsed());
        assert!(tokio::time::Instant::now().into_std() - now < Duration::from_micros(1));
        harness::fs::write("number", number.to_string()).unwrap();
    };
    host(compare).hooks(hooks::install()).seeds(3).check();
}

#[test]
#[cfg(target_os = "linux")]
fn job_that_waits_for_a_task_is_reported() {
    let deadlock = || async {
        let (sender, receiver) = std::sync::mpsc::channel();
        let job = spawn_blocking(move || receiver.recv());
        tokio::time::sleep(Duration::from_secs(1)).await;
        sender.send(()).unwrap();
        job.await.unwrap().unwrap();
    };

    let violation = failure(host(deadlock).step_timeout(Duration::from_secs(60))).violation;
    assert!(violation.what.contains("has a job of `spawn_blocking` that waits"), "{violation}");
}

#[test]
fn panic_of_a_job_fails_the_run() {
    let violation =
        failure(host(|| async { drop(spawn_blocking(|| panic!("out of cheese"))) })).violation;
    assert!(violation.what.contains("out of cheese"), "{violation}");
}

#[test]
#[cfg(target_os = "linux")]
fn real_file_of_a_job_is_reported() {
    let write = || async {
        spawn_blocking(|| tempfile::NamedTempFile::new()?.write_all(b"real"))
            .await
            .unwrap()
            .unwrap();
    };
    let summary = host(write).run().unwrap();
    assert!(summary.not_checked[0].starts_with("THE NODES WRITE"), "{summary}");

    let create = || async {
        let path = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("escape");
        spawn_blocking(|| std::fs::write(path, "real")).await.unwrap().unwrap();
    };
    assert_eq!(failure(host(create).hooks(hooks::install())).violation.property, "escape");
}
