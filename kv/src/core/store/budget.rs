//! How much goes into a message.

/// Room for records: so many, and about so many bytes of keys and values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    /// Records.
    pub records: usize,
    /// Their bytes. The last one may take more than is left: else a large one would never go anywhere.
    pub bytes: usize,
}

impl Room {
    /// For so many, however large they are.
    pub fn for_records(records: usize) -> Self {
        Self { records, bytes: usize::MAX }
    }

    /// Whether nothing more goes in.
    pub fn is_over(self) -> bool {
        self.records == 0 || self.bytes == 0
    }

    /// A record of so many bytes goes in.
    pub fn take(&mut self, bytes: usize) {
        self.records -= 1;
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}
