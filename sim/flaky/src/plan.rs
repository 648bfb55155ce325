//! The plan of a run of tests. It has five independent parts, and the cause of a failure is the part that it needs.
//!
//! Only a plan's [`Family`] acts before its first test, unless it disturbs the set-up. So the runs of one family can branch from one
//! start of their runner.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use harness::{Date, Random};
use serde::{Deserialize, Serialize};
use sim_linux::supervision::stall::{Aim, Delay, DelayKind, Moments, Stall, Stalling};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::calendar::{self, DAY};
use crate::{
    exec::runner::interface::{Selection, Tests},
    test_id::TestId,
};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Plan {
    /// The seed of the order of threads.
    pub(super) threads: u32,
    /// The seed of the random numbers.
    pub(super) entropy: u32,
    /// The seeds that take the place of those two before the first test, if they differ.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) boot_threads: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) boot_entropy: Option<u32>,
    /// Whether Python and Java report their source lines. That changes the run, so a plan without stalls never has it.
    #[serde(default)]
    pub(super) traces_lines: bool,
    /// Whether its stalls start with the program, and its delays go to the code before and after each test instead of to the test.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) disturbs_set_up: bool,
    pub(super) stalls: Stalls,
    pub(super) selection: Selection,
    pub(super) clock: Clock,
}

/// The part of a plan that decides its run up to the first test.
#[derive(Debug, PartialEq)]
pub(super) struct Family {
    /// It also decides the number of cores, and the latencies of the disk.
    pub(super) threads: u32,
    /// It decides a runtime's hash seeds.
    pub(super) entropy: u32,
    traces_lines: bool,
    selection: Selection,
    start: WallTime,
    zone: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Stalls {
    None,
    /// Short ones, at places that the seed of the threads draws.
    Drawn,
    Delayed(Delays),
    Listed(Vec<Stall>),
}

/// One delay in each test, or after each and before the first.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Delays {
    pub(super) kind: DelayKind,
    pub(super) max_us: u64,
    /// Whether threads also get short stalls, of which one becomes the delay.
    pub(super) has_drawn_stalls: bool,
    /// By test, as its first run has had them.
    pub(super) moments: BTreeMap<TestId, Moments>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Clock {
    pub(super) start: WallTime,
    /// The value of `TZ`, unless that is the user's or the default.
    pub(super) zone: Option<String>,
    /// The time to which the wall clock is set as each of these tests begins.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) steps: BTreeMap<TestId, WallTime>,
}

/// A time since the Unix epoch. Its text is that of RFC 3339.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct WallTime(pub(super) Duration);

impl TryFrom<String> for WallTime {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let time =
            humantime::parse_rfc3339(&text).map_err(|error| format!("invalid time: {error}"))?;

        // The nanoseconds of Linux overflow in 2262.
        if !("1971".."2250").contains(&text.as_str()) {
            return Err("a time must be in the years 1971 to 2249".into());
        }
        Ok(Self(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()))
    }
}

impl From<WallTime> for String {
    fn from(time: WallTime) -> Self {
        humantime::format_rfc3339_nanos(SystemTime::UNIX_EPOCH + time.0).to_string()
    }
}

/// A part of a plan that is one random draw.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum RandomStream {
    Clock,
    Entropy,
    Threads,
}

pub(super) const STREAMS: [RandomStream; 3] =
    [RandomStream::Clock, RandomStream::Entropy, RandomStream::Threads];

/// Combines a seed with a name.
pub(super) fn derive(seed: u64, name: &str) -> u64 {
    xxh3_64_with_seed(name.as_bytes(), seed)
}

fn draw(seed: u64, stream: &str) -> u32 {
    Random::new(seed, stream).random_range(0..=u32::MAX)
}

impl Plan {
    /// Returns the plan of the first run: an idle machine in the middle of the day, with all tests in their given order.
    pub(super) fn baseline(date: Date) -> Self {
        let start = calendar::midnight(date) + DAY / 2 + Duration::from_secs(1_234);
        Self {
            threads: 0,
            entropy: 0,
            boot_threads: None,
            boot_entropy: None,
            traces_lines: false,
            disturbs_set_up: false,
            stalls: Stalls::None,
            selection: Selection::default(),
            clock: Clock { start: WallTime(start), zone: None, steps: BTreeMap::new() },
        }
    }

    pub(super) fn family(&self) -> Family {
        Family {
            threads: self.boot_threads.unwrap_or(self.threads),
            entropy: self.boot_entropy.unwrap_or(self.entropy),
            traces_lines: self.traces_lines,
            selection: self.selection.clone(),
            start: self.clock.start,
            zone: self.clock.zone.clone(),
        }
    }

    /// Draws another plan of its family.
    pub(super) fn sibling(&self, seed: u64) -> Self {
        self.with_seeds(draw(seed, "threads"), draw(seed, "entropy"))
    }

    /// Gives each of its delays an aim.
    pub(super) fn aimed_at(mut self, aim: Aim) -> Self {
        if let Stalls::Delayed(delays) = &mut self.stalls {
            for moments in delays.moments.values_mut() {
                moments.aim = Some(aim);
            }
        }
        self
    }

