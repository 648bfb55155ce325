//! A server in a program of somebody else's.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, bail};
use tokio::{sync::oneshot, task::JoinHandle};

use super::serve::serve_with;
use crate::server::{
    config::{
        connection_limits::Places,
        options::Options,
        settings::{Ended, Settings},
    },
    platform::watch,
    storage::data_dir::files_in,
};

/// A server that runs as a task of the caller's runtime, which needs threads of its own: a node works while others wait.
/// Dropped, it answers what is under way, and ends.
///
/// With [`Settings::data`], the whole program ends when the disk is full or fails: nothing that rests on what could not be written
/// may leave it.
#[derive(Debug)]
pub struct Running {
    stop: Option<oneshot::Sender<()>>,
    ready: watch::Receiver<Option<SocketAddr>>,
    /// None: it has ended, and that was told.
    task: Option<JoinHandle<Result<Ended>>>,
}

impl Running {
    /// Starts a server. It serves as soon as a majority of its ring is there.
    pub fn start(settings: Settings) -> Self {
        Self::start_with(settings, Options::default())
    }

    /// Like [`Running::start`], with further options.
    pub fn start_with(mut settings: Settings, options: Options) -> Self {
        let ((stop, stopped), (tell, ready)) = (oneshot::channel(), watch::channel(None));
        let task = tokio::spawn(async move {
            let stop = async {
                // Dropped without a word, it means the same.
                let _ = stopped.await;
            };
            let ready = |address, _| {
                tell.send_replace(Some(address));
            };
            // Else its journal could not have a file more when there are many clients.
            let segments = settings.data.as_deref().map_or(0, files_in);
            settings.places = Places::in_this_process(settings.places.clients, segments)?;
            serve_with(settings, options, stop, ready).await
        });
        Self { stop: Some(stop), ready, task: Some(task) }
    }

    /// Waits until clients are served: where.
    ///
    /// # Errors
    ///
    /// It ended before that; why.
    pub async fn ready(&mut self) -> Result<SocketAddr> {
        if let Ok(address) = self.ready.wait_for(Option::is_some).await {
            return address.context("it is there");
        }
        let ended = self.ended().await?;
        bail!("the server has ended: {ended:?}")
    }

    async fn ended(&mut self) -> Result<Ended> {
        let task = self.task.take().context("the server has ended, as it said before")?;
        task.await.context("the server panicked")?
    }

    /// Lets it answer what is under way, and end.
    ///
    /// # Errors
    ///
    /// It ended with an error.
    pub async fn stop(mut self) -> Result<Ended> {
        self.stop.take();
        self.ended().await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::runtime::Runtime;

    use super::*;

    /// How many threads of this process write a journal.
    #[cfg(target_os = "linux")]
    fn writers() -> usize {
        let threads = std::fs::read_dir("/proc/self/task").unwrap().flatten();
        let name = |thread: std::fs::DirEntry| std::fs::read_to_string(thread.path().join("comm"));
        threads.filter_map(|thread| name(thread).ok()).filter(|name| name == "journal\n").count()
    }

    /// Found in review: the second question panicked.
    #[tokio::test]
    async fn who_could_not_start_says_so_as_often_as_it_is_asked() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let client = taken.local_addr().unwrap().to_string();
        let mut node = Running::start(Settings::new(&client, "127.0.0.1:17988"));
        assert!(node.ready().await.is_err() && node.ready().await.is_err());
        assert!(node.stop().await.is_err());
    }

    /// Found in review: the port was not free yet.
    #[tokio::test]
    async fn a_node_can_be_started_again_at_once() {
        let settings = Settings::new("127.0.0.1:0", "127.0.0.1:17987");
        for _ in 0..3 {
            let mut node = Running::start(settings.clone());
            node.ready().await.unwrap();
            node.stop().await.unwrap();
        }
    }

    #[test]
    fn a_program_that_drops_its_runtime_may_start_the_node_again_and_no_thread_stays() {
        let folder = tempfile::tempdir().unwrap();
        let settings = Settings {
            data: Some(folder.path().into()),
            ..Settings::new("127.0.0.1:0", "127.0.0.1:17989")
        };
        for time in 1..=3 {
            let runtime = Runtime::new().unwrap();
            let start = async {
                let mut why = None;
                // The thread of the one before may still write.
                for _ in 0..100 {
                    let mut running = Running::start(settings.clone());
                    match running.ready().await {
                        Ok(_) => return running,
                        Err(error) => why = Some(error),
                    }
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
                panic!("the start number {time}: {why:?}");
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
        panic!("{} threads still write", writers());
    }
}
