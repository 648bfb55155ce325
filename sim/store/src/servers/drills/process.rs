//! A server process that a drill starts and owns.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use kv::server::{DuplicateMember, Options, Settings, serve_with};
use madsim::{runtime::NodeHandle, time::sleep};
use pipes::{Network, end_process};

use crate::servers::cluster::machine;

/// A process outside the cluster's supervision. It is killed when it is dropped.
pub struct DrillProcess {
    network: Arc<Network>,
    handle: NodeHandle,
    /// Set when the process exits: whether it was fenced as a duplicate.
    exit: Arc<OnceLock<bool>>,
}

impl DrillProcess {
    /// Starts a server on the machine of `node`. It trusts the network, unless it has a password.
    pub fn start(
        network: &Arc<Network>,
        node: u32,
        settings: Settings,
        mut options: Options,
    ) -> Self {
        options.trusted_network = options.password_file.is_none();

        let handle = network.start(machine(node));
        let exit = Arc::<OnceLock<bool>>::default();
        let report = exit.clone();

        drop(handle.spawn(async move {
            // The files of a process that was just killed are closed a moment later.
            sleep(Duration::from_millis(1)).await;
            let ended = serve_with(settings, options, std::future::pending(), |_, _| {}).await;
            report.get_or_init(|| ended.is_err_and(|error| error.is::<DuplicateMember>()));
            end_process();
        }));
        Self { network: network.clone(), handle, exit }
    }

    pub fn is_running(&self) -> bool {
        self.network.runs(&self.handle)
    }

    pub fn is_fenced(&self) -> bool {
        self.exit.get() == Some(&true)
    }
}

impl Drop for DrillProcess {
    fn drop(&mut self) {
        if self.is_running() {
            self.network.kill(&self.handle);
        }
    }
}
