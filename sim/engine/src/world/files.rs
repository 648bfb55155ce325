//! The volumes of the nodes: their faults, their crashes, and their part of the log.

use crate::{
    disk::{
        crash_points::{FileCrashPoint, Strike},
        power_report,
        volume::{Volume, VolumeFault, VolumeOptions},
    },
    events::{annotation::Annotation, log::StoryEvent},
    input::{
        fault::FaultKind,
        plan::{Aiming, PlannedFault},
        scenario::{Setup as _, StoryStyle},
    },
    record::tally::Topic,
    util::{random::derive_seed, text::one_line},
    world::{cluster::World, invariant::HasInvariants, own_disk::CrashKind},
};

/// The labels of a story's lines on file operations, and on what a crash or corruption does to files.
pub(crate) const FILE: &str = "file";
pub(crate) const DISK: &str = "disk";
/// The time for which a plan arms a crash point that was aimed, in microseconds. Shrinking can then move it.
const ARMED_US: u64 = 500_000;

impl<S: HasInvariants> World<S> {
    /// Gives each host a volume.
    pub fn attach_volumes(&mut self, seed: u64) {
        for (node, host) in (1_u32..).zip(&self.hosts.0) {
            let volume = Volume::new(VolumeOptions {
                seed: derive_seed([seed, node.into(), 0]),
                epoch_us: self.setup.start_us(),
                sync_us: self.setup.sync_us(),
                is_strict: self.setup.has_strict_disks(),
                has_write_back: !self.setup.has_strict_disks(),
                keeps_text: self.log.keeps_text(),
            });

            host.io.0.borrow_mut().volume = Some(volume);
        }
    }

    pub(super) fn reseed_volumes(&self, seed: u64, sync_us: (u64, u64)) {
        for node in self.hosts.nodes() {
            if let Some(volume) = self.volume(node) {
                volume.reseed(derive_seed([seed, node.into(), 0]), sync_us);
            }
        }
    }

    /// Begins to aim crashes at the file operations of some nodes.
    pub fn aim_at_files(&self, aiming: &Aiming) {
        for volume in aiming.file_nodes.iter().filter_map(|node| self.volume(*node)) {
            volume.aim(aiming.files, aiming.from_us);
        }
    }

    pub fn volume(&self, node: u32) -> Option<Volume> {
        self.hosts.get(node)?.io.0.borrow().volume.clone()
    }

    pub(super) fn set_volume_fault(&self, node: u32, fault: VolumeFault, is_on: bool) {
        if let Some(volume) = self.volume(node) {
            volume.write_back(self.at);
            volume.set_fault(fault, is_on);
        }
    }

    pub(super) fn corrupt_volume(&mut self, node: u32) {
        match self.volume(node).and_then(|volume| volume.corrupt()) {
            Some(damage) => self.add_story_line(DISK, || format!("n{node}: {damage}")),
            None => {
                let reason = "the node has no durable data";
                self.omit_fault(self.at, &FaultKind::Corruption(node), reason);
            }
        }
    }

    /// Logs the file operations of a node's step, and makes the node crash if one of them has reached a crash point.
    #[inline]
    pub(super) fn log_file_operations(&mut self, node: u32) {
        let activity = self
            .hosts
            .get(node)
            .and_then(|host| host.io.0.borrow().volume.as_ref()?.take_activity());
        let Some(activity) = activity else { return };

        if !activity.sites.is_empty() {
            self.pass_file_sites(node, &activity);
        }
        if let Some(Strike { point, is_aimed: true }) = activity.strike {
            // The plan that repeats this run lists the fault.
            let FileCrashPoint { operations, is_kill } = point;
            let kind = FaultKind::FileCrashPoint { node, operations, is_kill };
            self.tally.add(Topic::Fault, kind.name());
            self.log.annotate(self.at, || {
                Annotation::FaultBegan(PlannedFault::new(self.at, ARMED_US, kind))
            });
        }

        self.log.record_digest(self.at, node, activity.hash, &activity.log);
        for line in &activity.story {
            self.add_story_line(FILE, || format!("n{node} {line}"));
        }

        let Some(Strike { point: FileCrashPoint { is_kill, .. }, .. }) = activity.strike else {
            return;
        };
        let operation = one_line(&activity.prevented.unwrap_or_default());
        if self.setup.story_style() == StoryStyle::Causes {
            self.log.annotate(self.at, || Annotation::CrashPoint { node, is_kill, operation });
        } else {
            self.add_story_line(FILE, || format!("n{node} crashes before it {operation}"));
        }
        self.exit(node, if is_kill { CrashKind::Process } else { CrashKind::Power });
    }

    /// Applies a crash to a node's files, before any destructor of its process can reach them.
    pub(super) fn crash_volume(&mut self, node: u32, is_kill: bool) {
        let Some(volume) = self.volume(node) else { return };
        volume.write_back(self.at);
        let lines = volume.crash(is_kill);
        if self.setup.story_style() == StoryStyle::Causes {
            if !is_kill && (self.hosts.node(node).is_some() || !lines.is_empty()) {
                self.add_story_line(DISK, || format!("n{node} {}", power_report::summary(lines)));
            }
            return;
        }

        for line in lines {
            self.add_story_line(DISK, || format!("n{node}'s power failure {line}"));
        }
        if is_kill && volume.is_used() && self.hosts.node(node).is_some() {
            self.add_story_line(DISK, || format!("n{node}'s page cache outlives its process"));
        }
    }

    fn add_story_line(&mut self, label: &'static str, text: impl FnOnce() -> String) {
        self.log.tell(self.at, || StoryEvent::Said(label, one_line(&text())));
    }
}
