//! A server embedded in another program.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, bail};
use tokio::{sync::oneshot, task::JoinHandle};

use super::serve::serve_with;
use crate::server::{
    config::{
        connection_limits::ConnectionLimits,
        options::Options,
        settings::{Ended, Settings},
    },
    platform::watch,
    storage::data_dir::count_journal_files,
};

/// A server that runs inside the calling program, as tasks of its tokio runtime.
///
/// Use a multi-threaded runtime: the node works on the runtime's workers, and other tasks on the same worker wait
/// meanwhile. Dropping the handle starts a graceful shutdown; [`stop`](Self::stop) also waits for it.
///
/// The server affects the entire process in two ways:
///
/// - It raises the soft open-file limit to the hard limit.
/// - With [`Settings::data`], it **exits the process** if the disk fills up or fails, so that nothing can depend on a
///   write that did not reach the journal.
///
/// # Examples
///
/// ```no_run
/// use kv::server::{EmbeddedServer, Settings};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let mut settings = Settings::new("127.0.0.1:0", "127.0.0.1:17001");
/// settings.data = Some("orrery-data".into());
///
/// let mut server = EmbeddedServer::start(settings);
/// let address = server.ready().await?;
/// println!("serving the Redis protocol at {address}");
///
/// server.stop().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct EmbeddedServer {
    /// Nothing is sent on this channel: dropping the sender stops the server.
    stop: Option<oneshot::Sender<()>>,
    /// The client address, once the server has started serving.
    ready: watch::Receiver<Option<SocketAddr>>,
    /// `None` once the task's result has been returned.
    task: Option<JoinHandle<Result<Ended>>>,
}

impl EmbeddedServer {
    /// Starts a server in the background, and returns immediately. Call [`ready`](Self::ready) to wait until it serves,
    /// or to get its startup error.
    ///
    /// # Panics
    ///
    /// There is no current tokio runtime.
    pub fn start(settings: Settings) -> Self {
        Self::start_with(settings, Options::default())
    }

    /// Like [`start`](Self::start), with further options.
    ///
    /// # Panics
    ///
    /// There is no current tokio runtime.
    pub fn start_with(mut settings: Settings, options: Options) -> Self {
        let (stop, stopped) = oneshot::channel();
        let (ready_sender, ready) = watch::channel(None);

        let task = tokio::spawn(async move {
            let stop = async {
                // Dropping the sender is the signal to stop.
                let _ = stopped.await;
            };
            let ready = |address, _member_id| {
                ready_sender.send_replace(Some(address));
            };

            // Reserve descriptors, so that clients cannot keep the journal from opening a segment.
            let segments = settings.data.as_deref().map_or(0, count_journal_files);
            settings.places = ConnectionLimits::in_this_process(settings.places.clients, segments)?;
            serve_with(settings, options, stop, ready).await
        });
        Self { stop: Some(stop), ready, task: Some(task) }
    }

    /// Waits until the server has started serving, and returns the address on which it listens for clients.
    ///
    /// A server starts serving once it is a member, reaches a majority of the members, and has compared its clock with
    /// theirs. There is no timeout.
    ///
    /// # Errors
    ///
    /// The server exited first, for example because a port or the data directory is in use. Only the first call returns
    /// the cause.
    pub async fn ready(&mut self) -> Result<SocketAddr> {
        if let Ok(address) = self.ready.wait_for(Option::is_some).await {
            return address.context("the server reported no address");
        }

        // The channel closed without an address, so the server has exited.
        let exit = self.join().await?;
        bail!("the server exited before it was ready: {exit:?}")
    }

    /// Waits for the server's task, and returns its result. A second call fails.
    async fn join(&mut self) -> Result<Ended> {
        let task = self.task.take().context("the server has already exited")?;
        task.await.context("the server panicked")?
    }

    /// Shuts the server down gracefully, and returns why it exited.
    ///
    /// Requests in flight get up to twice the request timeout, plus half a second, to finish. The server then closes
    /// its journal and releases its ports. It remains a member of its cluster.
    ///
    /// # Errors
    ///
    /// The server failed or panicked, or [`ready`](Self::ready) has already returned its exit.
    pub async fn stop(mut self) -> Result<Ended> {
        drop(self.stop.take());
        self.join().await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::runtime::Runtime;

    use super::*;
    use crate::server::lifecycle::test_ports::reserved_address;

    /// Counts the journal writer threads of this process.
    #[cfg(target_os = "linux")]
    fn writers() -> usize {
        let threads = std::fs::read_dir("/proc/self/task").unwrap().flatten();
        let name = |thread: std::fs::DirEntry| std::fs::read_to_string(thread.path().join("comm"));
        threads.filter_map(|thread| name(thread).ok()).filter(|name| name == "journal\n").count()
    }

    #[tokio::test]
    async fn startup_failure_is_returned_by_every_call() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let client = taken.local_addr().unwrap().to_string();
        let mut node = EmbeddedServer::start(Settings::new(&client, reserved_address()));
        assert!(node.ready().await.is_err());
        assert!(node.ready().await.is_err());
        assert!(node.stop().await.is_err());
    }

    /// `stop` must not return before the ports are free.
    #[tokio::test]
    async fn server_restarts_immediately_on_the_same_ports() {
        let settings = Settings::new(reserved_address(), reserved_address());
        for _ in 0..3 {
            let mut node = EmbeddedServer::start(settings.clone());
            node.ready().await.unwrap();
            node.stop().await.unwrap();
        }
    }

    #[test]
    fn dropping_the_runtime_allows_restart_and_leaks_no_thread() {
        let dir = tempfile::tempdir().unwrap();
        let settings = Settings {
            data: Some(dir.path().into()),
            ..Settings::new("127.0.0.1:0", reserved_address())
        };

        for round in 1..=3 {
            let runtime = Runtime::new().unwrap();
            let start = async {
                let mut last_error = None;
                // The previous server's writer thread may still hold the directory.
                for _ in 0..100 {
                    let mut running = EmbeddedServer::start(settings.clone());
                    match running.ready().await {
                        Ok(_) => return running,
                        Err(error) => last_error = Some(error),
                    }
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
                panic!("start {round} failed: {last_error:?}");
            };

            let running = runtime.block_on(start);
            drop(runtime);
            drop(running);
        }

        #[cfg(target_os = "linux")]
        for _ in 0..200 {
            if writers() == 0 {
                return;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        #[cfg(target_os = "linux")]
        panic!("{} journal threads are still running", writers());
    }
}
