//! Tests a cluster of unmodified programs that a TOML file describes.

fn main() -> std::process::ExitCode {
    programs::cli::main()
}
