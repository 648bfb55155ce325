//! Safeguards of real processes: duplicate fencing, health checks, and the limits of memory, scripts and transactions.

mod duplicates;
mod health;
mod max_memory;
mod scripts;
mod stress;
mod transactions;

use redis::Connection;

/// Returns the reply to a command as text. An error begins with its code.
fn reply(connection: &mut Connection, words: &[&str]) -> String {
    let packed = redis::cmd(words[0]).arg(&words[1..]).get_packed_command();
    let value = connection.send_packed_command(&packed).and_then(|()| connection.recv_response());
    match value.and_then(redis::Value::extract_error) {
        Ok(redis::Value::Nil) => "nil".into(),
        Ok(value) => redis::from_redis_value(value).unwrap(),
        Err(error) => format!("{} {}", error.code().unwrap_or("IO"), error.detail().unwrap_or("")),
    }
}

/// Returns a field of the reply to INFO or CLUSTER INFO.
fn field(connection: &mut Connection, command: &[&str], name: &str) -> String {
    let text = reply(connection, command);
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap_or_else(|| panic!("no {name} in {text}")).to_string()
}

/// Waits until the reply to a command begins with this text.
fn await_reply(connection: &mut Connection, words: &[&str], prefix: &str) {
    let what = format!("{words:?} gets {prefix}");
    tests::process::eventually(&what, || {
        reply(connection, words).starts_with(prefix).then_some(())
    });
}

/// Waits until a field of INFO contains this text.
fn await_info(connection: &mut Connection, name: &str, text: &str) {
    let what = format!("{name} has {text}");
    tests::process::eventually(&what, || {
        field(connection, &["INFO"], name).contains(text).then_some(())
    });
}
