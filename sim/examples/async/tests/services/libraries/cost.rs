//! The cost of the hooks.

use async_example::counter::HttpCounter;
use harness::{Sim, service::Async};

/// Returns the CPU time of all threads of this process, in clock ticks.
fn cpu_ticks() -> f64 {
    let status = std::fs::read_to_string("/proc/self/stat").unwrap();
    let fields = status.rsplit(')').next().unwrap().split_whitespace();
    fields.skip(11).take(2).map(|ticks| ticks.parse::<f64>().unwrap()).sum()
}

#[test]
#[ignore = "a benchmark, which must run alone"]
fn benchmark_hooks() {
    let cost = |sim: Sim<Async<HttpCounter>>| {
        let before = cpu_ticks();
        sim.seeds(40).check();
        cpu_ticks() - before
    };

    let mut ratios = [(); 3].map(|()| cost(Sim::new().hooks(hooks::install())) / cost(Sim::new()));
    ratios.sort_by(f64::total_cmp);
    println!("CPU time with hooks over that without: {ratios:.2?}");
}
