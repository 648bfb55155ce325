//! The audit of the commands in scripts: one with a wrong number of arguments is rejected.

use kv::resp::table::COMMANDS;
use sim_engine::Violation;

use super::{Oracle, step::Step};

/// The number of calls in one run.
const CALLS: usize = 6;

impl Oracle {
    /// Calls some of the commands in the table that have a key and a fixed arity, with one argument too many or too few.
    pub(super) async fn audit_script_arity(&mut self) -> Result<(), Violation> {
        let mut steps = Vec::new();
        for spec in COMMANDS.iter().filter(|spec| spec.keys.is_some() && spec.arity > 0) {
            let arity = usize::from(spec.arity.unsigned_abs());
            for count in [arity - 1, arity + 1] {
                let mut words = vec![spec.name, "KEY"];
                words.resize(count, "1");
                let step = Step::refused(&["EVAL", &words.join(" "), "1", "wrong arity"]);
                steps.push(Step { is_conditional: true, ..step });
            }
        }

        let node = self.cluster.nodes()[0];
        let start = self.session_random.random_range(0..steps.len());
        for step in steps.into_iter().cycle().skip(start).take(CALLS) {
            self.exchange_with(node, &[step]).await?;
        }
        Ok(())
    }
}
