//! The allocator's working copy of a ring: the tokens of the members that stay, and each member's share.

use crate::core::types::Slot;

/// A token: its slot, and its member's index in the layout.
#[derive(Clone, Copy, Debug)]
pub struct Token {
    pub at: usize,
    pub member: usize,
}

/// Tokens in ring order. A slot may be occupied without having a token here, if it holds a leaving member's token.
#[derive(Clone, Debug)]
pub struct Layout {
    size: usize,
    members: usize,
    tokens: Vec<Token>,
    taken: Vec<bool>,
}

impl Layout {
    /// Creates an empty layout.
    pub fn new(size: u16) -> Self {
        let size = usize::from(size);
        Self { size, members: 0, tokens: Vec::new(), taken: vec![false; size] }
    }

    /// Marks a slot as occupied. Returns false if it is out of range or already occupied.
    pub fn take(&mut self, slot: Slot) -> bool {
        let slot = self.taken.get_mut(usize::from(slot.0));
        slot.is_some_and(|taken| !std::mem::replace(taken, true))
    }

    /// Adds a member without tokens, and returns its index.
    pub fn add_member(&mut self) -> usize {
        self.members += 1;
        self.members - 1
    }

    /// Adds a member's token at a slot that the caller has taken, or knows to be free.
    pub fn insert(&mut self, at: usize, member: usize) {
        self.taken[at] = true;
        let index = self.tokens.partition_point(|token| token.at < at);
        self.tokens.insert(index, Token { at, member });
    }

    /// Removes a token, and frees its slot.
    pub fn remove(&mut self, slot: Slot) {
        self.taken[usize::from(slot.0)] = false;
        self.tokens.retain(|token| token.at != usize::from(slot.0));
    }

    pub fn size(&self) -> usize {
        self.size
    }

    pub fn members(&self) -> usize {
        self.members
    }

    pub fn tokens(&self) -> &[Token] {
        &self.tokens
    }

    /// Returns the number of unoccupied slots.
    pub fn free(&self) -> usize {
        self.taken.iter().filter(|taken| !**taken).count()
    }

    /// Returns a member's tokens, in ascending order.
    pub fn tokens_of(&self, member: usize) -> Vec<Slot> {
        let own = self.tokens.iter().filter(|token| token.member == member);
        own.map(|token| Slot(u16::try_from(token.at).expect("below the ring's size"))).collect()
    }

    /// Returns the index of the previous token, wrapping around.
    pub fn before(&self, index: usize) -> usize {
        index.checked_sub(1).unwrap_or(self.tokens.len() - 1)
    }

    /// Returns the number of slots after the previous token, up to and including the token at `index`.
    pub fn gap(&self, index: usize) -> usize {
        let from = self.tokens[self.before(index)].at;
        let to = self.tokens[index].at;
        if to > from { to - from } else { to + self.size - from }
    }

    /// Returns the slot `steps` after `from`, wrapping around at most once.
    pub fn after(&self, from: usize, steps: usize) -> usize {
        (from + steps).checked_sub(self.size).unwrap_or(from + steps)
    }

    /// Finds the free slot nearest to `from + steps`, and less than `within` after `from`. Returns its distance from
    /// `from`.
    pub fn free_near(&self, from: usize, steps: usize, within: usize) -> Option<usize> {
        let is_free = |steps: &usize| !self.taken[self.after(from, *steps)];
        let down = (1..=steps.min(within.saturating_sub(1))).rev().find(is_free);
        let up = (steps + 1..within).find(is_free);
        match (down, up) {
            (Some(down), Some(up)) if up - steps < steps - down => Some(up),
            (Some(down), _) => Some(down),
            (None, up) => up,
        }
    }

    /// Returns, for each member, the number of slots for which it is among the first `depth` distinct members.
    pub fn shares(&self, depth: usize) -> Vec<usize> {
        let mut shares = vec![0; self.members];
        let mut seen = vec![usize::MAX; self.members];
        for first in 0..self.tokens.len() {
            let gap = self.gap(first);
            let mut found = 0;
            for token in self.tokens[first..].iter().chain(&self.tokens[..first]) {
                if found == depth {
                    break;
                }
                if seen[token.member] != first {
                    seen[token.member] = first;
                    shares[token.member] += gap;
                    found += 1;
                }
            }
        }
        shares
    }

    /// Returns, for each token, the member that loses the token's gap if `joiner` becomes a replica: the last of
    /// `depth` distinct members. `None` if `joiner` is already a replica, or if there are fewer than `depth` members.
    pub fn losers(&self, depth: usize, joiner: usize) -> Vec<Option<usize>> {
        let count = self.tokens.len();
        let member = |index: usize| self.tokens[index.checked_sub(count).unwrap_or(index)].member;
        // Slide a window from each token to its last replica. The window's end never moves back.
        let mut inside = vec![0u32; self.members];
        let mut distinct = 0;
        let mut end = 0;
        let mut losers = Vec::with_capacity(count);
        for first in 0..count {
            while distinct < depth && end < first + count {
                distinct += usize::from(inside[member(end)] == 0);
                inside[member(end)] += 1;
                end += 1;
            }

            let is_none = distinct < depth || inside[joiner] > 0;
            losers.push((!is_none).then(|| member(end - 1)));

            inside[member(first)] -= 1;
            distinct -= usize::from(inside[member(first)] == 0);
        }
        losers
    }
}
