//! Knobs: size constants that a simulation may override, so that a few keys fill a batch, a queue or a page.
//!
//! Code reads such a constant as `knob!(NAME)`. Outside a simulation build, that is the constant itself. The name must
//! be unique among the knobs, which `sim/src/scenario/sizes.txt` lists.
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
