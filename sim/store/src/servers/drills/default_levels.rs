//! Plain and conditional commands race on a key, at the levels that a server has by default.
//!
//! Invariant (P19): the replies, and the value that remains, are those of some order of the commands. Every command of a
//! round is sent before any has a reply, so each order respects real time.

use sim_engine::Violation;

use crate::servers::{
    Run,
    client::{Connection, reply_parser::Reply},
    coverage::Sometimes,
};

const ROUNDS: u32 = 60;

/// A command's effect on the value of its key.
#[derive(Clone, Copy, Debug)]
enum Observed {
    Set(i64),
    /// An INCR with its result.
    Increment(i64),
    Get(Option<i64>),
    /// A DEL, and whether it found a value.
    Delete(bool),
}

/// Returns whether the commands can run in some order that leads from `value` to `last`.
fn has_order(value: Option<i64>, commands: &[Observed], last: Option<i64>) -> bool {
    if commands.is_empty() {
        return value == last;
    }

    (0..commands.len()).any(|index| {
        let mut rest = commands.to_vec();
        let next = match rest.remove(index) {
            Observed::Set(new) => Some(new),
            Observed::Increment(new) if new == value.unwrap_or(0) + 1 => Some(new),
            Observed::Get(found) if found == value => value,
            Observed::Delete(found) if found == value.is_some() => None,
            Observed::Increment(_) | Observed::Get(_) | Observed::Delete(_) => return false,
        };
        has_order(next, &rest, last)
    })
}

/// Runs a command. Returns `None` if it fails, which leaves its outcome unknown.
async fn observe(connection: &mut Connection, words: &[&str]) -> Option<Observed> {
    Some(match (words, connection.request(words).await?) {
        (["SET", _, value], Reply::Simple(_)) => Observed::Set(value.parse().ok()?),
        (["INCR", _], Reply::Integer(result)) => Observed::Increment(result),
        (["DEL", _], Reply::Integer(count)) => Observed::Delete(count == 1),
        (["GET", _], Reply::Bulk(value)) => Observed::Get(value.parse().ok()),
        (["GET", _], Reply::Null(_)) => Observed::Get(None),
        _ => return None,
    })
}

impl Run<'_> {
    pub(super) async fn race_at_default_levels(&self) -> Result<(), Violation> {
        for round in 0..ROUNDS {
            let key = format!("race {round}");
            let Some(commands) = self.race(round, &key).await? else { continue };
            let mut reader = self.require_connection(1).await?;
            let Some(Observed::Get(last)) = observe(&mut reader, &["GET", &key]).await else {
                continue;
            };

            self.recorder.once(Sometimes::DefaultLevelsRaced);
            if !has_order(None, &commands, last) {
                let message = format!("not linearizable by default: {commands:?} leave {last:?}");
                return Err(Violation::new("P19", message).about(&key));
            }
        }
        Ok(())
    }

    /// Sends the commands of one round through different nodes. Returns `None` if any fails.
    async fn race(&self, round: u32, key: &str) -> Result<Option<Vec<Observed>>, Violation> {
        let nodes = self.scenario.cluster.nodes;
        let run = async |offset: u32, words: &[&str]| {
            let mut connection = self.require_connection((round + offset) % nodes + 1).await?;
            Ok::<_, Violation>(observe(&mut connection, words).await)
        };

        let sets = ["1000", "2000", "3000"].map(|value| ["SET", key, value]);
        let increment = ["INCR", key];
        let read = ["GET", key];
        let last = [if round.is_multiple_of(4) { "DEL" } else { "INCR" }, key];
        let observed = tokio::try_join!(
            biased;
            run(0, &sets[0]),
            run(1, &sets[1]),
            run(2, &sets[2]),
            run(0, &increment),
            run(1, &read),
            run(2, &last),
        )?;
        Ok(<[_; 6]>::from(observed).into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::{Observed::*, *};

    #[test]
    fn set_that_takes_effect_twice_has_no_order() {
        let commands = [Set(1000), Set(2000), Increment(2001)];
        assert!(has_order(None, &commands, Some(1000)));
        assert!(has_order(None, &commands, Some(2001)));
        assert!(!has_order(None, &commands, Some(2000)));
    }
}
