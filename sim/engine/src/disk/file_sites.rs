//! The sites of file operations.
//!
//! A site consists of the operation, the one before it, and the constant parts of the path. The spelling of a name does not show
//! that `mkstemp` has drawn it: a third of those have no digit. So a guest reports the names that it creates as temporary ones,
//! and such a name is known by the stack that has created it.

use rustc_hash::FxHashMap;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::operation::FileOperation;
use crate::{
    input::plan::CodeSite,
    util::words::{constant_words, has_digit},
};

/// The length of the random part of `mkstemp`'s names. Other libraries draw at least as many letters.
const MIN_RANDOM_LETTERS: usize = 6;

/// The maximum number of temporary names of a volume, which take 2 MiB. Further ones are known by their spelling.
const MAX_TEMPORARY_NAMES: usize = 100_000;

#[derive(Default)]
pub(super) struct FileSites {
    /// Whether each word without a digit counts, also in a temporary name or an id.
    pub(super) are_literal: bool,
    /// The identity of each temporary name, by the hash of that name. It outlasts the name, as an open file does.
    temporary_names: FxHashMap<u64, u64>,
}

impl FileSites {
    /// Notes that a stack is about to create the last component of a path as a temporary name.
    pub(super) fn add_temporary(&mut self, path: &str, stack: u64) {
        let name = path.rsplit_once('/').map_or(path, |(_, name)| name);
        let words = name.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        let (long, short): (Vec<_>, Vec<_>) =
            words.partition(|word| word.len() >= MIN_RANDOM_LETTERS);
        if long.is_empty() || self.temporary_names.len() == MAX_TEMPORARY_NAMES {
            return;
        }

        // An interpreter creates all its files from one stack, so a prefix or an extension still counts.
        let identity = hash_words(short.into_iter().filter(|word| !has_digit(word)), stack);
        self.temporary_names.entry(xxh3_64(name.as_bytes())).or_insert(identity);
    }

    /// Returns the site of an operation. `previous` is the bit of the one before it.
    pub(super) fn site_of(&self, operation: FileOperation<'_>, previous: u8) -> CodeSite {
        let operations = u16::from_le_bytes([operation.bit(), previous]).into();
        let path = operation.path();

        let hash = if self.are_literal {
            let words = path.split(|letter: char| !letter.is_alphanumeric());
            let name = String::from_iter(words.filter(|word| !has_digit(word)));
            xxh3_64_with_seed(name.as_bytes(), operations)
        } else {
            path.split('/').fold(operations, |hash, name| self.hash_name(name, hash))
        };
        CodeSite::File(hash as u32)
    }

    fn hash_name(&self, name: &str, seed: u64) -> u64 {
        match self.temporary_names.get(&xxh3_64(name.as_bytes())) {
            Some(identity) => xxh3_64_with_seed(&identity.to_le_bytes(), seed),
            None => hash_words(constant_words(name), seed),
        }
    }
}

fn hash_words<'a>(words: impl Iterator<Item = &'a str>, seed: u64) -> u64 {
    words.fold(seed, |hash, word| xxh3_64_with_seed(word.as_bytes(), hash))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_name_is_known_by_its_stack_and_its_short_words() {
        let mut sites = FileSites::default();
        let mut site_of = |directory: &str, stack| {
            sites.add_temporary(directory, stack);
            sites.site_of(FileOperation::Fsync(&format!("{directory}/data")), 0)
        };

        let site = site_of("spool/tmpqw_rtyzx.wal", 1);
        assert_eq!(site_of("spool/tmp4k2_9abc.wal", 1), site);
        assert_ne!(site_of("spool/tmpasdfghjk.wal", 2), site);
        assert_ne!(site_of("spool/tmpzxcvbnmq.idx", 1), site);
        assert_ne!(site_of("queue/tmppoiuytre.wal", 1), site);
    }
}
