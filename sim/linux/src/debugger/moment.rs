//! The name of a state between two instructions, which needs no performance counter.

use crate::platform::playback::Trigger;

/// A part of the way from the first instruction of a turn.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Leg {
    Steps(u64),
    /// Up to this occurrence of a trigger. The instruction at which the leg begins does not count.
    Hits(Trigger, u64),
    /// Through the trap that ends the turn.
    End,
}

impl Leg {
    /// Splits off its last counts, if it has more.
    pub(super) fn split_before_end(self, last: u64) -> Vec<Self> {
        match self {
            Self::Steps(count) if count > last => {
                vec![Self::Steps(count - last), Self::Steps(last)]
            }
            Self::Hits(trigger, count) if count > last => {
                vec![Self::Hits(trigger, count - last), Self::Hits(trigger, last)]
            }
            _ => vec![self],
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Moment {
    /// An index among the turns of the debugged program.
    pub(super) turn: usize,
    pub(super) path: Vec<Leg>,
}

impl Moment {
    pub(super) fn start_of(turn: usize) -> Self {
        Self { turn, path: Vec::new() }
    }

    pub(super) fn end_of(turn: usize) -> Self {
        Self { turn, path: vec![Leg::End] }
    }

    pub(super) fn is_start(&self) -> bool {
        self.path.is_empty()
    }

    pub(super) fn is_end(&self) -> bool {
        self.path == [Leg::End]
    }

    pub(super) fn extend(&mut self, leg: Leg) {
        assert!(!self.is_end(), "nothing follows the end of a turn");
        match (self.path.last_mut(), leg) {
            (_, Leg::Steps(0) | Leg::Hits(_, 0)) => {}
            (_, Leg::End) => self.path = vec![Leg::End],
            (Some(Leg::Steps(count)), Leg::Steps(more)) => *count += more,
            (Some(Leg::Hits(own, count)), Leg::Hits(trigger, more)) if *own == trigger => {
                *count += more;
            }
            _ => self.path.push(leg),
        }
    }

    /// Returns the rest of its path after an earlier moment, if it passes that by name.
    pub(super) fn path_after(&self, earlier: &Self) -> Option<Vec<Leg>> {
        let (last, common) = earlier.path.split_last().filter(|_| self.turn == earlier.turn)?;
        let (own, later) = self.path.strip_prefix(common)?.split_first()?;
        let rest = match (*own, *last) {
            (Leg::Steps(count), Leg::Steps(passed)) => Leg::Steps(count.checked_sub(passed)?),
            (Leg::Hits(trigger, count), Leg::Hits(other, passed)) if trigger == other => {
                Leg::Hits(trigger, count.checked_sub(passed)?)
            }
            _ => return None,
        };
        Some([&[rest], later].concat())
    }

    pub(super) fn then(&self, leg: Leg) -> Self {
        let mut later = self.clone();
        later.extend(leg);
        later
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_after_a_moment_has_the_rest_of_its_last_leg() {
        let hits = |count| Leg::Hits(Trigger::Breakpoint(7), count);
        let start = Moment::start_of(1).then(Leg::Steps(2));
        let moment = start.then(hits(5)).then(Leg::Steps(1));

        assert_eq!(moment.path_after(&start.then(hits(3))), Some(vec![hits(2), Leg::Steps(1)]));
        assert_eq!(moment.path_after(&start.then(hits(6))), None);
        assert_eq!(moment.path_after(&Moment::start_of(1).then(hits(3))), None);
        assert_eq!(moment.path_after(&Moment { turn: 2, ..start }), None);
    }
}
