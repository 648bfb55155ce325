//! The run-time mutant switch. This file is compiled into the mutated core as `core::mutants`, and each mutation site
//! calls it with its number. With no mutant enabled, the core behaves normally.

use std::{
    io::Write as _,
    ops::{Add, AddAssign, Div, Mul, Sub, SubAssign},
    sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
};

/// The environment variable with the number of the enabled mutant.
pub const VARIABLE: &str = "MUTANT";

/// The environment variable with the path of a coverage file. Each site that is reached appends its number, one per
/// line.
pub const WATCH: &str = "MUTANTS_REACHED";

/// An upper bound on the mutant numbers.
const MAX_MUTANTS: usize = 1 << 16;

/// The environment has not been read yet.
const UNREAD: u32 = u32::MAX;
/// No mutant is enabled, and coverage is recorded.
const WATCHING: u32 = u32::MAX - 1;

static ON: AtomicU32 = AtomicU32::new(UNREAD);
static REACHED: [AtomicBool; MAX_MUTANTS] = [const { AtomicBool::new(false) }; MAX_MUTANTS];

/// Returns whether this mutant is enabled.
#[inline(always)]
pub fn is(number: u32) -> bool {
    let on = ON.load(Relaxed);
    on == number || (on >= WATCHING && slow_path(number))
}

#[cold]
#[inline(never)]
fn slow_path(number: u32) -> bool {
    if ON.load(Relaxed) == UNREAD {
        let on = std::env::var(VARIABLE).ok().and_then(|on| on.parse().ok()).unwrap_or(0);
        ON.store(if std::env::var_os(WATCH).is_some() { WATCHING } else { on }, Relaxed);
    }
    if ON.load(Relaxed) == WATCHING && !REACHED[number as usize].swap(true, Relaxed) {
        record_reached(number);
    }
    ON.load(Relaxed) == number
}

fn record_reached(number: u32) {
    let path = std::env::var_os(WATCH).expect("the coverage variable is set");
    let file = std::fs::OpenOptions::new().create(true).append(true).open(path);
    file.and_then(|mut file| file.write_all(format!("{number}\n").as_bytes()))
        .expect("the coverage file is writable");
}

/// `<`, mutated to `<=`.
#[inline(always)]
pub fn lt<T: PartialOrd>(number: u32, a: &T, b: &T) -> bool {
    if is(number) { a <= b } else { a < b }
}

/// `<=`, mutated to `<`.
#[inline(always)]
pub fn le<T: PartialOrd>(number: u32, a: &T, b: &T) -> bool {
    if is(number) { a < b } else { a <= b }
}

/// `>`, mutated to `>=`.
#[inline(always)]
pub fn gt<T: PartialOrd>(number: u32, a: &T, b: &T) -> bool {
    if is(number) { a >= b } else { a > b }
}

/// `>=`, mutated to `>`.
#[inline(always)]
pub fn ge<T: PartialOrd>(number: u32, a: &T, b: &T) -> bool {
    if is(number) { a > b } else { a >= b }
}

/// `+`, mutated to `-`.
#[inline(always)]
pub fn add<T: Add<Output = T> + Sub<Output = T>>(number: u32, a: T, b: T) -> T {
    if is(number) { a - b } else { a + b }
}

/// `-`, mutated to `+`.
#[inline(always)]
pub fn sub<T: Add<Output = T> + Sub<Output = T>>(number: u32, a: T, b: T) -> T {
    if is(number) { a + b } else { a - b }
}

/// `*`, mutated to `+`.
#[inline(always)]
pub fn mul<T: Mul<Output = T> + Add<Output = T>>(number: u32, a: T, b: T) -> T {
    if is(number) { a + b } else { a * b }
}

/// `/`, mutated to `*`.
#[inline(always)]
pub fn div<T: Div<Output = T> + Mul<Output = T>>(number: u32, a: T, b: T) -> T {
    if is(number) { a * b } else { a / b }
}

/// `+=`, mutated to `-=`.
#[inline(always)]
pub fn add_to<T: AddAssign + SubAssign>(number: u32, a: &mut T, b: T) {
    if is(number) { *a -= b } else { *a += b }
}

/// `-=`, mutated to `+=`.
#[inline(always)]
pub fn sub_from<T: AddAssign + SubAssign>(number: u32, a: &mut T, b: T) {
    if is(number) { *a += b } else { *a -= b }
}

/// An integer literal, mutated to its successor.
#[inline(always)]
pub fn number<T: Add<Output = T> + From<bool>>(number: u32, of: T) -> T {
    if is(number) { of + T::from(true) } else { of }
}
