//! Histories in which 50 clients append to and read ten keys, for the linearizability checker.

use harness::{Random, Spec, linearizability::Entry};
use serde::{Deserialize, Serialize};

const CLIENTS: usize = 50;
const KEYS: usize = 10;

/// The search is factorial in the appends between two reads. At one half, most legal histories exhaust the budget.
const APPEND_SHARE: f64 = 0.3;

/// The longest time between an operation's effect and its invocation or completion.
const LATENCY: u64 = 1_000;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Request {
    pub key: String,
    /// The text to append. A read has none.
    pub suffix: Option<String>,
}

/// The value of one key. The checker separates the keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Text(String);

impl Spec for Text {
    type Request = Request;
    type Response = Option<String>;

    fn apply(&mut self, request: &Request) -> Option<String> {
        let Some(suffix) = &request.suffix else { return Some(self.0.clone()) };
        self.0.push_str(suffix);
        None
    }

    fn generate(random: &mut Random, unique: u64) -> Request {
        let key = random.random_range(0..KEYS).to_string();
        Request { key, suffix: random.random_bool(APPEND_SHARE).then(|| format!("{unique} ")) }
    }

    fn key(request: &Request) -> &str {
        &request.key
    }

    fn is_read_only(request: &Request) -> bool {
        request.suffix.is_none()
    }
}

pub struct Operation {
    pub request: Request,
    pub response: Option<String>,
    pub invoked: u64,
    pub returned: u64,
    effect: u64,
}

impl Operation {
    pub fn entry(&self) -> Entry<'_, Text> {
        let completion = Some((self.returned, &self.response));
        Entry { request: &self.request, invoked: self.invoked, completion }
    }
}

/// Generates a history. In its second half, a read returns an old value with the probability `staleness`.
pub fn generate(seed: u64, length: usize, staleness: f64) -> Vec<Operation> {
    let mut random = Random::new(seed, "appends");
    let mut clocks = [0; CLIENTS];
    let mut history = Vec::new();
    for number in 0..length {
        let invoked = clocks[number % CLIENTS] + 1;
        let effect = invoked + random.random_range(1..LATENCY);
        let returned = effect + random.random_range(1..LATENCY);
        clocks[number % CLIENTS] = returned;

        let request = Text::generate(&mut random, number as u64);
        history.push(Operation { request, response: None, invoked, returned, effect });
    }
    history.sort_by_key(|operation| operation.effect);

    // Execute the operations in the order of their effects.
    let mut values = vec![Text::default(); KEYS];
    for (number, operation) in history.iter_mut().enumerate() {
        let key: usize = operation.request.key.parse().expect("keys are numbers");
        operation.response = values[key].apply(&operation.request);

        if let Some(value) = &mut operation.response
            && number > length / 2
            && random.random_bool(staleness)
        {
            // Keep the whole appends in the first half of the value.
            let last_space = value[..value.len() / 2].rfind(' ');
            value.truncate(last_space.map_or(0, |space| space + 1));
        }
    }
    history
}
