//! The settings from which the runs of programs are generated.

use std::ops::{Deref, DerefMut};

use harness::policy::{Simulation, plans::Settings};

/// A test's settings. The other modules here add their generators to those that all kinds of node share.
#[derive(Clone)]
pub(crate) struct ProgramSettings(Settings);

impl ProgramSettings {
    pub(crate) fn of(sim: &Simulation) -> Self {
        Self(sim.settings.clone())
    }
}

impl Deref for ProgramSettings {
    type Target = Settings;

    fn deref(&self) -> &Settings {
        &self.0
    }
}

impl DerefMut for ProgramSettings {
    fn deref_mut(&mut self) -> &mut Settings {
        &mut self.0
    }
}
