//! The current node's claims on the files of shared volumes.

use nix::errno::Errno;

use crate::kernel::{
    file::description::Description,
    fs::{
        claims::{Claim, ClaimKind, claim},
        location::OwnFile,
    },
    state::Kernel,
};

impl Kernel {
    fn claim(&mut self, file: &OwnFile, usage: ClaimKind) -> Result<Option<Claim>, Errno> {
        if !file.key.mount.is_shared() {
            return Ok(None);
        }

        let hosts = self.network.hosts();
        claim(file, hosts.own(), usage).map(Some).or_else(|conflict| {
            let path = file.absolute().unwrap_or_else(|_| "a removed file".into());
            self.recorder.exceed(format!(
                "needs {} on {path} that reaches {}. Nodes can share the files of a volume, but no lock, mapping, socket or \
                 named pipe; run both programs in one service",
                conflict.what,
                hosts.name_of(conflict.node)
            ))
        })
    }

    /// Claims a file until a description of it is closed.
    pub(crate) fn claim_while_open(
        &mut self,
        description: &Description,
        file: &OwnFile,
        usage: ClaimKind,
    ) -> Result<(), Errno> {
        if let Some(claim) = self.claim(file, usage)? {
            description.keep_claim(claim);
        }
        Ok(())
    }

    /// Claims a file until the node stops.
    pub(crate) fn claim_until_stop(
        &mut self,
        file: &OwnFile,
        usage: ClaimKind,
    ) -> Result<(), Errno> {
        if let Some(claim) = self.claim(file, usage)? {
            claim.keep_in(&mut self.claims);
        }
        Ok(())
    }
}
