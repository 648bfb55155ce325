//! `orrery serve`.

use std::sync::Arc;

use anyhow::{Context as _, Result};
use rustix::process::Signal;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::Notify,
};

use super::config::{layers::Layers, options::ServeArgs, settings::DEFAULT_DATA_DIR};
use crate::{
    cli::args::exit_with_usage_error,
    log::{self, NonBlockingWriter},
    server::{self, Ended, config::connection_limits::ConnectionLimits},
};

/// Tokio's `global_queue_interval`. When more sessions are ready than a worker's local queue holds (256), the rest wait
/// in the global queue. By default a worker polls that queue about every tenth tick, and with a thousand busy clients
/// some waited thirty times as long as others.
const GLOBAL_QUEUE_INTERVAL: u32 = 2;

/// Runs a node until it is stopped or leaves the cluster.
pub fn run(args: &ServeArgs, layers: &Layers) -> Result<bool> {
    args.check_usage().unwrap_or_else(|error| exit_with_usage_error(error));
    let lost_lines = log::start(args.log_format)?.dropped();
    log::abort_on_panic();
    for hint in layers.warnings.iter() {
        tracing::warn!(%hint, "unknown variable");
    }
    let (mut settings, mut options) = args.to_settings(layers)?;
    let peer = settings.advertise_peer.clone();
    if args.data.is_none() && !args.in_memory {
        settings.data = Some(options.pick_data_dir(DEFAULT_DATA_DIR.as_ref(), &settings)?);
    }
    let segments = settings.data.as_deref().map_or(0, server::count_journal_files);
    settings.places = ConnectionLimits::in_this_process(args.max_clients as usize, segments)?;
    settings.lost_lines = lost_lines;
    let output = NonBlockingWriter::to_standard_output()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(args.worker_count())
        .global_queue_interval(GLOBAL_QUEUE_INTERVAL)
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    let exit = runtime.block_on(async {
        survive_signals(options.reload.clone()).context("cannot install signal handlers")?;
        let stop = stop(args.exit_with_stdin)?;
        server::serve_with(settings, options, stop, |address, node| {
            output.line(format!("ready client={address} peer={peer} node={node}").as_bytes());
        })
        .await
    });
    // Do not wait for threads that are blocked on standard input or a DNS lookup.
    runtime.shutdown_background();
    Ok(match exit? {
        Ended::Drained | Ended::Left => true,
        Ended::Cancelled => false,
    })
}

/// Handles the signals that would otherwise kill a node by accident. SIGHUP notifies `reload`.
fn survive_signals(reload: Arc<Notify>) -> std::io::Result<()> {
    // The handler stays installed after the drop. A write beyond `ulimit -f` then fails with an error that names the
    // cause.
    drop(signal(SignalKind::from_raw(Signal::XFSZ.as_raw()))?);
    // Sent by log rotation, `systemctl reload` and a terminal that closes.
    let mut hangup = signal(SignalKind::hangup())?;
    tokio::spawn(async move {
        while hangup.recv().await.is_some() {
            reload.notify_one();
        }
    });
    Ok(())
}

/// Returns a future that completes on SIGTERM or SIGINT or, with `exit_with_stdin`, when standard input is closed.
fn stop(exit_with_stdin: bool) -> Result<impl Future<Output = ()>> {
    let mut terminate =
        signal(SignalKind::terminate()).context("cannot install signal handlers")?;
    let mut interrupt =
        signal(SignalKind::interrupt()).context("cannot install signal handlers")?;
    let (parent_alive, mut parent_gone) = tokio::sync::mpsc::channel::<()>(1);
    if exit_with_stdin {
        std::thread::spawn(move || {
            let _parent_alive = parent_alive;
            let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        });
    } else {
        // Leak the sender, so that the channel never closes.
        std::mem::forget(parent_alive);
    }
    let (stop, stopped) = tokio::sync::oneshot::channel();
    tokio::spawn(async move {
        tokio::select! {
            biased;
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
            _ = parent_gone.recv() => {}
        }
        let _ = stop.send(());
        // An immediate second signal is a duplicate: the terminal and the parent process may each send one.
        let first_signal = std::time::Instant::now();
        loop {
            tokio::select! {
                biased;
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            if first_signal.elapsed() >= FORCE_EXIT_AFTER {
                tracing::warn!("received a second signal; exiting immediately");
                crate::log::flush();
                std::process::exit(1);
            }
        }
    });
    Ok(async move {
        let _ = stopped.await;
    })
}

/// A second signal forces an exit if it arrives at least this long after the first. A graceful stop may have to wait
/// minutes for journal replay.
const FORCE_EXIT_AFTER: std::time::Duration = std::time::Duration::from_secs(2);
