//! Generates correct concurrent histories from a sequential model, and writes them in each format.

use std::collections::{BTreeMap, BTreeSet};

use harness::Random;
use serde_json::{Value, json};

const CLIENTS: u64 = 4;
const RANDOM_OPERATIONS: u64 = 40;
/// The time between the effects of two operations, in microseconds.
const STEP: u64 = 100;

#[derive(Clone, Debug)]
pub(super) enum Outcome {
    Ok(Value),
    Failed,
    Unknown,
}

#[derive(Clone, Debug)]
pub(super) struct Op {
    client: u64,
    call: Value,
    pub(super) invoked: u64,
    completed: u64,
    pub(super) outcome: Outcome,
}

impl Op {
    pub(super) fn result(&mut self) -> &mut Value {
        let Outcome::Ok(result) = &mut self.outcome else { panic!("the operation has no result") };
        result
    }

    pub(super) fn items(&mut self) -> &mut Vec<Value> {
        self.result().as_array_mut().unwrap()
    }
}

/// The state of every workload.
#[derive(Default)]
struct Model {
    values: BTreeMap<String, Value>,
    count: u64,
    holder: Value,
    elements: BTreeSet<u64>,
    log: Vec<Value>,
    lists: BTreeMap<String, Vec<Value>>,
}

impl Model {
    fn apply(&mut self, workload: &str, call: &Value) -> Value {
        let key = call["key"].to_string();
        let value = call["value"].clone();
        let current = self.values.get(&key).cloned().unwrap_or_default();

        match (workload, call["op"].as_str().unwrap()) {
            ("register", "read") | (_, "get") => current,
            (_, "cas") if current != call["expected"] => json!(false),
            (_, "write" | "put" | "cas") => {
                self.values.insert(key, value);
                json!(true)
            }
            ("counter", op) => {
                self.count += u64::from(op == "increment");
                json!(self.count)
            }
            (_, "acquire") if self.holder.is_null() => {
                self.holder = call["owner"].clone();
                json!(true)
            }
            (_, "release") if self.holder == call["owner"] => json!(!self.holder.take().is_null()),
            (_, "acquire" | "release") => json!(false),
            (_, "add") => json!(self.elements.insert(value.as_u64().unwrap())),
            (_, "remove") => json!(self.elements.remove(&value.as_u64().unwrap())),
            ("set", "read") => json!(self.elements),
            ("log", "append") => {
                self.log.push(json!([self.log.len(), value]));
                json!(self.log.len() - 1)
            }
            ("log", "read") => json!(self.log),
            (_, "transaction") => {
                let accesses = call["accesses"].as_array().unwrap().iter();
                accesses.map(|access| self.apply("list", access)).collect()
            }
            ("list", "append") => {
                self.lists.entry(key).or_default().push(value);
                Value::Null
            }
            ("list", "read") => json!(self.lists.entry(key).or_default()),
            other => panic!("unknown operation {other:?}"),
        }
    }

    fn random_call(&self, workload: &str, unique: u64, random: &mut Random) -> Value {
        let key = random.random_range(0..3_u32);
        let append = json!({"op": "append", "key": key, "value": unique});
        let read = json!({"op": "read", "key": random.random_range(0..3_u32)});

        match (workload, random.random_range(0..3_u32)) {
            ("register" | "counter" | "set" | "log", 0) => json!({"op": "read"}),
            ("register", _) => json!({"op": "write", "value": unique}),
            ("key-value", 0) => json!({"op": "get", "key": key}),
            ("key-value", 1) => json!({"op": "put", "key": key, "value": unique}),
            ("key-value", _) => {
                json!({"op": "cas", "key": key, "expected": unique - 1, "value": unique})
            }
            ("counter", _) => json!({"op": "increment"}),
            ("lock", 0) => json!({"op": "acquire", "owner": unique}),
            ("lock", 1) if !self.holder.is_null() => json!({"op": "release", "owner": self.holder}),
            ("lock", _) => json!({"op": "release", "owner": unique}),
            ("set", 1) if unique > 4 => json!({"op": "remove", "value": unique - 4}),
            ("set", _) => json!({"op": "add", "value": unique}),
            ("log", _) => json!({"op": "append", "value": unique}),
            (_, 0) => json!({"op": "transaction", "accesses": [read, append]}),
            _ => json!({"op": "transaction", "accesses": [append, read]}),
        }
    }
}

