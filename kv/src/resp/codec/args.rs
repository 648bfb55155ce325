//! The arguments of a command.

use std::ops::Range;

/// A copy of a command's arguments.
#[cfg(feature = "server")]
#[derive(Debug, Default)]
pub(crate) struct OwnedArgs {
    buffer: Vec<u8>,
    ranges: Vec<Range<usize>>,
}

#[cfg(feature = "server")]
impl OwnedArgs {
    pub(crate) fn new(words: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        let mut owned = Self::default();
        for word in words {
            let start = owned.buffer.len();
            owned.buffer.extend_from_slice(word.as_ref());
            owned.ranges.push(start..owned.buffer.len());
        }
        owned
    }

    pub(crate) fn args(&self) -> Args<'_> {
        Args::new(&self.buffer, &self.ranges)
    }

    /// Returns the memory use in bytes.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.buffer.len() + size_of_val(&self.ranges[..])
    }
}

/// A command's arguments, as ranges of a buffer. There is always at least one: the command's name.
#[derive(Clone, Copy, Debug)]
pub struct Args<'a> {
    buffer: &'a [u8],
    ranges: &'a [Range<usize>],
}

impl<'a> Args<'a> {
    /// Creates arguments from ranges of `buffer`.
    pub fn new(buffer: &'a [u8], ranges: &'a [Range<usize>]) -> Self {
        Self { buffer, ranges }
    }

    /// Returns the argument at an index, which must be less than [`Args::len`].
    pub fn get(&self, at: usize) -> &'a [u8] {
        &self.buffer[self.ranges[at].clone()]
    }

    /// Returns the ranges of the name and of the next argument. The second is empty if there is no such argument.
    pub fn name_at(&self) -> [Range<usize>; 2] {
        [self.ranges[0].clone(), self.ranges.get(1).cloned().unwrap_or_default()]
    }

    /// Returns the number of arguments, including the command's name.
    pub fn len(&self) -> usize {
        self.ranges.len()
    }

    /// Iterates over the arguments from an index on. Yields nothing if the index is past the end.
    pub fn from(&self, at: usize) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let buffer = self.buffer;
        self.ranges.get(at..).unwrap_or_default().iter().map(move |range| &buffer[range.clone()])
    }
}
