//! Histories for the checkers of the workloads. Reads are bounded, so that a history is linear in size.

use std::collections::{BTreeMap, BTreeSet};

use harness::{
    Outcome, Random, RecordedOperation,
    low_level::history::AUDITOR,
    workload::{
        Access, Isolation, Log, LogRequest, LogResponse, OperationOf, Set, SetRequest, SetResponse,
        Transaction, Transactions, Workload,
    },
};

/// The longest time between an operation's effect and its invocation or completion. One effect happens per time unit.
const LATENCY: u64 = 10;

/// The most entries of a log that a read returns, and the most elements of a set.
const READ_SIZE: usize = 16;

/// A legal history that ends with a final read, and a wrong response to that read.
pub struct Case<W: Workload> {
    pub history: Vec<OperationOf<W>>,
    pub flaw: W::Response,
}

impl<W: Workload> Case<W> {
    fn new(
        mut history: Vec<OperationOf<W>>,
        request: W::Request,
        response: W::Response,
        flaw: W::Response,
    ) -> Self {
        history.sort_by_key(|operation| operation.invoked);
        let invoked = history.len() as u64 + 3 * LATENCY;
        let last = operation(request, invoked, invoked + 1, Outcome::Ok(response));
        history.push(RecordedOperation { client: AUDITOR, ..last });
        Self { history, flaw }
    }
}

fn operation<A, R>(
    action: A,
    invoked: u64,
    returned: u64,
    outcome: Outcome<R>,
) -> RecordedOperation<A, R> {
    let returned = Some(returned);
    RecordedOperation {
        client: 0,
        node: 0,
        action,
        invoked,
        invoked_us: 0,
        returned,
        returned_us: None,
        outcome,
    }
}

/// Returns an operation that took effect at `time`. One in 50 has an unknown outcome.
fn around<A, R>(random: &mut Random, time: u64, action: A, response: R) -> RecordedOperation<A, R> {
    let invoked = time + random.random_range(0..LATENCY);
    let returned = time + LATENCY + random.random_range(0..LATENCY);
    let is_known = random.random_bool(0.98);
    let outcome = if is_known { Outcome::Ok(response) } else { Outcome::Unknown("timeout") };
    operation(action, invoked, returned, outcome)
}

/// Transactions on ten keys at a time, of which one is retired every 25 transactions. The flaw is a stale read of the first.
pub fn transactions(length: u64) -> Case<Transactions> {
    let mut random = Random::new(1, "transactions");
    let workload = Transactions::new(Isolation::StrictSerializable).keys(10);
    let mut store: BTreeMap<u32, Vec<u64>> = BTreeMap::new();
    let mut history = Vec::new();
    for time in 0..length {
        let mut request = workload.next_request(&mut random, time + 1);
        let mut lists = Vec::new();
        for access in &mut request.0 {
            let (Access::Append(key, _) | Access::Read(key)) = access;
            *key += (time / 25) as u32;

            match *access {
                Access::Append(key, element) => store.entry(key).or_default().push(element),
                Access::Read(key) => lists.push(store.entry(key).or_default().clone()),
            }
        }
        history.push(around(&mut random, time, request, lists));
    }

    let list = store.remove(&0).unwrap_or_default();
    Case::new(history, Transaction(vec![Access::Read(0)]), vec![list], vec![Vec::new()])
}

/// Appends, and reads of the end of the log. The flaw is a lost entry.
pub fn log(length: u64) -> Case<Log> {
    let mut random = Random::new(1, "log");
    let mut log = Vec::new();
    let mut history = Vec::new();
    for time in 0..length {
        let request = Log::default().next_request(&mut random, time + 1);
        let response = match request {
            LogRequest::Append(value) => {
                log.push((time, value));
                LogResponse::Offset(time)
            }
            LogRequest::Read => {
                LogResponse::Entries(log[log.len().saturating_sub(READ_SIZE)..].to_vec())
            }
        };
        history.push(around(&mut random, time, request, response));
    }

    let flaw = LogResponse::Entries(log[..log.len() - READ_SIZE].to_vec());
    Case::new(history, LogRequest::Read, LogResponse::Entries(log), flaw)
}

/// Adds, reads, and removes of the oldest element. The flaw is a lost element.
pub fn set(length: u64) -> Case<Set> {
    let mut random = Random::new(1, "set");
    let mut set = BTreeSet::new();
    let mut history = Vec::new();
    for time in 0..length {
        if random.random_bool(0.3) {
            let response = SetResponse::Elements(set.clone());
            history.push(around(&mut random, time, SetRequest::Read, response));
        } else if set.len() == READ_SIZE
            && let Some(oldest) = set.pop_first()
        {
            let request = SetRequest::Remove(oldest);
            history.push(around(&mut random, time, request, SetResponse::Removed));
        } else {
            set.insert(time);
            history.push(around(&mut random, time, SetRequest::Add(time), SetResponse::Added));
        }
    }

    let flaw = SetResponse::Elements(BTreeSet::new());
    Case::new(history, SetRequest::Read, SetResponse::Elements(set), flaw)
}
