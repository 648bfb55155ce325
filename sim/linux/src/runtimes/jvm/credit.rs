//! The budget of a debugger, in commands. Each costs about a dozen system calls, and so does the event that it may answer.
//!
//! As the credit falls, the debugger first adds no more classes of dependencies, then none of their methods, and at last none of the
//! project's. It also takes fewer passes of each place.

use crate::code::Origin;

/// The credit of a program or a test that starts its first thread. It costs about as much as the start of a JVM.
const MAX_CREDIT: i64 = 1_024;
/// The classes of dependencies leave this much for the lines and the passes of their methods.
const RESERVE: i64 = MAX_CREDIT / 2;
/// The project's own methods may borrow this much, because most races are there.
const MAX_DEBT: i64 = 2 * MAX_CREDIT;
/// The number of turns of the program's threads in a period, which is a few hundred requests of a server.
pub(super) const TURNS_PER_PERIOD: u64 = 4_096;
/// Each period and each test adds this much. So a long run gets about a third slower.
const INCOME: i64 = 96;

/// The number of passes after which a place is spent. Few races need a later round of a loop.
const PROJECT_PASSES: u64 = 32;
/// A dependency has more places, and each is less likely to matter.
const DEPENDENCY_PASSES: u64 = 8;
/// Without credit, two threads can still meet at a place.
const MIN_PASSES: u64 = 2;

pub(super) struct Credit(i64);

impl Credit {
    pub(super) const FULL: Self = Self(MAX_CREDIT);

    pub(super) fn spend(&mut self) {
        self.0 -= 1;
    }

    pub(super) fn earn(&mut self) {
        self.0 = MAX_CREDIT.min(self.0 + INCOME);
    }

    pub(super) fn is_left(&self) -> bool {
        self.0 > 0
    }

    pub(super) fn allows_class(&self, origin: Origin) -> bool {
        self.0 > if origin == Origin::Project { -MAX_DEBT } else { RESERVE }
    }

    pub(super) fn allows_method(&self, origin: Origin) -> bool {
        self.0 > if origin == Origin::Project { -MAX_DEBT } else { 0 }
    }

    pub(super) fn max_passes(&self, origin: Origin) -> u64 {
        match origin {
            _ if !self.is_left() => MIN_PASSES,
            Origin::Project => PROJECT_PASSES,
            Origin::Dependency | Origin::Runtime => DEPENDENCY_PASSES,
        }
    }
}
