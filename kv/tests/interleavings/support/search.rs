//! Runs models under loom, and reports the size of each search.

use std::{
    cell::Cell,
    sync::{
        Arc, Once,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Instant,
};

thread_local! {
    /// The name of the model that is being explored.
    static CASE: Cell<Option<String>> = const { Cell::new(None) };
}

/// Prints the model's name at its first panic. Later may be too late: unwinding from a deadlock can abort the process.
///
/// With `LOOM_FAIL_FAST`, it then ends the process instead of unwinding.
fn name_failures() {
    const PANIC_EXIT_CODE: i32 = 101;
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let default = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if let Some(case) = CASE.take() {
                println!("\nfailing case: {case}");
            }
            default(panic);
            if std::env::var_os("LOOM_FAIL_FAST").is_some() {
                std::process::exit(PANIC_EXIT_CODE);
            }
        }));
    });
}

/// The interleavings of all searches so far, and their time in milliseconds.
static TOTALS: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];

/// Returns whether the larger searches were requested, as `cargo verify --long` does.
pub fn is_deep() -> bool {
    std::env::var_os("LOOM_DEEP").is_some_and(|value| !value.is_empty() && value != "0")
}

/// Returns whether all tests run, one after another.
pub fn is_complete_run() -> bool {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let is_filtered = args.iter().any(|arg| !arg.starts_with('-') || arg.starts_with("--skip"));
    !is_filtered && args.iter().any(|arg| arg == "--test-threads=1")
}

/// Describes all searches so far.
pub fn summary() -> String {
    let [runs, ms] = TOTALS.each_ref().map(|total| total.load(Relaxed));
    let bounds = if is_deep() {
        "pairs of entry points have at most 2 preemptions"
    } else {
        "the largest searches have preemption bounds, which LOOM_DEEP=1 raises"
    };
    format!("{runs} interleavings in {} s; {bounds}", ms / 1_000)
}

/// The exploration of one or more models.
pub struct Search {
    /// The maximum number of preemptions in an interleaving, or `None` for all interleavings.
    bound: Option<usize>,
    interleavings: Arc<AtomicU64>,
    started: Instant,
}

impl Search {
    pub fn new(bound: Option<usize>) -> Self {
        Self { bound, interleavings: Arc::default(), started: Instant::now() }
    }

    /// Explores a model. `case` is printed if it fails.
    pub fn check(&self, case: String, model: impl Fn() + Send + Sync + 'static) {
        let mut builder = loom::model::Builder::new();
        // Environment variables must not be able to cut the exploration short.
        builder.max_permutations = None;
        builder.max_duration = None;
        builder.preemption_bound = self.bound;
        builder.checkpoint_file = None;
        builder.max_branches = 30_000;
        let counted = self.interleavings.clone();
        name_failures();
        CASE.set(Some(case));
        builder.check(move || {
            counted.fetch_add(1, Relaxed);
            model();
        });
        CASE.take();
    }

    /// Adds the search to the summary or, if a filter has selected it, prints its size.
    pub fn report(self, name: &str) {
        let runs = self.interleavings.load(Relaxed);
        let seconds = self.started.elapsed().as_secs_f64();
        if is_complete_run() {
            TOTALS[0].fetch_add(runs, Relaxed);
            TOTALS[1].fetch_add((seconds * 1e3) as u64, Relaxed);
            return;
        }
        let bound =
            self.bound.map(|bound| format!(", preemption bound {bound}")).unwrap_or_default();
        println!("{name}: {runs} interleavings in {seconds:.1} s{bound}");
    }
}

/// Explores all interleavings of a model.
pub fn explore(name: &str, model: impl Fn() + Send + Sync + 'static) {
    explore_within(None, name, model);
}

/// Explores the interleavings with up to three preemptions, and in a deep search all of them.
pub fn explore_large(name: &str, model: impl Fn() + Send + Sync + 'static) {
    explore_within((!is_deep()).then_some(3), name, model);
}

fn explore_within(bound: Option<usize>, name: &str, model: impl Fn() + Send + Sync + 'static) {
    let search = Search::new(bound);
    search.check(name.into(), model);
    search.report(name);
}