/// Returns random overlapping operations, some failed or unknown, and then the calls of `tail`, one after another.
pub(super) fn generate(workload: &str, seed: u64, tail: &[Value]) -> Vec<Op> {
    let mut random = Random::new(seed, "history");
    let mut model = Model::default();
    let mut history = Vec::new();

    for unique in 1..=RANDOM_OPERATIONS {
        let call = model.random_call(workload, unique, &mut random);
        let outcome = match random.random_range(0..30_u32) {
            0 | 1 => Outcome::Failed,
            2 => {
                model.apply(workload, &call);
                Outcome::Unknown
            }
            _ => Outcome::Ok(model.apply(workload, &call)),
        };

        // The model applies the operations in the order of their effects, and each interval contains its effect. So the
        // history is linearizable. The slack is too small for two operations of one client to overlap.
        let effect = (unique + CLIENTS) * STEP;
        let mut slack = || random.random_range(1..CLIENTS * STEP / 2);
        let invoked = effect - slack();
        let completed = effect + slack();
        history.push(Op { client: unique % CLIENTS, call, invoked, completed, outcome });
    }

    // The tail begins with a free lock.
    let release = json!({"op": "release", "owner": model.holder});
    let release = (!model.holder.is_null()).then_some(&release);
    for (call, client) in release.into_iter().chain(tail).zip(CLIENTS..) {
        let invoked = (RANDOM_OPERATIONS + 2 * CLIENTS + client) * STEP;
        let outcome = Outcome::Ok(model.apply(workload, call));
        history.push(Op { client, call: call.clone(), invoked, completed: invoked + 50, outcome });
    }
    history
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Format {
    JsonLines,
    JepsenEdn,
    JepsenJson,
}

impl Format {
    pub(super) const ALL: [Self; 3] = [Self::JsonLines, Self::JepsenEdn, Self::JepsenJson];

    pub(super) fn write(self, workload: &str, history: &[Op]) -> String {
        let line = |record: String| record + "\n";
        match self {
            Self::JsonLines => history.iter().map(|op| line(native(op).to_string())).collect(),
            Self::JepsenEdn => jepsen(workload, history).iter().map(edn).map(line).collect(),
            Self::JepsenJson => format!("{:#}", json!(jepsen(workload, history))),
        }
    }
}

fn native(op: &Op) -> Value {
    let mut record = op.call.clone();
    record["client"] = json!(op.client);
    record["invoked"] = json!(op.invoked);
    record["completed"] = json!(op.completed);

    match &op.outcome {
        Outcome::Ok(result) => record["ok"] = result.clone(),
        Outcome::Failed => record["failed"] = json!("refused"),
        Outcome::Unknown => record["unknown"] = json!("timeout"),
    }
    record
}

fn jepsen(workload: &str, history: &[Op]) -> Vec<Value> {
    let mut events = vec![json!({"type": "info", "f": "start", "process": "nemesis", "time": 0})];
    for op in history {
        let (kind, result) = match &op.outcome {
            Outcome::Ok(Value::Bool(false)) | Outcome::Failed => ("fail", &Value::Null),
            Outcome::Ok(result) => ("ok", result),
            Outcome::Unknown => ("info", &Value::Null),
        };

        for (kind, time, result) in
            [("invoke", op.invoked, &Value::Null), (kind, op.completed, result)]
        {
            let (function, value) = jepsen_value(workload, &op.call, result);
            events.push(json!({
                "type": kind,
                "f": function,
                "value": value,
                "process": op.client,
                "time": time * 1_000,
                "final?": op.call["final"] == true,
            }));
        }
    }

    events.sort_by_key(|event| (event["time"].as_u64(), event["type"] != "invoke"));
    events
}

fn jepsen_value<'a>(workload: &str, call: &'a Value, result: &Value) -> (&'a str, Value) {
    let key = &call["key"];
    let value = &call["value"];
    match (workload, call["op"].as_str().unwrap()) {
        (_, "get") => ("read", json!([key, result])),
        (_, "put") => ("write", json!([key, value])),
        (_, "cas") => ("cas", json!([key, [call["expected"], value]])),
        (_, "increment") => ("add", json!(1)),
        ("log", "append") if !result.is_null() => ("append", json!([result, value])),
        (_, "read") => ("read", result.clone()),
        (_, "transaction") => {
            let step = |(index, access): (usize, &Value)| match access["op"].as_str() {
                Some("read") => json!(["r", access["key"], result[index]]),
                _ => json!(["append", access["key"], access["value"]]),
            };
            ("txn", call["accesses"].as_array().unwrap().iter().enumerate().map(step).collect())
        }
        (_, function) => (function, value.clone()),
    }
}

/// Formats a value as EDN, with keywords for its strings.
fn edn(value: &Value) -> String {
    match value {
        Value::Null => "nil".to_owned(),
        Value::String(text) => format!(":{text}"),
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(edn)).join(" ")),
        Value::Object(fields) => {
            let fields = fields.iter().map(|(name, value)| format!(":{name} {}", edn(value)));
            format!("{{{}}}", Vec::from_iter(fields).join(", "))
        }
        other => other.to_string(),
    }
}
