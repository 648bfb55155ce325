//! Transfers between accounts, whose total must never change, as in Jepsen's bank test.
//!
//! Each read is checked alone. A transfer that is lost or repeated as a whole keeps the total, and is not detected.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    anomaly::Anomaly,
    interface::{OperationOf, Workload},
    validation::malformed,
};
use crate::util::{random::Random, text::count};

const MAX_AMOUNT: u64 = 5;

/// A request to a [`Bank`]. The workload generates a new variant only if a test asks for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum BankRequest {
    /// Moves an amount between two accounts, or does nothing if the funds do not suffice.
    Transfer {
        /// The account that pays.
        from: u64,
        /// The account that is paid.
        to: u64,
        /// The amount.
        amount: u64,
    },
    /// Reads all balances at once.
    Read,
}

/// The response to a [`BankRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum BankResponse {
    /// The transfer has ended, with or without an effect.
    Done,
    /// The balance of each account.
    Balances(BTreeMap<u64, i64>),
}

/// A workload that transfers money, and reads all balances. By default five accounts start with a total of 100.
///
/// Its anomalies are `"wrong accounts"`, `"wrong total"` and `"negative balance"`.
#[derive(Clone, Debug)]
pub struct Bank {
    accounts: u64,
    total: i64,
    allows_negative_balances: bool,
}

impl Default for Bank {
    fn default() -> Self {
        Self { accounts: 5, total: 100, allows_negative_balances: false }
    }
}

impl Bank {
    /// Sets the number of accounts, which are `0..accounts`.
    #[must_use]
    pub fn accounts(mut self, accounts: u64) -> Self {
        self.accounts = accounts;
        self
    }

    /// Sets the sum of the initial balances.
    #[must_use]
    pub fn total(mut self, total: i64) -> Self {
        self.total = total;
        self
    }

    /// Sets whether an account may be overdrawn. By default it may not.
    #[must_use]
    pub fn negative_balances(mut self, allowed: bool) -> Self {
        self.allows_negative_balances = allowed;
        self
    }

    fn check_read(&self, op: usize, balances: &BTreeMap<u64, i64>) -> Result<(), Anomaly> {
        let anomaly = |name, what: String| {
            Err(Anomaly::new(name, format!("op {op} read {what}")).with_operations([op]))
        };

        if balances.len() as u64 != self.accounts {
            return anomaly(
                "wrong accounts",
                format!(
                    "{}, but the bank has {}",
                    count(balances.len(), "balance"),
                    count(self.accounts, "account")
                ),
            );
        }

        let total: i128 = balances.values().copied().map(i128::from).sum();
        if total != self.total.into() {
            return anomaly("wrong total", format!("a total of {total} instead of {}", self.total));
        }

        match balances.iter().find(|(_, balance)| **balance < 0 && !self.allows_negative_balances) {
            Some((account, balance)) => {
                anomaly("negative balance", format!("{balance} in account {account}"))
            }
            None => Ok(()),
        }
    }
}

impl Workload for Bank {
    type Request = BankRequest;
    type Response = BankResponse;

    fn next_request(&self, random: &mut Random, _: u64) -> BankRequest {
        if self.accounts < 2 || random.random_bool(0.4) {
            return BankRequest::Read;
        }

        let from = random.random_range(0..self.accounts);
        let other = random.random_range(0..self.accounts - 1);
        BankRequest::Transfer {
            from,
            to: other + u64::from(other >= from),
            amount: random.random_range(1..=MAX_AMOUNT),
        }
    }

    fn final_requests(&self) -> Vec<BankRequest> {
        vec![BankRequest::Read]
    }

    fn check_history(&self, history: &[OperationOf<Self>]) -> Result<(), Anomaly> {
        for (op, operation) in history.iter().enumerate() {
            match (operation.action, operation.outcome.answer()) {
                (_, None) | (BankRequest::Transfer { .. }, Some(BankResponse::Done)) => {}
                (BankRequest::Read, Some(BankResponse::Balances(balances))) => {
                    self.check_read(op, balances)?
                }
                (request, _) => {
                    return Err(malformed(
                        format!("op {op} is {request:?}, but has another request's response"),
                        [op],
                    ));
                }
            }
        }
        Ok(())
    }
}
