//! The names of faults in text for people. They may change, unlike those of the table.

use super::{fault_table::FaultName, scenario::StoryStyle};

/// The two kinds of crash.
pub(crate) const POWER_FAILURE: &str = "power failure";
pub const KILL: &str = "kill";

impl FaultName {
    /// Returns the name that people read, which is that of the stories. Those of programs distinguish the kinds of crash.
    #[doc(hidden)]
    pub fn title(self, style: StoryStyle) -> &'static str {
        match (self, style) {
            (Self::Storm, _) => "lossy network",
            (Self::Crash, StoryStyle::Causes) => POWER_FAILURE,
            (Self::CrashAll, StoryStyle::Causes) => "power failure of all nodes",
            (Self::CrashPoint, StoryStyle::Causes) => "power failure within a step",
            (Self::ProcessCrash, StoryStyle::Causes) => KILL,
            (Self::FileCrashPoint, StoryStyle::Causes) => {
                "kill or power failure between file operations"
            }
            (Self::StreamReset, StoryStyle::Causes) => "connection reset",
            _ => self.name(),
        }
    }

    /// Returns whether a name from a test's options means this type. Each of its titles does too.
    #[doc(hidden)]
    pub fn is_named(self, name: &str) -> bool {
        [self.name(), self.title(StoryStyle::Events), self.title(StoryStyle::Causes)]
            .iter()
            .any(|own| own.eq_ignore_ascii_case(name))
    }
}

/// Returns the title of a fault that a tally has counted. A system's own faults keep their names.
pub fn title_of(name: &str, style: StoryStyle) -> &str {
    FaultName::all().find(|fault| fault.name() == name).map_or(name, |fault| fault.title(style))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_identifies_one_type() {
        for fault in FaultName::all() {
            let titles = [StoryStyle::Events, StoryStyle::Causes].map(|style| fault.title(style));
            for name in titles.into_iter().chain([fault.name()]) {
                let named = FaultName::all().filter(|other| other.is_named(name));
                assert_eq!(Vec::from_iter(named), [fault]);
            }
        }
    }
}
