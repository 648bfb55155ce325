//! The settings that depend on the kinds of node in a cluster. The layers below `sim` read them, and never ask for the kinds.

use sim_engine::{
    input::scenario::StoryStyle,
    platform::limits::{MAX_PROGRAM_TRAFFIC, MAX_TRAFFIC},
};

pub(crate) struct RunSettings {
    pub(crate) story_style: StoryStyle,
    /// The bytes that a node may send in a simulated second.
    pub(crate) max_traffic: u64,
    /// The simulated time after which a run may take another `max_steps`, if its seed can make it minutes long.
    pub(crate) step_limit_period_us: Option<u64>,
    pub(crate) watches_sites: bool,
    /// Whether the harness sees the state, the timers and the assertions of the nodes.
    pub(crate) sees_state: bool,
    /// Whether two runs of a plan may differ because of the host. A saved scenario then records its run.
    pub(crate) may_diverge: bool,
    /// Whether a run is worth keeping: its CPU time is reported, its plan is kept if it fails, and a sweep gets a page.
    pub(crate) is_costly: bool,
    /// What no sweep explores, for the list of what is not checked.
    pub(crate) blind_spot: Option<&'static str>,
}

impl RunSettings {
    /// For state machines and services.
    pub(super) const RUST: Self = Self {
        story_style: StoryStyle::Events,
        max_traffic: MAX_TRAFFIC,
        step_limit_period_us: None,
        watches_sites: false,
        sees_state: true,
        may_diverge: false,
        is_costly: false,
        blind_spot: None,
    };

    /// For a cluster with at least one program.
    pub(super) const PROGRAMS: Self = Self {
        story_style: StoryStyle::Causes,
        max_traffic: MAX_PROGRAM_TRAFFIC,
        step_limit_period_us: Some(10_000_000),
        watches_sites: true,
        sees_state: false,
        may_diverge: true,
        is_costly: true,
        blind_spot: Some(
            "races between the threads of a program that need weak memory, or a switch where no stall was drawn",
        ),
    };
}
