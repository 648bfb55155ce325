//! What the runs of programs are doing at this moment. It is only displayed, and never reaches a run.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use super::cpu_time::Phase;
use crate::util::{
    status_line::Status,
    text::{one_line, truncated},
};

#[derive(Default)]
struct State {
    /// The purpose of the current runs, and how many of them have begun.
    stage: String,
    runs: u32,
    /// The part of the run that is in progress, or the step of a set-up.
    part: String,
    simulated_us: u64,
    /// The latest line of a log, after the name of its node.
    log_line: Option<String>,
    announcements: Vec<String>,
}

/// The status that runs write, and that a display reads from another thread.
#[derive(Clone, Default)]
pub struct LiveStatus(Arc<Mutex<State>>);

impl LiveStatus {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn begin_stage(&self, stage: &str) {
        let mut state = self.state();
        stage.clone_into(&mut state.stage);
        state.runs = 0;
    }

    pub fn begin_run(&self) {
        let mut state = self.state();
        state.runs += 1;
        state.log_line = None;
        drop(state);

        self.advance(Phase::Boot.name(), 0);
    }

    pub fn advance(&self, part: &str, simulated_us: u64) {
        let mut state = self.state();
        part.clone_into(&mut state.part);
        state.simulated_us = simulated_us;
    }

    pub fn log(&self, node: &str, line: &str) {
        self.state().log_line = Some(format!("{node}: {line}"));
    }

    /// Adds a line that must stay on the display.
    pub fn announce(&self, line: &str) {
        self.state().announcements.push(line.into());
    }
}

impl Status for LiveStatus {
    const PREFIX: &str = "";
    const FIRST_PAUSE: Duration = Duration::from_secs(2);
    const PAUSE: Duration = Duration::from_secs(5);

    fn take_announcements(&self) -> Vec<String> {
        std::mem::take(&mut self.state().announcements)
    }

    /// The log comes last, because a narrow terminal cuts the end off.
    fn describe(&self) -> Option<String> {
        let State { stage, runs, part, simulated_us, log_line, .. } = &*self.state();
        let mut text = stage.clone();

        if *runs > 1 {
            text += &format!(", run {runs}");
        }
        if *runs > 0 {
            // A slow boot gains only a few simulated milliseconds in a real second.
            let seconds = *simulated_us as f64 / 1e6;
            text += &format!(": {part} at {seconds:.3} s");
            text.extend(log_line.clone().map(|line| format!("; {}", truncated(line))));
        }
        Some(one_line(&text))
    }
}
