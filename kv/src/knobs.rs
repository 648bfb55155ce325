//! Knobs and probes, with which a simulation shrinks the store's limits and observes them. Outside a simulation build they
//! do nothing.
//!
//! A *knob* is a size constant that a simulation may override, so that a few keys fill a batch, a queue or a page. Code reads
//! it as `knob!(NAME)`. The name must be unique among the knobs, which `sim/store/src/scenario/sizes.txt` lists.
//!
//! A *probe* asserts a bound, or records that a timeout has fired. `bounds.txt` and `timeouts.txt` list them, and the default
//! sweep must reach each one.
//!
//! Source: the knobs of FoundationDB (Zhou et al., 2021, section 4).

#[cfg(not(madsim))]
macro_rules! knob {
    ($name:ident) => {
        $name
    };
}

#[cfg(madsim)]
macro_rules! knob {
    ($name:ident) => {
        $crate::knobs::get(stringify!($name), $name)
    };
}

/// Evaluates an expression only in a simulation build.
macro_rules! probe {
    ($expression:expr) => {
        if cfg!(madsim) {
            $expression
        }
    };
}

/// Asserts that `used` is at most `limit`. The bound counts as reached once more than half of it is used.
macro_rules! assert_bound {
    ($name:ident, $used:expr, $limit:expr) => {
        probe!($crate::knobs::check_bound(concat!("bound ", stringify!($name)), $used, 0, $limit))
    };
}

/// Like `assert_bound!`, for the sizes of several items. One item may exceed the limit, or a large one could never pass.
macro_rules! assert_budget {
    ($name:ident, $sizes:expr, $limit:expr) => {
        probe!($crate::knobs::check_budget(concat!("bound ", stringify!($name)), $sizes, $limit))
    };
}

/// Records that a timeout or a period has elapsed. With a condition, does so only if it holds, and returns it.
macro_rules! fires {
    ($name:ident) => {
        probe!($crate::knobs::reach(concat!("timeout ", stringify!($name), " in ", module_path!())))
    };
    ($name:ident, $has_elapsed:expr) => {{
        let has_elapsed: bool = $has_elapsed;
        if has_elapsed {
            fires!($name);
        }
        has_elapsed
    }};
}

thread_local! {
    /// The probes that this thread's nodes have reached.
    static REACHED: std::cell::RefCell<Vec<&'static str>> = const { std::cell::RefCell::new(Vec::new()) };
}

#[cfg(madsim)]
thread_local! {
    static OVERRIDES: std::cell::RefCell<Vec<(String, u64)>> = const { std::cell::RefCell::new(Vec::new()) };
}

/// Replaces the overrides of this thread's nodes. They must not change while a node runs. Has an effect only in a
/// build with `--cfg madsim`.
pub fn set(overrides: impl IntoIterator<Item = (String, u64)>) {
    #[cfg(madsim)]
    OVERRIDES.set(overrides.into_iter().collect());
    #[cfg(not(madsim))]
    drop(overrides);
}

#[cfg(madsim)]
#[inline]
pub(crate) fn get<T: TryFrom<u64>>(name: &str, default: T) -> T {
    let find = |all: &Vec<(String, u64)>| Some(all.iter().find(|(other, _)| other == name)?.1);
    OVERRIDES.with_borrow(find).and_then(|value| T::try_from(value).ok()).unwrap_or(default)
}

/// Takes the names of the probes that this thread's nodes have reached, such as `bound MAX_HELD_BYTES`.
pub fn take_reached() -> Vec<&'static str> {
    REACHED.take()
}

pub(crate) fn reach(probe: &'static str) {
    REACHED.with_borrow_mut(|reached| {
        if !reached.contains(&probe) {
            reached.push(probe);
        }
    });
}

#[track_caller]
pub(crate) fn check_bound(probe: &'static str, used: usize, slack: usize, limit: usize) {
    assert!(
        used - slack <= limit,
        "the {probe} is exceeded: {used} are in use, and the limit is {limit}"
    );
    if used > limit / 2 {
        reach(probe);
    }
}

#[track_caller]
pub(crate) fn check_budget(probe: &'static str, sizes: impl Iterator<Item = usize>, limit: usize) {
    let mut total = 0;
    let mut largest = 0;
    for size in sizes {
        total += size;
        largest = largest.max(size);
    }
    check_bound(probe, total, largest, limit);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bound_is_reached_above_its_half() {
        check_bound("bound A", 5, 0, 10);
        check_bound("bound B", 6, 0, 10);
        check_budget("bound C", [4, 50, 6].into_iter(), 10);
        assert_eq!(take_reached(), ["bound B", "bound C"]);
    }

    #[test]
    #[should_panic = "the bound A is exceeded: 61 are in use"]
    fn only_one_item_may_exceed_a_budget() {
        check_budget("bound A", [5, 50, 6].into_iter(), 10);
    }
}
