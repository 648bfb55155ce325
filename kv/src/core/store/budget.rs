//! The size budget of a message.

/// The remaining budget of a page: a number of records, and an approximate number of key and value bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageBudget {
    /// The remaining records.
    pub records: usize,
    /// The remaining bytes. The last record may exceed them, or a large record could never be sent.
    pub bytes: usize,
}

impl PageBudget {
    /// Creates a budget that limits only the number of records.
    pub fn for_records(records: usize) -> Self {
        Self { records, bytes: usize::MAX }
    }

    /// Returns whether the budget is used up.
    pub fn is_exhausted(self) -> bool {
        self.records == 0 || self.bytes == 0
    }

    /// Charges one record of `bytes` bytes.
    pub fn take(&mut self, bytes: usize) {
        self.records -= 1;
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}