    /// Returns the number of the positions that [`Aim::WakeUp`] can have in any of its delays.
    pub(super) fn wake_ups(&self) -> u64 {
        let Stalls::Delayed(delays) = &self.stalls else { return 0 };
        let counts = delays.moments.values().map(|moments| moments.starts + moments.wake_ups);
        counts.max().unwrap_or(0)
    }

    /// Replaces its seeds from the first test on, and so stays in its family.
    pub(super) fn with_seeds(&self, threads: u32, entropy: u32) -> Self {
        let family = self.family();
        Self {
            threads,
            entropy,
            boot_threads: (family.threads != threads).then_some(family.threads),
            boot_entropy: (family.entropy != entropy).then_some(family.entropy),
            ..self.clone()
        }
    }

    /// Draws one stream again, both before the first test and after it.
    pub(super) fn redrawn(&self, stream: RandomStream, seed: u64, date: Date) -> Self {
        let mut plan = self.clone();
        match stream {
            RandomStream::Threads => {
                plan.threads = draw(seed, "threads");
                plan.boot_threads = None;
            }
            RandomStream::Entropy => {
                plan.entropy = draw(seed, "entropy");
                plan.boot_entropy = None;
            }
            RandomStream::Clock => {
                let time_of_day = Random::new(seed, "clock").random_range(0..DAY.as_nanos() as u64);
                let start = calendar::midnight(date) + Duration::from_nanos(time_of_day);
                plan.clock = Clock { start: WallTime(start), zone: None, steps: BTreeMap::new() };
            }
        }
        plan
    }

    /// Draws all streams again.
    pub(super) fn all_redrawn(&self, seed: u64, date: Date) -> Self {
        STREAMS.into_iter().fold(self.clone(), |plan, stream| plan.redrawn(stream, seed, date))
    }

    /// Takes one stream from another plan.
    pub(super) fn with_stream_of(&self, stream: RandomStream, other: &Self) -> Self {
        let mut plan = self.clone();
        match stream {
            RandomStream::Threads => {
                plan.threads = other.threads;
                plan.boot_threads = other.boot_threads;
            }
            RandomStream::Entropy => {
                plan.entropy = other.entropy;
                plan.boot_entropy = other.boot_entropy;
            }
            RandomStream::Clock => plan.clock = other.clock.clone(),
        }
        plan
    }

    pub(super) fn with_stalls(&self, stalls: Stalls) -> Self {
        Self { traces_lines: self.traces_lines && stalls != Stalls::None, stalls, ..self.clone() }
    }

    pub(super) fn with_selection(&self, selection: Selection) -> Self {
        Self { selection, ..self.clone() }
    }

    pub(super) fn with_tests(&self, tests: Tests) -> Self {
        self.with_selection(Selection { tests, ..self.selection.clone() })
    }

    pub(super) fn rename_tests(&mut self, rename: impl Fn(&str) -> String) {
        if let Tests::Only(tests) | Tests::Except(tests) = &mut self.selection.tests {
            *tests = tests.iter().map(|test| rename(test)).collect();
        }
        if let Stalls::Delayed(Delays { moments, .. }) = &mut self.stalls {
            *moments =
                moments.iter().map(|(test, moments)| (test.renamed(&rename), *moments)).collect();
        }
        self.clock.steps =
            self.clock.steps.iter().map(|(test, time)| (test.renamed(&rename), *time)).collect();
    }

    /// Moves every time of its clock.
    pub(super) fn with_times(&self, change: impl Fn(Duration) -> Duration) -> Self {
        let mut plan = self.clone();
        for time in plan.clock.steps.values_mut().chain([&mut plan.clock.start]) {
            time.0 = change(time.0);
        }
        plan
    }

    /// Returns the source of its short stalls. A traced run explains only listed ones, so none is an empty list.
    pub(super) fn stalling(&self) -> Stalling {
        match &self.stalls {
            Stalls::Drawn | Stalls::Delayed(Delays { has_drawn_stalls: true, .. }) => {
                Stalling::Drawn
            }
            Stalls::Listed(stalls) => Stalling::Listed(stalls.clone()),
            Stalls::None => Stalling::Listed(Vec::new()),
            Stalls::Delayed(_) => Stalling::Off,
        }
    }

    /// Returns the delay of a test, or of the set-up that follows it. It does not depend on the other tests of the run.
    pub(super) fn delay_of(&self, test: &TestId) -> Option<Delay> {
        let Stalls::Delayed(delays) = &self.stalls else { return None };
        Some(Delay {
            kind: delays.kind,
            max: Duration::from_micros(delays.max_us),
            seed: derive(self.threads.into(), test.text()),
            moments: delays.moments.get(test).copied().unwrap_or(Moments::UNKNOWN),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sibling_keeps_its_family_and_a_redrawn_stream_leaves_it() {
        let date = Date::tomorrow();
        let first = Plan::baseline(date).all_redrawn(1, date);
        let sibling = first.sibling(2).sibling(3);
        assert_ne!(sibling.threads, first.threads);
        assert_ne!(sibling.entropy, first.entropy);
        assert_eq!(sibling.family(), first.family());

        for stream in STREAMS {
            let stranger = sibling.redrawn(stream, 4, date);
            assert_ne!(stranger.family(), first.family());
            assert_eq!(stranger.with_stream_of(stream, &sibling), sibling);
        }
    }
}
