//! `orrery-sim` for `cargo demo`. Cargo builds an example with the features of the tests, so `cargo test` shares its build.

fn main() -> std::process::ExitCode {
    programs::cli::main()
}
