//! Stored counterexamples, which replay without a search.
//!
//! ```text
//! model: put-get
//! property: P3: a read after an ok write finds it
//! submit the next request of client 1
//! deliver write from n1 to n2
//! ```
//!
//! A step is an action as it is displayed: a kind and its nodes, without the contents of a message. A witness therefore
//! outlives changes to the core's data structures, but a step may match several actions. A replay follows them all.

use std::{
    fmt::{self, Display},
    hash::Hash,
    str::FromStr,
};

use rustc_hash::FxHashSet;
use stateright::{Expectation, Model};

use crate::shortest::fingerprint;

/// The maximum number of states that a replay follows at once.
const MAX_BRANCHES: usize = 10_000;

/// The first words of all actions.
const VERBS: [&str; 11] = [
    "advance",
    "crash",
    "cut",
    "decide",
    "deliver",
    "duplicate",
    "fire",
    "install",
    "lose",
    "request",
    "submit",
];

/// A path to a violation. [`Display`] and [`FromStr`] write and read its file format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Witness {
    /// The model's name.
    pub model: String,
    /// The property that the path violated. It only informs the reader: a replay checks every property.
    pub property: String,
    /// The actions, in order.
    pub steps: Vec<String>,
}

/// The result of a replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replayed {
    /// The number of steps taken. If the witness has more, the next one was not enabled.
    pub followed: usize,
    /// The violated `always` properties, the earliest first.
    pub violated: Vec<&'static str>,
}

/// The reason why a witness cannot be read or replayed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WitnessError {
    /// The header with this name is missing or empty.
    #[error("the `{0}:` line is missing; a witness starts with `model: NAME` and `property: NAME`")]
    MissingHeader(&'static str),
    /// The line with this number is not an action.
    #[error("line {0} is not an action; an action starts with one of: {verbs}", verbs = VERBS.join(", "))]
    UnknownAction(usize),
    /// The steps up to the one with this number match too many paths.
    #[error("step {0} leads to more than {MAX_BRANCHES} states; explore the model instead")]
    Ambiguous(usize),
}

impl Witness {
    /// Creates the witness of a path.
    pub fn new(model: &str, property: &str, actions: &[impl Display]) -> Self {
        let steps = actions.iter().map(ToString::to_string).collect();
        Self { model: model.into(), property: property.into(), steps }
    }

    /// Follows the steps for as long as they are enabled, and checks every `always` property in each state.
    ///
    /// # Errors
    ///
    /// [`WitnessError::Ambiguous`] if the steps match too many paths to follow them all.
    pub fn replay<M>(&self, model: &M) -> Result<Replayed, WitnessError>
    where
        M: Model<State: Hash, Action: Display>,
    {
        let mut holding = model.properties();
        holding.retain(|property| property.expectation == Expectation::Always);

        // All states to which the steps so far can lead.
        let mut states = model.init_states();
        let mut followed = 0;
        let mut violated = Vec::new();
        loop {
            // A violated property leaves the list, so it is reported once.
            let newly_violated = holding.extract_if(.., |property| {
                states.iter().any(|state| !(property.condition)(model, state))
            });
            violated.extend(newly_violated.map(|property| property.name));

            let Some(step) = self.steps.get(followed) else { break };
            states = successors(model, &states, step);
            if states.is_empty() {
                // The step is not enabled in any state.
                break;
            }

            followed += 1;
            if states.len() > MAX_BRANCHES {
                return Err(WitnessError::Ambiguous(followed));
            }
        }

        Ok(Replayed { followed, violated })
    }
}

/// Returns the distinct states after every action that matches a step.
fn successors<M>(model: &M, states: &[M::State], step: &str) -> Vec<M::State>
where
    M: Model<State: Hash, Action: Display>,
{
    let mut all = Vec::new();
    let mut seen = FxHashSet::default();
    let mut actions = Vec::new();

    for state in states {
        model.actions(state, &mut actions);
        for action in actions.drain(..) {
            if action.to_string() != step {
                continue;
            }

            let Some(next) = model.next_state(state, action) else { continue };
            let is_new = seen.insert(fingerprint(&next));
            if is_new {
                all.push(next);
            }
        }
    }
    all
}

impl Display for Witness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "model: {}\nproperty: {}", self.model, self.property)?;
        self.steps.iter().try_for_each(|step| writeln!(f, "{step}"))
    }
}

/// Ignores a byte order mark, extra white space, and lines that start with `#`.
impl FromStr for Witness {
    type Err = WitnessError;

    fn from_str(text: &str) -> Result<Self, WitnessError> {
        let mut lines = significant_lines(text).into_iter();
        let model = header_value(lines.next(), "model")?;
        let property = header_value(lines.next(), "property")?;

        let mut steps = Vec::new();
        for line in lines {
            let words: Vec<&str> = line.text.split_whitespace().collect();
            let verb = words[0]; // A significant line is never blank.
            if !VERBS.contains(&verb) {
                return Err(WitnessError::UnknownAction(line.number));
            }
            steps.push(words.join(" "));
        }
        Ok(Self { model, property, steps })
    }
}

/// A trimmed line of a file, with its number from 1.
struct Line<'a> {
    number: usize,
    text: &'a str,
}

/// Returns the lines that are neither blank nor comments.
fn significant_lines(file: &str) -> Vec<Line<'_>> {
    const BYTE_ORDER_MARK: char = '\u{feff}';

    let mut lines = Vec::new();
    for (index, line) in file.trim_start_matches(BYTE_ORDER_MARK).lines().enumerate() {
        let text = line.trim();
        if !text.is_empty() && !text.starts_with('#') {
            lines.push(Line { number: index + 1, text });
        }
    }
    lines
}

/// Returns the value of a line that must read `name: value`.
fn header_value(line: Option<Line<'_>>, name: &'static str) -> Result<String, WitnessError> {
    match line.and_then(|line| line.text.split_once(':')) {
        Some((key, value)) if key == name && !value.is_empty() => Ok(value.trim().to_string()),
        _ => Err(WitnessError::MissingHeader(name)),
    }
}
